// The messages that are not yet in the timeline, in order. The server recognises a repeat by its id.
// The local page hands each one over to `unibus ui`, which sends it: see session/outbox.py. A paired browser sends its
// messages itself, and so does the local page for a message that `unibus ui` cannot store.
import { useState } from "preact/hooks";
import { canResume, get, paired, post, sleep, upload } from "../common/api.js";
import { showFailure, useWindowEvent } from "../common/components.js";
import { canStore, removeFile } from "../common/storage.js";
import { storeEntries, storeFile, watchOtherTabs } from "./unsent.js";

const RETRY_MS = 500;
const LOST_FILE = "Not sent: the page was closed before it could keep this file. Attach the file again.";

/**
 * @typedef {object} Entry
 * @property {string} id
 * @property {string} room
 * @property {string} [text]
 * @property {boolean} [markdown] The user wrote `text` as Markdown.
 * @property {{id: string, near: string}} [reply_to]
 * @property {boolean} [answers] It is meant to answer a question, or to acknowledge or resolve an alert.
 * @property {boolean} [shown] The question that it replies to was shown in full. Only then may it approve.
 * @property {Blob} [file]
 * @property {string} [name] That of the file.
 * @property {string} [blob] The id of the file, once it is uploaded.
 * @property {boolean} [attempted] The server may already have it.
 * @property {string} [position] Set once the server has it.
 * @property {string} [error] Why it was rejected. It then waits for the user, and so do the entries behind it.
 * @property {string} [failure] What went wrong for good. It is shown until it is dismissed, and blocks nothing.
 */

/** @type {Entry[]} Those that this tab holds. */
let entries = [];
/** @type {Entry[]} Those that `unibus ui` holds. */
let handedOver = [];
const scheduled = new Set();
/** The entries that the browser has stored, those whose files it has stored, and those that `unibus ui` has refused. */
const storedEntries = new WeakSet();
const storedFiles = new WeakSet();
const refusedEntries = new WeakSet();
let online = false;
let refreshing = Promise.resolve();

export const isUnsent = (entry) => !entry.position && !entry.failure;
export const isHandedOver = (entry) => handedOver.some((other) => other.id === entry.id);
const listEntries = () => [...handedOver, ...entries.filter((entry) => !isHandedOver(entry))];

/** Return whether the entry would outlast this page, and a restart of the server. */
export function isSafe(entry) {
  const isStored = storedEntries.has(entry) && Boolean(!entry.file || entry.blob || storedFiles.has(entry));
  return isHandedOver(entry) || (isStored && canResume);
}

// They would wait until the user opens the interface again.
addEventListener("beforeunload", (event) => entries.some(isUnsent) && event.preventDefault());
document.addEventListener("visibilitychange", () => online && watchOtherTabs(adopt));

/** A room's texts and files are sent in order. */
const queueOf = (entry) => `queue ${entry.room}`;
const firstInQueue = (entry, queue = listEntries()) =>
  queue.find((other) => isUnsent(other) && other.room === entry.room);

/** Return whether the entry, or one before it, needs the user's decision. */
export const isBlocked = (entry) => Boolean(firstInQueue(entry)?.error);

const notify = () => dispatchEvent(new Event("outbox"));

/** Return whether it succeeded. Sending works without it, as when the disk is full. */
async function save() {
  notify();
  const kept = entries.filter((entry) => !entry.position || entry.failure);
  const isStored = await storeEntries(kept);
  if (isStored) for (const entry of kept) storedEntries.add(entry);
  notify();
  return isStored;
}

/** Fetch the entries that `unibus ui` holds. One request follows another, so that no list replaces a newer one. */
export function refreshHandedOver() {
  async function refresh() {
    handedOver = await get("outbox");
    notify();
  }
  refreshing = refreshing.then(refresh, refresh);
  return refreshing;
}

function submit(path, entry, fields) {
  const { id, text, markdown, reply_to, blob, attempted, shown } = entry;
  entry.attempted = true;
  return post(path, { id, text, markdown, reply_to, blob, attempted, shown, ...fields });
}

async function handOver(entry) {
  const { id, room, file, name, answers } = entry;
  try {
    if (file && !entry.blob) await upload(`outbox/files?id=${id}`, file);
    await submit("outbox/messages", entry, { room, name, answers });
  } catch (error) {
    if (error.code !== "key-store") throw error;
    refusedEntries.add(entry);
    return;
  }
  await refreshHandedOver().catch(() => handedOver.push(entry));
  forget(entry);
}

async function sendDirectly(entry) {
  const { id, room, file, name, reply_to } = entry;
  if (file && !entry.blob) {
    entry.blob = await upload(`rooms/${room}/files?${new URLSearchParams({ name, transfer: id })}`, file);
    save();
  }
  const position = await submit(`rooms/${room}/messages`, entry);
  if (entry.answers) {
    const query = new URLSearchParams({ near: reply_to.near, reply: position });
    entry.failure = await get(`rooms/${room}/messages/${reply_to.id}/answer-problem?${query}`);
  }
  entry.position = position;
  if (entry.file) removeFile(entry.id);
}

const canHandOver = (entry) => !paired && !refusedEntries.has(entry) && (!entry.file || canStore(entry.file));

/** Hand over or send an entry if it is its turn, for however long an outage lasts. */
async function deliver(entry) {
  while (firstInQueue(entry, entries) === entry && !entry.error) {
    try {
      if (canHandOver(entry)) return await handOver(entry);
      if (online && firstInQueue(entry) === entry) return await sendDirectly(entry);
    } catch (error) {
      if (!error.temporary) entry.error = error.message;
    }
    await sleep(RETRY_MS);
  }
}

/** Queue the entries that can be sent, and `save`. Locks are granted in order, also across tabs. */
function update() {
  for (const entry of entries) {
    if (!isUnsent(entry) || scheduled.has(entry) || firstInQueue(entry, entries).error) continue;
    scheduled.add(entry);
    navigator.locks
      .request(queueOf(entry), () => deliver(entry))
      .then(() => {
        scheduled.delete(entry);
        update();
      });
  }
  return save();
}

/** Take over the entries of a tab that is gone. */
function adopt(others) {
  const adopted = others.filter((other) => !entries.some((entry) => entry.id === other.id));
  for (const entry of adopted) {
    entry.attempted = true;
    if (entry.file) storedFiles.add(entry);
    else if (entry.name && !entry.blob) Object.assign(entry, { failure: LOST_FILE, error: null });
  }
  entries = [...adopted, ...entries];
  return update();
}

export async function send(room, content) {
  const entry = { id: crypto.randomUUID(), room, ...content };
  entries.push(entry);
  update();
  if (!entry.file || !(await storeFile(entry))) return;
  storedFiles.add(entry);
  notify();
}

function forget(entry) {
  entries = entries.filter((other) => other !== entry);
  if (entry.file) removeFile(entry.id);
  update();
}

export function retry(entry) {
  if (isHandedOver(entry)) return post("outbox/retry", { id: entry.id }).catch(showFailure);
  entry.error = null;
  return update();
}

export function discard(entry) {
  if (!isHandedOver(entry)) return forget(entry);
  // A sent entry is discarded without the user's doing, and harms nothing if it stays.
  if (entry.position && !entry.failure) handedOver = handedOver.filter((other) => other !== entry);
  return post("outbox/discard", { id: entry.id }).catch(entry.error || entry.failure ? showFailure : console.warn);
}

/** Nothing is sent directly while offline, because each waiting request would occupy a connection. */
export function setOnline(value) {
  online = value;
  watchOtherTabs(adopt);
}

/** Return a room's entries, or without one, all. */
export function useOutbox(room) {
  const [, refresh] = useState();
  useWindowEvent("outbox", refresh);
  return listEntries().filter((entry) => !room || entry.room === room);
}
