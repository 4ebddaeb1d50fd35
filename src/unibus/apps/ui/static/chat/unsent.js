// Stores this tab's outbox, so that neither a reload nor a closed or discarded tab loses a message.
// Each tab has its own list, and holds a lock with that list's name. Once the lock is free, another tab takes over.
import { listValues, readFile, readValue, writeFile, writeValue } from "../common/storage.js";

const PREFIX = "outbox ";
const watched = new Set();
let ownList;

/** Return the name of this tab's list. A page on plain HTTP has no locks, and must still load to say so. */
function lockOwnList() {
  if (!ownList) {
    ownList = PREFIX + crypto.randomUUID();
    watched.add(ownList);
    navigator.locks.request(ownList, () => new Promise(() => {}));
  }
  return ownList;
}

function succeeds(writing) {
  return writing.then(
    () => true,
    () => false,
  );
}

/** Return whether the entries were stored. Their files are not. */
export function storeEntries(entries) {
  const stored = entries.map(({ file, ...entry }) => entry);
  return succeeds(writeValue(lockOwnList(), stored.length ? stored : null));
}

/** Return whether the entry's file was stored. */
export const storeFile = (entry) => succeeds(writeFile(entry.id, entry.file));

/** Call `adopt` with the entries and files of each other tab, when that tab is gone. It returns whether it stored them. */
export function watchOtherTabs(adopt) {
  for (const name of listValues(PREFIX)) {
    if (watched.has(name)) continue;
    watched.add(name);
    navigator.locks.request(name, async () => {
      const entries = await readValue(name);
      if (!entries) return;
      for (const entry of entries) entry.file = entry.name && (await readFile(entry.id));
      if (await adopt(entries)) await writeValue(name, null);
    });
  }
}
