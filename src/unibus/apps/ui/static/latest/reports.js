// Each member's latest message, and the earlier numbers that this page has received. See views/latest.py.
import { useEffect, useMemo, useReducer } from "preact/hooks";
import { isDeletedIn } from "../chat/store.js";
import { get, sleep } from "../common/api.js";

const POLL_MS = 1000;
const RETRY_MS = 5000;
const REQUEST_TIMEOUT_MS = 60_000;
const MAX_AGE_MS = 6000;
const MAX_SAMPLES = 30;

/** Keep only what a sparkline needs, and what identifies a deleted message. */
function toSample({ id, sender, fields }) {
  const numeric = fields.filter((field) => field.number !== null && !field.is_time);
  return { id, sender, numbers: new Map(numeric.map((field) => [field.key, field.number])) };
}

class Reports {
  /** @type {?string[]} The handles of the members who can send, or null until they are loaded. Each answer replaces it. */
  members = null;
  /** The time from which ages are counted. It stands still without an answer, so that no member seems to fall silent. */
  asOf = 0;
  /** Whether the interface is still reading older messages. */
  isBehind = false;
  /** Whether the interface is waiting for the node's list. */
  isLoading = true;
  /** @type {?Error} */
  error = null;

  #owners = new Set();
  #unknown = new Set();
  #reports = new Map();
  #samples = new Map();
  #cursor = {};
  #receivedAt = 0;

  /** Whether an answer has come recently. A lost network or a phone's sleep need not cause an error. */
  get isFresh() {
    return !this.error && Math.abs(Date.now() - this.#receivedAt) < MAX_AGE_MS;
  }

  /** Return a member's `report`, if any, the `samples` of their messages, oldest first, `isOwner` and `isUnknown`. */
  get(handle) {
    return {
      report: this.#reports.get(handle),
      samples: this.#samples.get(handle),
      isOwner: this.#owners.has(handle),
      isUnknown: this.#unknown.has(handle),
    };
  }

  /** Forget the content of deleted messages. Their time stays, since it still shows when the sender was last heard. */
  dropDeleted(room) {
    if (!room.deleted.length) return;
    for (const [handle, report] of this.#reports) {
      if (!report.deleted && isDeletedIn(room, report))
        this.#reports.set(handle, { ...report, deleted: true, is_object: false, summary: "", fields: [], omitted: 0 });
    }
    for (const [handle, samples] of this.#samples) {
      const remaining = samples.filter((sample) => !isDeletedIn(room, sample));
      if (remaining.length < samples.length) this.#samples.set(handle, remaining);
    }
  }

  /** Poll until `signal` is aborted. */
  async follow(roomId, signal, onChange) {
    while (!signal.aborted) {
      await this.#poll(roomId);
      onChange();
      await sleep(this.error ? RETRY_MS : POLL_MS);
    }
  }

  async #poll(roomId) {
    try {
      const path = `rooms/${roomId}/latest?${new URLSearchParams(this.#cursor)}`;
      const update = await get(path, AbortSignal.timeout(REQUEST_TIMEOUT_MS));
      this.error = null;
      this.isLoading = !update;
      if (update) this.#apply(update);
    } catch (error) {
      this.error = error;
    }
  }

  #apply({ load, revision, members, owners, unknown, reports, as_of, behind }) {
    if (load !== this.#cursor.load) this.#reports.clear();
    for (const report of reports) {
      this.#reports.set(report.handle, report);
      const samples = this.#samples.get(report.handle) ?? [];
      if (samples.some((sample) => sample.id === report.id)) continue;
      this.#samples.set(report.handle, [...samples, toSample(report)].slice(-MAX_SAMPLES));
    }
    this.members = members;
    this.#owners = new Set(owners);
    this.#unknown = new Set(unknown);
    this.asOf = as_of;
    this.isBehind = behind;
    this.#cursor = { load, after: revision };
    this.#receivedAt = Date.now();
  }
}

/** Return the room's `Reports`, and render the component again whenever they change or grow old. */
export function useReports(room) {
  const [, onChange] = useReducer((count) => count + 1, 0);
  const reports = useMemo(() => new Reports(), [room.id, room.timeline]);
  useMemo(() => reports.dropDeleted(room), [reports, room.deleted.length, reports.members]);
  useEffect(() => {
    const controller = new AbortController();
    reports.follow(room.id, controller.signal, onChange);
    const timer = setInterval(() => reports.isFresh || onChange(), POLL_MS);
    return () => {
      controller.abort();
      clearInterval(timer);
    };
  }, [reports]);
  return reports;
}
