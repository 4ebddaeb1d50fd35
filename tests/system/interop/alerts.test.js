/** Check the vectors in alerts.json. */

import assert from "node:assert/strict";
import { load, testEach } from "./cases.js";
import { openSeries, readStatus } from "./client/alerts.js";
import { addHeaders, splitHeaders } from "./client/headers.js";

const { sent_at: sentAt, revoked } = load("alerts");
const read = ({ fields, payload = "" }) => splitHeaders(addHeaders(fields, Buffer.from(payload)));

testEach("alerts", "statuses", (vector) => assert.equal(readStatus(read(vector)), vector.status));
testEach("alerts", "conversations", ({ messages, open }) => {
  const times = (message) => ({ sentAt: message.sent_at ?? sentAt, storedAt: message.stored_at ?? sentAt });
  const series = openSeries(messages.map((message) => ({ ...message, ...read(message), ...times(message) })), revoked);
  const names = ["first", "change", "latest", "acknowledgement"];
  const ids = (state) => Object.fromEntries(names.map((name) => [name, state[name]?.id ?? null]));
  assert.deepEqual(series.map(ids), open);
});
