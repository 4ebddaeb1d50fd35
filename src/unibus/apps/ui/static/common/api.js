// Requests to the local server.
import { useEffect, useRef, useState } from "preact/hooks";

const UNAVAILABLE = [502, 503, 504];
const POLL_MS = 10_000;
const PATIENCE_MS = 5000;
let token = null;

/** Whether this page is served to paired browsers. Their session lasts beyond a launch. */
export const paired = "paired" in document.documentElement.dataset;

/** Whether this page can continue after a restart of its server. Without --port, the next launch has another origin. */
export const canResume = paired || "fixedPort" in document.documentElement.dataset;

/** Whether this is the local page or an administrator's browser. It is known before the first state is shown. */
export let administrator = !paired;

/** Whether it can create, join and manage rooms, which a hosted user's browser can too. */
export let managesRooms = !paired;

export function setPermissions(session) {
  administrator = session.admin;
  managesRooms = session.admin || session.hosted;
}

/** Whether this site also hosts people who have no computer, so that a page without a session must name no command. */
export const hosting = "hosting" in document.documentElement.dataset;

/** What to type on the server in place of `unibus`. */
export const serverCommand = document.documentElement.dataset.command ?? "unibus";

/**
 * A failed request. `temporary` means that the server or the bus is unavailable, so a retry can succeed. `code` is that
 * of the library's error.
 */
class RequestError extends Error {
  constructor(message, temporary, code) {
    super(message);
    this.temporary = temporary;
    this.code = code;
  }
}

/** Allow requests, or with null, stop them: once the server has gone, another program may have its port. */
export function setToken(value) {
  token = value;
}

export const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

/** On http://localhost, a paired browser keeps its session itself, because a cookie would go to every port. */
async function keepSession(session) {
  localStorage.setItem("session", session);
  const forWorker = await caches.open("session"); // a service worker has no localStorage
  await forWorker.put("/session", new Response(session));
}

/** A redirect is never followed: with one, another program on this port could plant a script in the browser's cache. */
export async function fetchApi(path, bearer, options) {
  const headers = { ...options?.headers };
  if (paired) headers["X-Requested-With"] = "unibus";
  const secret = paired ? localStorage.getItem("session") : bearer;
  if (secret) headers.Authorization = `Bearer ${secret}`;
  const response = await fetch(`/api/${path}`, { redirect: "manual", cache: "no-store", ...options, headers });
  const session = paired && response.headers.get("Unibus-Session");
  if (session) await keepSession(session).catch(console.warn);
  return response;
}

// EventSource cannot send an Authorization header.
export async function* readEvents(response, onData) {
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let buffer = "";
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    onData?.();
    const lines = (buffer + chunk.value).split("\n");
    buffer = lines.pop();
    for (const line of lines) {
      if (line.startsWith("data: ")) yield JSON.parse(line.slice("data: ".length));
    }
  }
}

export const UNREACHABLE = paired
  ? `cannot reach ${location.hostname}: check your connection`
  : "this page has lost its connection: if you have stopped the web interface, start it again";

/** Describe a response that has no message, such as a proxy's error page. */
function describeStatus(status) {
  if (status === 413) return "this is larger than the server accepts";
  if (UNAVAILABLE.includes(status)) return "the server is not responding: try again in a moment";
  return `the server could not do this (error ${status})`;
}

/** Send a request, and return the response's body as "json" or as a "blob". */
export async function request(path, options, type = "json") {
  const unreachable = new RequestError(UNREACHABLE, true);
  const response = token && (await fetchApi(path, token, options).catch(() => null));
  if (!response || response.status === 401 || response.type === "opaqueredirect") throw unreachable;
  if (response.ok) return response[type]().catch(() => Promise.reject(unreachable));
  const problem = await response.json().catch(() => null);
  const message = problem?.message ?? describeStatus(response.status);
  throw new RequestError(message, UNAVAILABLE.includes(response.status), problem?.error);
}

/** Send a request of a browser that is not paired. */
export async function enter(path, headers, content) {
  const response = await fetchApi(path, null, { method: "POST", headers, body: content }).catch(() => null);
  const body = await response?.json().catch(() => null);
  if (response?.ok && body) return body;
  throw new Error(body?.message ?? UNREACHABLE);
}

export const get = (path, signal) => request(path, { signal });
export const getBlob = (path) => request(path, {}, "blob");
export const post = (path, body = {}, signal) => request(path, { method: "POST", body: JSON.stringify(body), signal });

/** @param {Blob} file */
export async function upload(path, file) {
  try {
    await file.slice(0, 1).arrayBuffer(); // fetch would report an unreadable file as a network failure
  } catch {
    throw new Error("the file cannot be read. If it was moved or changed, attach it again");
  }
  // One upload at a time leaves the browser's other connections free.
  return navigator.locks.request("upload", () => request(path, { method: "POST", body: file }));
}

/** Fetch `path`, and again whenever `version` changes or `interval` milliseconds have passed. */
export function useResource(path, version, interval) {
  const [result, setResult] = useState({});
  const [attempt, setAttempt] = useState(0);
  const reload = () => setAttempt((count) => count + 1);
  useEffect(() => {
    const controller = new AbortController();
    let timer;
    const finish = (outcome) => {
      if (controller.signal.aborted) return;
      setResult((previous) => ({ data: previous.data, version, ...outcome }));
      if (interval) timer = setTimeout(reload, interval);
    };
    if (path)
      get(path, controller.signal).then(
        (data) => finish({ data }),
        (error) => finish({ error }),
      );
    return () => {
      controller.abort();
      clearTimeout(timer);
    };
  }, [path, version, attempt]);
  return { ...result, reload };
}

/** Like `useResource`, but a request may finish first: otherwise a busy room would abort all of a slow phone's. */
export function useLiveResource(path, version) {
  const [asked, setAsked] = useState({ path, version });
  const wanted = useRef();
  wanted.current = { path, version };
  const resource = useResource(asked.path, asked, POLL_MS);
  const stale = asked.path !== path || asked.version !== version;
  const busy = Boolean(asked.path) && resource.version !== asked;
  useEffect(() => {
    const timer = stale && setTimeout(() => setAsked(wanted.current), busy ? PATIENCE_MS : 0);
    return () => clearTimeout(timer);
  }, [asked, stale, busy]);
  useEffect(() => {
    const askAgain = () => setAsked(wanted.current); // a request from before the outage may hang
    const controller = new AbortController();
    for (const name of ["online", "reconnected"]) addEventListener(name, askAgain, { signal: controller.signal });
    return () => controller.abort();
  }, []);
  return { ...resource, current: !stale && !busy };
}
