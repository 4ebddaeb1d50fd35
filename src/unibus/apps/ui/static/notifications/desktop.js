// Desktop notifications. A room has at most one of each kind, which grows until it is dismissed or the room is read.
import { describeAddition } from "../devices/notices.js";
import { comparePositions, formatUnread } from "../format.js";

const MAX_LINES = 4;
const MIN_SOUND_INTERVAL_MS = 3000;
const PLURALS = {
  urgent: "urgent alerts",
  mention: "mentions",
  high: "high-priority alerts",
  normal: "messages",
  low: "low-priority alerts",
};

/**
 * @typedef {object} Batch A `NotificationView`: see views/notifications.py.
 * @property {keyof PLURALS} kind
 * @property {number} count
 * @property {string} position
 * @property {{handle: string, text: string, link: ?string}[]} lines
 */

/** @type {Map<string, {roomId: string, batch: Batch, soundedAt: number, notification: Notification}>} By tag. */
const shown = new Map();

export const isAllowed = () => window.Notification?.permission === "granted";

function merge(older, newer) {
  if (!older) return newer;
  const lines = [...newer.lines, ...older.lines].slice(0, MAX_LINES);
  return { ...newer, count: older.count + newer.count, lines };
}

/** Return the URL that a click opens, if any. The server has checked it, but does not know this page's address. */
function linkOf({ count, lines: [{ link }] }) {
  const url = count === 1 && link ? new URL(link) : null;
  return url?.origin === location.origin ? null : url;
}

function describe(room, batch) {
  const { kind, count, lines } = batch;
  if (count > 1) {
    return {
      title: `${formatUnread(count)} ${PLURALS[kind]} ${room.direct ? "from" : "in"} ${room.label}`,
      body: lines.map(({ handle, text }) => `${handle}: ${text}`).join("\n"),
    };
  }
  const [{ handle, text }] = lines;
  const source = room.direct ? handle : `${handle} in ${room.label}`;
  const link = linkOf(batch);
  return {
    title: kind === "urgent" ? `Urgent: ${source}` : source,
    body: link ? `Opens ${link.host}\n${text}` : text, // first, because desktops cut off the end
  };
}

function showPage(route) {
  window.focus();
  location.hash = `/${route}`;
}

function dismiss(tag) {
  shown.get(tag)?.notification.close();
  shown.delete(tag);
}

/**
 * Show messages at once. In a burst, the notification is updated without another sound.
 * @param {object} room
 * @param {Batch} incoming
 */
export function showMessages(room, incoming) {
  const tag = `${room.id} ${incoming.kind}`;
  const previous = shown.get(tag);
  const batch = merge(previous?.batch, incoming);
  const renotify = !previous || Date.now() - previous.soundedAt > MIN_SOUND_INTERVAL_MS;
  const { title, body } = describe(room, batch);
  const notification = new Notification(title, {
    body,
    tag,
    renotify,
    silent: batch.kind === "low",
    requireInteraction: batch.kind === "urgent",
  });
  shown.set(tag, { roomId: room.id, batch, notification, soundedAt: renotify ? Date.now() : previous.soundedAt });

  notification.onclose = () => {
    if (shown.get(tag)?.notification === notification) shown.delete(tag); // and not when it is replaced
  };
  notification.onclick = () => {
    const link = linkOf(batch);
    if (link) window.open(link, "_blank", "noopener,noreferrer");
    else showPage(room.id);
    dismiss(tag);
  };
}

/** Close the notifications whose messages have been read. Only the user closes an urgent one. */
export function closeRead(rooms) {
  for (const [tag, { roomId, batch }] of shown) {
    const room = rooms.find(({ id }) => id === roomId);
    if (room && batch.kind !== "urgent" && comparePositions(room.read, batch.position) >= 0) dismiss(tag);
  }
}

export function showNewDevice(device) {
  const notification = new Notification(describeAddition(device), { tag: `device ${device.id}` });
  notification.onclick = () => showPage("devices");
}

export function showInvitation({ inviter, name, direct }) {
  const title = direct ? `${inviter} wants to message you` : `${inviter} invites you to ${name}`;
  const notification = new Notification(title, { tag: `invitation ${inviter}` });
  notification.onclick = () => window.focus();
}
