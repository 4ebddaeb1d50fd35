// Messages that are not yet in the timeline. They survive a reload; the server recognises a repeat by its id.
import { useState } from "preact/hooks";
import { post, request } from "./api.js";
import { useWindowEvent } from "./components.js";

let entries = JSON.parse(sessionStorage.getItem("outbox") ?? "[]");
const queues = new Map();

function save() {
  dispatchEvent(new Event("outbox"));
  sessionStorage.setItem("outbox", JSON.stringify(entries.filter((entry) => !entry.position)));
}

async function upload({ id, room, file, name }) {
  if (!(file instanceof File)) throw new Error("the upload was interrupted; attach the file again");
  const query = new URLSearchParams({ name, transfer: id });
  return (await request(`rooms/${room}/files?${query}`, { method: "POST", body: file })).json();
}

async function deliver(entry) {
  try {
    if (entry.file) entry.blob ??= await upload(entry);
    const { id, text, reply_to, blob } = entry;
    entry.position = await post(`rooms/${entry.room}/messages`, { id, text, reply_to, blob });
  } catch (error) {
    entry.error = error.message;
  }
  save();
}

/** Queue an entry. A room's texts are sent in order, and do not wait for files. */
export function enqueue(entry) {
  const queue = entry.file ? "files" : entry.room;
  entry.error = null;
  queues.set(
    queue,
    Promise.allSettled([queues.get(queue)]).then(() => deliver(entry)),
  );
  save();
}

export function send(room, content) {
  entries.push({ id: crypto.randomUUID(), room, ...content });
  enqueue(entries.at(-1));
}

export function discard(entry) {
  entries = entries.filter((other) => other !== entry);
  save();
}

export function resumeSending() {
  for (const entry of entries) if (!entry.error) enqueue(entry);
}

export function useOutbox(room) {
  const [, refresh] = useState();
  useWindowEvent("outbox", refresh);
  return entries.filter((entry) => entry.room === room);
}
