/** Check the vectors in questions.json. */

import assert from "node:assert/strict";
import { hex, load, testEach } from "./cases.js";
import { addHeaders, splitHeaders } from "./client/headers.js";
import { answerValue, questionState, readClosing, readQuestion, readSource } from "./client/questions.js";

const SENT_AT = load("questions").sent_at;
const read = ({ fields, payload = "" }) => splitHeaders(addHeaders(fields, Buffer.from(payload)));

testEach("questions", "encodings", ({ message_hex, question }) => {
  const message = splitHeaders(Object.assign(hex(message_hex), { hasHeaders: true }));
  assert.deepEqual(readQuestion(message, SENT_AT), question);
});
testEach("questions", "questions", (vector) => assert.deepEqual(readQuestion(read(vector), SENT_AT), vector.question));
testEach("questions", "blocks", (vector) => assert.deepEqual(readQuestion(read(vector), SENT_AT), vector.question));
testEach("questions", "closings", (vector) => assert.deepEqual(readClosing(read(vector)), vector.closing));
testEach("questions", "sources", (vector) => assert.equal(readSource(read(vector)), vector.source));
testEach("questions", "replies", ({ choices, payload, value }) =>
  assert.equal(answerValue(choices, Buffer.from(payload)), value),
);
testEach("questions", "conversations", ({ messages, writers, revoked, deleted, now, status, answer }) => {
  const times = { sent_at: SENT_AT, stored_at: SENT_AT };
  const [asking, ...later] = messages.map((message) => ({ ...times, ...message, ...read(message) }));
  const logs = {
    mayWrite: (user) => writers.includes(user),
    isRevoked: (device) => revoked.includes(device),
    isDeleted: (id) => deleted.includes(id),
  };
  const question = readQuestion(asking, SENT_AT);
  assert.deepEqual(questionState({ ...asking, question }, later, logs, now), { status, answer });
});
