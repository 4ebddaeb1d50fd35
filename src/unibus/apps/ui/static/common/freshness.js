// Polling for the pages that must never show an old answer as the present state.
import { useEffect, useRef, useState } from "preact/hooks";
import { useResource } from "./api.js";
import { useWindowEvent } from "./components.js";
import { capitalize, formatMoment } from "./format.js";

const POLL_MS = 10_000;
const MAX_AGE_MS = 25_000;
const TICK_MS = 2000;
const NO_SERVER = "This browser cannot reach the server";

/** Return which link is known to be broken, or null. A server that reports the bus's outage is within reach. */
export function describeOutage(state) {
  if (state.stopped) return NO_SERVER;
  return state.error ? "The bus is down or unreachable" : null;
}

/**
 * Like `useResource`, but the last data stays after a failure. `staleReason` then says why the data is out of date. It
 * is also set if no answer has come for a while, since a lost network or a phone's sleep need not cause an error.
 */
export function useFreshResource(path, state, interval = POLL_MS) {
  const [, setTick] = useState(0);
  const tick = () => setTick((count) => count + 1);
  useWindowEvent("visibilitychange", tick);
  useEffect(() => {
    const timer = setInterval(tick, TICK_MS);
    return () => clearInterval(timer);
  }, []);

  const received = useRef({ data: undefined, at: Date.now() });
  const countTimeouts = () => Math.floor(Math.abs(Date.now() - received.current.at) / MAX_AGE_MS);
  // A new version replaces a request that hangs.
  const version = [countTimeouts(), state.stopped, state.error, state.waiting, state.rooms.map((room) => room.head)];
  const { data, error, reload } = useResource(path, version.join(), interval);
  if (data !== received.current.data) received.current = { data, at: Date.now() };

  if (!data) return { error, reload };
  if (!error && !state.stopped && countTimeouts() === 0) return { data, reload };
  const cause = describeOutage(state) ?? (error?.code ? capitalize(error.message) : NO_SERVER);
  return { data, reload, staleReason: `${cause}. Last update: ${formatMoment(received.current.at / 1000)}.` };
}
