// What the user has begun to write: its text, its files, and which message it replies to.
// A tab has one draft for each room. Tabs that show the same draft follow each other's changes to it.
// The browser stores a draft first. The local page then hands it over to `unibus ui`: see routes/unsent.py.
import { useCallback, useState } from "preact/hooks";
import { get, getBlob, paired, post, upload, useResource } from "../common/api.js";
import { useWindowEvent } from "../common/components.js";
import { getStashed, stash } from "../common/stash.js";
import { canStore, listValues, readFile, readValue, removeFile, writeFile, writeValue } from "../common/storage.js";

const PREFIX = "draft ";
/** @typedef {{id: string, name: string, content?: Blob}} DraftFile It has no `content` if that could not be kept. */
/**
 * @typedef {object} Draft
 * @property {string} id
 * @property {string} room
 * @property {string} [text]
 * @property {{id: string, position: string, sender: string}} [reply]
 * @property {DraftFile[]} files
 */
/** @type {Map<string, Draft>} This tab's, by room. */
const drafts = new Map();
/** @type {Map<string, Draft>} By id, those whose latest change `unibus ui` does not have. */
const changed = new Map();
const handedOverFiles = new Set();
const otherTabs = new BroadcastChannel("drafts");
/** Why `unibus ui` does not keep the drafts. */
let refusal = null;

const isEmpty = (draft) => !draft.text && !draft.reply && !draft.files.length;
const hasFile = (draft, file) => draft.files.some(({ id }) => id === file.id);
const withoutContent = (draft) => ({ ...draft, files: draft.files.map(({ id, name }) => ({ id, name })) });
const filePath = (draft, file) => `drafts/files?${new URLSearchParams({ draft: draft.id, id: file.id })}`;
const notify = () => dispatchEvent(new Event("draft"));

/** An empty draft has ended, so that tabs which shared it go on with drafts of their own. */
function show(draft) {
  if (isEmpty(draft)) drafts.delete(draft.room);
  else drafts.set(draft.room, draft);
  notify();
}

otherTabs.onmessage = ({ data: draft }) => {
  changed.delete(draft.id);
  if (drafts.get(draft.room)?.id === draft.id) show(draft);
};

async function loadContent(draft, file) {
  const stored = await readFile(file.id);
  if (stored || paired) return stored;
  const fetched = await getBlob(filePath(draft, file)).catch(() => null);
  if (fetched) handedOverFiles.add(file.id);
  return fetched;
}

/** Show a draft in each room that has any: the one that this tab showed before a reload, if that remains. */
export async function loadDrafts() {
  const handedOver = paired ? [] : await get("drafts").catch(() => []);
  const byId = new Map(handedOver.map((draft) => [draft.id, draft]));
  for (const name of listValues(PREFIX)) {
    const id = name.slice(PREFIX.length);
    const stored = await readValue(name);
    if (!stored) continue;
    const draft = { id, room: id, files: [], ...stored }; // a draft without an id is stored under its room's
    byId.set(id, draft);
    if (!paired) changed.set(id, draft);
  }
  for (const draft of byId.values()) {
    for (const file of draft.files) file.content = await loadContent(draft, file);
    const isPreferred = !drafts.has(draft.room) || getStashed(PREFIX + draft.room) === draft.id;
    if (isPreferred && !isEmpty(draft)) show(draft);
  }
}

async function handOver(draft) {
  const files = draft.files.filter(({ id, content }) => content && canStore(content) && !handedOverFiles.has(id));
  for (const file of files) {
    await upload(filePath(draft, file), file.content);
    handedOverFiles.add(file.id);
  }
  await post("drafts", withoutContent(draft));
  for (const file of files) removeFile(file.id);
  if (changed.get(draft.id) !== draft) return;
  changed.delete(draft.id);
  await writeValue(PREFIX + draft.id, null);
}

/** Give `unibus ui` the changes that it lacks. The lock keeps them in order, also across tabs. */
export function handOverDrafts() {
  return navigator.locks.request("drafts", async () => {
    let problem = null;
    for (const draft of changed.values()) {
      await handOver(draft).catch((error) => {
        if (!error.temporary && !isEmpty(draft)) problem = error.message;
      });
    }
    refusal = problem;
    notify();
  });
}

function update(room, change) {
  const previous = drafts.get(room) ?? { id: crypto.randomUUID(), room, files: [] };
  const draft = { ...previous, ...change };
  if (isEmpty(previous) && isEmpty(draft)) return;
  show(draft);
  otherTabs.postMessage(draft);

  // The local page stores an empty draft too, until `unibus ui` has learned that the draft has ended.
  writeValue(PREFIX + draft.id, paired && isEmpty(draft) ? null : withoutContent(draft)).catch(console.warn);
  if (getStashed(PREFIX + room) !== draft.id) stash(PREFIX + room, draft.id).catch(console.warn);
  for (const file of draft.files) {
    if (!hasFile(previous, file)) writeFile(file.id, file.content).catch(console.warn);
  }
  for (const file of previous.files) {
    if (!hasFile(draft, file)) removeFile(file.id);
  }
  if (paired) return;
  changed.set(draft.id, draft);
  handOverDrafts();
}

/** Only a reference is kept, because the browser stores no history. */
export function setReplyTarget(roomId, message) {
  update(roomId, { reply: message && { id: message.id, position: message.position, sender: message.sender } });
}

function useDraftValue(read) {
  const [value, setValue] = useState(read);
  useWindowEvent("draft", () => setValue(read()));
  return value;
}

/** Return why `unibus ui` does not keep the drafts, or null if it does. */
export const useDraftRefusal = () => useDraftValue(() => refusal);

export const listDrafts = () => [...drafts.values()];

/** Like `useState`, for the text of a room's draft. */
export function useDraftText(roomId) {
  return [useDraftValue(() => drafts.get(roomId)?.text) ?? "", (text) => update(roomId, { text })];
}

/** @param {DraftFile | File} file */
const toDraftFile = (file) =>
  file instanceof File ? { id: crypto.randomUUID(), name: file.name, content: file } : file;

/** Like `useState`, for the `DraftFile`s of a room's draft. The setter also takes a new `File` among them. */
export function useDraftFiles(roomId) {
  const files = useDraftValue(() => drafts.get(roomId)?.files);
  return [files ?? [], (files) => update(roomId, { files: files.map(toDraftFile) })];
}

/** Like `useState`, for the message that a room's draft replies to. Until that is loaded, it has no `summary`. */
export function useReplyTarget(roomId, store, online) {
  const reference = useDraftValue(() => drafts.get(roomId)?.reply);
  const setReply = useCallback((message) => setReplyTarget(roomId, message), [roomId]);
  const known = store.get(reference?.id);
  const path = reference && !known && `rooms/${roomId}/messages/${reference.id}?near=${reference.position}`;
  const { data: fetched } = useResource(path, online);
  if (!reference || store.isDeleted(reference)) return [null, setReply];
  return [known ?? (fetched?.id === reference.id ? fetched : reference), setReply];
}
