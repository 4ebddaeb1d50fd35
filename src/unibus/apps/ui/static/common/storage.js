// Encrypted values and files that outlast the tab, which a phone discards without asking.
// Values are in localStorage, whose writes are quick enough to precede a reload. Files need IndexedDB.
import { decrypt, decryptText, encrypt, encryptText } from "./encryption.js";

const PREFIX = "encrypted ";
const FILES = "files";
const MAX_FILE_BYTES = 100 * 2 ** 20; // a file is encrypted in memory, here and in session/unsent.py
let writing = Promise.resolve();

/** Writes are done in order. The value null removes the name. */
export function writeValue(name, value) {
  const text = JSON.stringify(value);
  async function write() {
    if (value === null) localStorage.removeItem(PREFIX + name);
    else localStorage.setItem(PREFIX + name, await encryptText(text));
  }
  writing = writing.then(write, write);
  return writing;
}

/** Return null if there is no such value, or if it has another key. */
export function readValue(name) {
  return decryptText(localStorage.getItem(PREFIX + name) ?? "").then(JSON.parse, () => null);
}

export function listValues(prefix) {
  const keys = Object.keys(localStorage).filter((key) => key.startsWith(PREFIX + prefix));
  return keys.map((key) => key.slice(PREFIX.length));
}

/** Each request has a connection of its own, because Safari breaks those of a suspended page. */
async function transact(mode, makeRequest) {
  const database = await new Promise((resolve, reject) => {
    const opening = indexedDB.open("unibus");
    opening.onupgradeneeded = () => opening.result.createObjectStore(FILES);
    opening.onerror = () => reject(opening.error);
    opening.onsuccess = () => resolve(opening.result);
  });
  return new Promise((resolve, reject) => {
    const transaction = database.transaction(FILES, mode);
    const request = makeRequest(transaction.objectStore(FILES));
    transaction.oncomplete = () => resolve(request.result);
    transaction.onabort = () => reject(transaction.error);
  }).finally(() => database.close());
}

/** Only one file at a time is in memory, and a removal cannot overtake its file. */
const inOrder = (change) => navigator.locks.request(FILES, change);

export const canStore = (file) => file.size <= MAX_FILE_BYTES;

/** @param {Blob} file */
export const writeFile = (name, file) =>
  inOrder(async () => {
    if (!canStore(file)) throw new Error("the file is too large to store");
    const stored = await encrypt(await file.arrayBuffer());
    await transact("readwrite", (store) => store.put(stored, name));
  });

/** Return null if there is no such file, or if it cannot be read. */
export async function readFile(name) {
  try {
    return new Blob([await decrypt(await transact("readonly", (store) => store.get(name)))]);
  } catch {
    return null;
  }
}

export const removeFile = (name) =>
  inOrder(() => transact("readwrite", (store) => store.delete(name))).catch(console.warn);

export function clearStorage() {
  for (const name of listValues("")) localStorage.removeItem(PREFIX + name);
  indexedDB.deleteDatabase("unibus");
}
