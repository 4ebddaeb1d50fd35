// Talks to the local server. The token is kept in localStorage, which, unlike a cookie, is private to this port.
import { useEffect, useState } from "preact/hooks";

const RECONNECT_MS = 1000;
let connected = false;

function takeToken() {
  const token = new URLSearchParams(location.hash.slice(1)).get("token");
  if (token) {
    localStorage.setItem("token", token);
    history.replaceState(null, "", "/");
  }
  return token;
}
takeToken();
addEventListener("hashchange", () => takeToken() && location.reload());
const headers = { Authorization: `Bearer ${localStorage.getItem("token")}` };

export const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

export async function request(path, options) {
  if (!connected) throw new Error("unibus ui is not running");
  const response = await fetch(`/api/${path}`, { headers, ...options });
  if (response.ok) return response;
  const problem = await response.json().catch(() => ({ message: response.statusText }));
  throw new Error(problem.message);
}

export const get = async (path, signal) => (await request(path, { signal })).json();
export const post = async (path, body = {}) =>
  (await request(path, { method: "POST", body: JSON.stringify(body) })).json();

// EventSource cannot send an Authorization header.
async function* readEvents(response) {
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let buffer = "";
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    const lines = (buffer + chunk.value).split("\n");
    buffer = lines.pop();
    for (const line of lines) if (line.startsWith("data: ")) yield JSON.parse(line.slice(6));
  }
}

async function followState(setState) {
  let launch;
  for (;;) {
    try {
      const response = await fetch("/api/events", { headers });
      if (response.status === 401) return;
      for await (const state of readEvents(response)) {
        launch ??= state.launch;
        if (state.launch !== launch) return; // another program has taken over the port
        connected = true;
        setState(state);
      }
    } catch {
      // Reported below, like a stream that ended.
    }
    connected = false;
    setState((state) => ({ ...state, stopped: true }));
    await sleep(RECONNECT_MS);
  }
}

/** Follow the server's state: the user, rooms, warnings and transfers. */
export function useServerState() {
  const [state, setState] = useState({ phase: "connecting", warnings: [] });
  useEffect(() => {
    followState(setState).then(() => setState({ phase: "locked", warnings: [] }));
  }, []);
  return state;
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
      setResult((previous) => ({ data: previous.data, ...outcome }));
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
