// Follows the server's state in a paired browser. See public/access.py.
import { loadDrafts } from "../chat/drafts.js";
import { fetchApi, readEvents, setPermissions, setToken, sleep, UNREACHABLE } from "../common/api.js";
import { fromHex } from "../common/encryption.js";
import { unlockStash } from "../common/stash.js";
import { clearStorage } from "../common/storage.js";
import { takeOverShared } from "../shell/tabs.js";
import { endPush } from "./push.js";

const RETRY_MS = 1000;
const SILENCE_MS = 40_000; // the server sends something every 15 s

/** Relay each state, and null for any other sign that the connection is alive. */
async function readStates(signal, relay) {
  const response = await fetchApi("events", null, { signal });
  for await (const state of readEvents(response, () => relay(null))) relay(state);
}

/**
 * The tab that was last in front reads the stream for all, because a phone freezes the others. A connection that was
 * suspended can be dead without an error, so it is replaced after a silence and when the page returns.
 */
export async function followPaired(setState) {
  let connection;
  let unlocked;
  let refusal;
  const reconnect = () => document.hidden || connection.abort("resumed");
  document.addEventListener("visibilitychange", reconnect);
  addEventListener("online", reconnect);
  // A frozen tab could not close its stream for the next tab. The loop continues when this tab is resumed.
  document.addEventListener("freeze", () => connection.abort("resumed"));

  for (;;) {
    const current = new AbortController();
    const options = { signal: current.signal };
    let timer;
    const onData = () => {
      clearTimeout(timer);
      timer = setTimeout(() => current.abort(), SILENCE_MS);
    };
    connection = current;
    onData();
    try {
      const response = await fetchApi("session", null, options);
      const session = await response.json().catch(() => ({})); // the proxy answers while the server is down
      if (response.status === 401) {
        refusal = session;
        break;
      }
      if (!response.ok) throw Object.assign(new Error(), { reason: session.message });
      unlocked ??= unlockStash(fromHex(session.stash_key)).then(loadDrafts);
      await unlocked;
      setPermissions(session);
      setToken(true);
      dispatchEvent(new Event("reconnected"));
      await takeOverShared("paired events", current.signal, readStates, (state) => {
        onData();
        if (state) setState({ ...state, session });
      });
    } catch (error) {
      if (current.signal.reason === "resumed") continue;
      const problem = error.reason ?? UNREACHABLE;
      setState((state) => ({ ...state, stopped: true, error: problem }));
    } finally {
      clearTimeout(timer);
    }
    await sleep(RETRY_MS);
  }

  // Whoever holds a phone that was unpaired must not find what it has shown.
  setToken(null);
  sessionStorage.clear();
  clearStorage();
  if (unlocked) {
    location.replace("/"); // the new page is refused too, and does the rest
    return;
  }
  setState({ phase: "unpaired", refusal, warnings: [] });
  await endPush().catch(console.warn); // last, because the service worker may never respond
}
