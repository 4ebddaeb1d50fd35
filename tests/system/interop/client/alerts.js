/** Work out which series of alerts are open. (docs/reference/protocol.md, "Alerts") */

import { normalForm, readQuestion, readSource } from "./questions.js";

const RECURRENCE_SECONDS = 20 * 3600;
const PRIORITIES = new Map(Object.entries({ min: 1, low: 2, high: 4, max: 5, urgent: 5, 1: 1, 2: 2, 4: 4, 5: 5 }));
const FLAP_SECONDS = 15 * 60;
const MAX_PERIOD = 366 * 86400;
const MAX_CLOCK_LEAD_MS = 3_600_000;

/** Return "firing", "resolved" or null for a message from `splitHeaders`. */
export const readStatus = ({ fields: { status } }) => (["firing", "resolved"].includes(status) ? status : null);

const priority = ({ fields }) => PRIORITIES.get(fields.headers?.priority) ?? 3;
const content = (it) =>
  JSON.stringify([it.fields.headers?.title ?? "", it.payload.toString("hex"), priority(it), readStatus(it)]);

const isNumber = (value) => Number.isSafeInteger(value) && value >= 0;
const nameOf = (message) => message.fields.headers?.["sequence-id"] ?? "";
const keyOf = (message) =>
  nameOf(message) ? JSON.stringify([message.sender, readSource(message), nameOf(message)]) : message.id;
const timeOf = (message) => Math.min(message.sentAt, message.storedAt);

function readParts({ fields: { parts } }) {
  if (!isNumber(parts?.count) || !parts.count || !isNumber(parts.latest)) return null;
  const digests = parts.digests ?? null;
  const isDigest = (digest) => typeof digest === "string" && /^[0-9a-f]{12}$/.test(digest);
  const isList = Array.isArray(digests) && digests.length === parts.count && digests.every(isDigest);
  return isList || digests === null ? { ...parts, digests } : null;
}

function readPeriod(message) {
  const { expect } = message.fields;
  const length = [...nameOf(message)].length;
  const canBePing = readStatus(message) === "resolved" && length > 0 && length <= 200;
  return canBePing && isNumber(expect) && expect <= MAX_PERIOD ? expect : null;
}

function differs(message, previous) {
  const parts = readParts(message);
  if (!parts) return content(message) !== content(previous);
  const before = readParts(previous);
  if (!before || priority(message) > priority(previous) || readStatus(message) !== readStatus(previous)) return true;
  if (parts.digests && before.digests) return parts.digests.some((digest) => !before.digests.includes(digest));
  return parts.latest > before.latest || parts.count > before.count;
}

const hasStart = ({ fields: { started_at: start }, sentAt }) =>
  Number.isInteger(start) && start >= 0 && start <= sentAt * 1000;
const startOf = (message) => (hasStart(message) ? message.fields.started_at : message.sentAt * 1000);
const isOvertaken = (message, series) =>
  startOf(message) <= series.start && series.start <= message.sentAt * 1000 + MAX_CLOCK_LEAD_MS;

function addNews(series, at, message) {
  const urgent = priority(message) === 5;
  if (series.acknowledgement || (urgent && !series.urgent)) Object.assign(series, { since: at, urgent });
  Object.assign(series, { newsAt: at, acknowledgement: null });
}

function change(series, message) {
  addNews(series, timeOf(message), message);
  Object.assign(series, { change: message, repeats: [] });
}

function update(series, message, isChange) {
  if (isChange || message.storedAt - series.change.storedAt >= RECURRENCE_SECONDS) change(series, message);
  else series.repeats.push(message.id);
  series.latest = message;
}

function settle(series, now) {
  if (!series.steadyAt || now < series.steadyAt) return;
  if (!series.end) addNews(series, series.steadyAt, series.latest);
  Object.assign(series, { steadyAt: null, reopenings: [] });
}

function reopen(series, message) {
  const at = message.storedAt;
  const flapping = Boolean(series.steadyAt);
  series.reopenings = [...series.reopenings.filter((earlier) => at - earlier < FLAP_SECONDS), at];
  if (flapping || series.reopenings.length >= 3) series.steadyAt = at + FLAP_SECONDS;
  if (!flapping) series.first = message;
  Object.assign(series, { end: null, start: startOf(message) });
  update(series, message, !flapping || priority(message) > priority(series.change));
}

function resolve(series, message) {
  if (hasStart(message) && isOvertaken(message, series)) {
    if (series.change !== series.latest && startOf(series.change) < startOf(message)) change(series, series.latest);
    return;
  }
  series.end = message;
  if (series.steadyAt) series.steadyAt = message.storedAt + FLAP_SECONDS;
}

/** `all` has the series that are open, and those that their senders have closed, which have an `end`. */
function applyAlert(all, message) {
  const key = keyOf(message);
  const series = all.get(key);
  const status = readStatus(message);
  if (series) settle(series, message.storedAt);
  if (series && !series.end && status === "resolved") resolve(series, message);
  else if (series && !series.end) {
    if (message.overdue || !isOvertaken(message, series)) series.start = startOf(message);
    update(series, message, differs(message, series.latest));
  } else if (status === "firing" || (!status && priority(message) === 5)) {
    const isFlap = series && status && message.storedAt - series.end.storedAt < FLAP_SECONDS;
    const opened = { first: message, latest: message, start: startOf(message), since: timeOf(message), reopenings: [] };
    if (isFlap) reopen(series, message);
    else change(opened, message);
    all.delete(key);
    all.set(key, isFlap ? series : opened);
  }
}

function openOverdue(all, check) {
  if (check.opened) return;
  check.opened = true;
  const headers = { "sequence-id": nameOf(check.latest), priority: "5", title: "overdue" };
  const fields = { source: check.latest.fields.source, status: "firing", started_at: 0, headers };
  applyAlert(all, { ...check.latest, fields, sentAt: check.dueAt, storedAt: check.dueAt, overdue: true });
}

function applyPing(checks, message) {
  const key = keyOf(message);
  const period = readPeriod(message) ?? checks.get(key)?.period;
  if (period) checks.set(key, { latest: message, period, dueAt: timeOf(message) + period });
  else checks.delete(key);
}

function applyReply(all, checks, reply, isMember) {
  if (readSource(reply) !== null || reply.fields.bot_depth) return;
  const word = normalForm(reply.payload.toString("utf-8"));
  const resolves = ["resolve", "resolved"].includes(word);
  if (!resolves && !["ack", "acknowledge", "acknowledged"].includes(word)) return;
  for (const [key, check] of checks) {
    if (check.latest.id !== reply.fields.reply_to) continue;
    const isLate = timeOf(reply) >= check.dueAt;
    if (isLate) openOverdue(all, check);
    if (resolves && (isLate || readStatus(check.latest) === "resolved")) checks.delete(key);
  }
  for (const [key, series] of all) {
    if (![series.change.id, ...series.repeats.slice(-100)].includes(reply.fields.reply_to)) continue;
    settle(series, timeOf(reply));
    if (!resolves && isMember && (!series.end || series.steadyAt)) series.acknowledgement ??= reply;
    if (!series.end && (resolves || !readStatus(series.latest))) all.delete(key);
  }
}

/**
 * Return the series that are open at `now`, given a room's messages that are not deleted. Each has `id`, `sender`,
 * `device`, `sentAt` and `storedAt`. Times are in Unix seconds.
 */
export function openSeries(messages, revokedDevices, now, formerMembers = []) {
  const all = new Map();
  const checks = new Map();
  for (const message of messages) {
    const isMember = !formerMembers.includes(message.sender);
    if (!revokedDevices.includes(message.device)) applyReply(all, checks, message, isMember);
    if (readQuestion(message, message.sentAt)) continue;
    applyAlert(all, message);
    applyPing(checks, message);
  }
  for (const check of checks.values()) if (check.dueAt <= now) openOverdue(all, check);
  for (const series of all.values()) settle(series, now);
  return [...all.values()].filter((series) => !series.end);
}
