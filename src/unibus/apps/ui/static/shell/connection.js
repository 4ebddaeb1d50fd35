// Authenticates with the local server, follows its state, and finds it again after a restart. See launch.py.
import { useEffect, useState } from "preact/hooks";
import { loadDrafts } from "../chat/drafts.js";
import { fetchApi, paired, readEvents, setToken, sleep } from "../common/api.js";
import { unlockStash } from "../common/stash.js";
import { clearStorage } from "../common/storage.js";
import { rememberSilenceLimit } from "../latest/silence.js";
import { followPaired } from "../phone/session.js";
import { rememberView } from "../rooms/screen.js";
import { followShared } from "./tabs.js";

const RETRY_MS = 1000;
const REOPEN_MS = 100;
const encoder = new TextEncoder();

class ImpostorError extends Error {}

/** Show the demo's silent machine without a long wait. */
function prepareDemoFleet(roomId) {
  rememberView(roomId, "Latest");
  rememberSilenceLimit(roomId, 30);
}

/** Move the link's token to localStorage, which, unlike a cookie, is private to this port. */
function takeLinkToken() {
  const fields = new URLSearchParams(location.hash.slice(1));
  const token = fields.get("token");
  if (token) {
    localStorage.setItem("token", token);
    if (fields.has("latest")) prepareDemoFleet(fields.get("latest"));
    history.replaceState(null, "", fields.has("route") ? `/#${fields.get("route")}` : "/");
  }
  return token;
}

/** Exchange the stored token for the resume key. The key outlives the launch, so it must never be stored. */
async function fetchResumeKey() {
  const response = await fetchApi("resume-key", localStorage.getItem("token"));
  if (!response.ok) return null;
  const secret = encoder.encode(await response.json());
  return crypto.subtle.importKey("raw", secret, { name: "HMAC", hash: "SHA-256" }, false, ["sign"]);
}

const hmac = (key, text) => crypto.subtle.sign("HMAC", key, encoder.encode(text));

async function sign(key, text) {
  const signature = new Uint8Array(await hmac(key, text));
  return Array.from(signature, (byte) => byte.toString(16).padStart(2, "0")).join("");
}

/** Have whatever listens on the port prove that it knows the resume key, and return the id of its launch. */
async function verifyServer(key) {
  const nonce = crypto.randomUUID();
  const response = await fetchApi(`launch?nonce=${nonce}`);
  const { id, proof } = await response.json().catch(() => ({}));
  if (proof !== (await sign(key, `proof ${location.origin} ${id} ${nonce}`))) throw new ImpostorError();
  return id;
}

/** Publish the states of one launch until its stream ends. */
async function followLaunch(key, launch, setState) {
  const token = await sign(key, `token ${launch}`);
  localStorage.setItem("token", token);

  async function* open() {
    // A tab can become the leader long after it last checked.
    if ((await verifyServer(key)) === launch) yield* readEvents(await fetchApi("events", token));
  }
  let isFirstState = true;
  function onState(state, leader) {
    setToken(token);
    if (isFirstState) dispatchEvent(new Event("reconnected"));
    isFirstState = false;
    if (state.phase === "revoked") clearStorage();
    setState({ ...state, leader });
  }
  try {
    await followShared(`events ${launch}`, open, onState);
  } catch {
    // The next check tells whether the server has stopped.
  }
  setToken(null);
}

async function followServer(setState) {
  const showPhase = (phase) => setState({ phase, warnings: [] });
  // Asked only once, of the server that has just sent this page. Later, another program could answer.
  const key = await fetchResumeKey().catch(() => null);
  if (!key) {
    showPhase("locked");
    addEventListener("storage", ({ key }) => key === "token" && location.reload()); // another tab has received one
    return;
  }
  await unlockStash(await hmac(key, "stash"));
  setToken(localStorage.getItem("token")); // the server has just accepted it
  await loadDrafts();
  setToken(null);
  for (;;) {
    try {
      await followLaunch(key, await verifyServer(key), setState);
      await sleep(REOPEN_MS);
    } catch (error) {
      if (error instanceof ImpostorError) showPhase("impostor");
      else setState((state) => ({ ...state, stopped: true }));
      await sleep(RETRY_MS);
    }
  }
}

/**
 * Follow the server's state: `StateView` in views/state.py, with two more fields. `stopped` means that the server is
 * not running. `leader` is true in exactly one tab. A paired browser has its `session` instead.
 */
export function useServerState() {
  const [state, setState] = useState({ phase: "connecting", warnings: [] });
  useEffect(() => {
    (paired ? followPaired : followServer)(setState);
  }, []);
  return state;
}

if (!paired) {
  takeLinkToken();
  addEventListener("hashchange", () => takeLinkToken() && location.reload());
}
