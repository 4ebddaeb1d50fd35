/** Check the vectors in alerts.json. */

import assert from "node:assert/strict";
import { load, testEach } from "./cases.js";
import { openSeries, readStatus } from "./client/alerts.js";
import { addHeaders, splitHeaders } from "./client/headers.js";

const { sent_at: sentAt, revoked } = load("alerts");
const read = ({ fields, payload = "" }) => splitHeaders(addHeaders(fields, Buffer.from(payload)));

testEach("alerts", "statuses", (vector) => assert.equal(readStatus(read(vector)), vector.status));
const times = (message) => ({ sentAt: message.sent_at ?? sentAt, storedAt: message.stored_at ?? sentAt });
const readAll = (messages) => messages.map((message) => ({ ...message, ...read(message), ...times(message) }));

testEach("alerts", "conversations", ({ messages, open, former_members: formerMembers }) => {
  const names = ["first", "change", "latest", "acknowledgement"];
  const ids = (state) => Object.fromEntries(names.map((name) => [name, state[name]?.id ?? null]));
  assert.deepEqual(openSeries(readAll(messages), revoked, sentAt, formerMembers).map(ids), open);
});
testEach("alerts", "deadlines", ({ messages, now, open }) => {
  const describe = (state) => ({
    latest: state.latest.id,
    news_at: state.newsAt,
    unacknowledged_since: state.acknowledgement ? null : state.since,
    overdue: Boolean(state.latest.overdue),
    flapping: Boolean(state.steadyAt),
  });
  assert.deepEqual(openSeries(readAll(messages), revoked, now).map(describe), open);
});
