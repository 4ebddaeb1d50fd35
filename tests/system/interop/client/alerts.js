/** Work out which series of alerts are open. (docs/reference/protocol.md, "Alerts") */

import { normalForm, readQuestion, readSource } from "./questions.js";

const RECURRENCE_SECONDS = 20 * 3600;
const PRIORITIES = new Map(Object.entries({ min: 1, low: 2, high: 4, max: 5, urgent: 5, 1: 1, 2: 2, 4: 4, 5: 5 }));
const MAX_CLOCK_LEAD_MS = 3_600_000;

/** Return "firing", "resolved" or null for a message from `splitHeaders`. */
export const readStatus = ({ fields: { status } }) => (["firing", "resolved"].includes(status) ? status : null);

const priority = ({ fields }) => PRIORITIES.get(fields.headers?.priority) ?? 3;
const content = (it) =>
  JSON.stringify([it.fields.headers?.title ?? "", it.payload.toString("hex"), priority(it), readStatus(it)]);

const isRepeat = (series, message) =>
  content(series.latest) === content(message) && message.storedAt - series.change.storedAt < RECURRENCE_SECONDS;
const hasStart = ({ fields: { started_at: start }, sentAt }) =>
  Number.isInteger(start) && start >= 0 && start <= sentAt * 1000;
const startOf = (message) => (hasStart(message) ? message.fields.started_at : message.sentAt * 1000);
const isOvertaken = (message, series) =>
  startOf(message) <= series.start && series.start <= message.sentAt * 1000 + MAX_CLOCK_LEAD_MS;

function applyReply(open, reply) {
  if (readSource(reply) !== null || reply.fields.bot_depth) return;
  const word = normalForm(reply.payload.toString("utf-8"));
  for (const [key, series] of open) {
    if (![series.change.id, ...series.repeats.slice(-100)].includes(reply.fields.reply_to)) continue;
    if (["ack", "acknowledge", "acknowledged"].includes(word)) series.acknowledgement ??= reply;
    if (["resolve", "resolved"].includes(word)) open.delete(key);
    if (series.acknowledgement && !readStatus(series.latest)) open.delete(key);
  }
}

function applyAlert(open, message) {
  const name = message.fields.headers?.["sequence-id"];
  const key = name ? JSON.stringify([message.sender, readSource(message), name]) : message.id;
  const [series, status] = [open.get(key), readStatus(message)];
  const changed = { change: message, latest: message, repeats: [], acknowledgement: null };
  const overtaken = series && isOvertaken(message, series);
  if (status === "resolved" && hasStart(message) && overtaken) {
    if (series.change !== series.latest && startOf(series.change) < startOf(message))
      Object.assign(series, { change: series.latest, repeats: [], acknowledgement: null });
    return;
  }
  if (series && !overtaken) series.start = startOf(message);
  if (status === "resolved") open.delete(key);
  else if (series && isRepeat(series, message)) {
    series.latest = message;
    series.repeats.push(message.id);
  } else if (series) Object.assign(series, changed);
  else if (status || priority(message) === 5) open.set(key, { first: message, start: startOf(message), ...changed });
}

/**
 * Return the open series, given a room's messages that are not deleted. Each has `id`, `sender`, `device`, `sentAt` and
 * `storedAt`, in Unix seconds.
 */
export function openSeries(messages, revokedDevices) {
  const open = new Map();
  for (const message of messages) {
    if (!revokedDevices.includes(message.device)) applyReply(open, message);
    if (!readQuestion(message, message.sentAt)) applyAlert(open, message);
  }
  return [...open.values()];
}
