/** Logs without a server, for tests that supply every record and room key themselves. */

import { Logs } from "./client/logs.js";

/** `keys` maps epoch numbers to room keys. */
export function offlineLogs(directory, keys) {
  const overrides = { directory, refreshDirectory() {}, refreshRoom() {}, keys: () => ({ keys }) };
  return Object.assign(new Logs({ bus: directory.bus }, {}), overrides);
}
