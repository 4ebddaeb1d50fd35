// Takes notifications from the server, which hands out each one once, and keeps the unread count in the title.
import { useEffect, useRef } from "preact/hooks";
import { post } from "../api.js";
import { isWatched } from "../tabs.js";
import { closeRead, isAllowed, showInvitation, showMessages, showNewDevice } from "./desktop.js";

const IMPORTANT = ["urgent", "mention"];

/** `opening` means that the user has just opened the page, whose sidebar shows the ordinary messages that waited. */
async function deliver(room, opening) {
  const notifications = await post(`rooms/${room.id}/notifications/take`);
  const watched = await isWatched(room.id);
  for (const notification of notifications) {
    if (opening && !IMPORTANT.includes(notification.kind)) continue;
    // A focused window does not prove that anyone is at the screen.
    if (!watched || notification.kind === "urgent") showMessages(room, notification);
  }
}

/** Deliver each room's new notifications. One request at a time leaves the browser's other connections free. */
function useRoomNotifications(rooms, enabled) {
  const versions = useRef(new Map());
  const queued = useRef(new Set());
  const opening = useRef(true);

  function enqueue(room, isOpening) {
    queued.current.add(room.id);
    navigator.locks.request("notifications", () => {
      queued.current.delete(room.id);
      // After a failure, the next state leads to another attempt.
      return deliver(room, isOpening).catch(() => versions.current.delete(room.id));
    });
  }
  useEffect(() => {
    for (const room of enabled ? rooms : []) {
      if (room.notifications === versions.current.get(room.id)) continue;
      versions.current.set(room.id, room.notifications);
      if (room.notifications && !queued.current.has(room.id)) enqueue(room, opening.current);
    }
    opening.current = false;
    closeRead(rooms);
  }, [rooms, enabled]);
}

/** Call `show` for each item that appears while the page is open. */
function useItemNotifications(items, show, enabled) {
  const previous = useRef(items);
  useEffect(() => {
    const isNew = (item) => !previous.current.some(({ id }) => id === item.id);
    if (enabled) items.filter(isNew).forEach(show);
    previous.current = items;
  }, [items]);
}

/** Only the leading tab notifies: see tabs.js. */
export function useNotifications({ rooms, invitations, new_devices, leader }) {
  const enabled = leader && isAllowed();
  const audible = rooms.filter((room) => room.level !== "none");
  const unread = audible.reduce((sum, room) => sum + room.unread, 0);
  useRoomNotifications(rooms, enabled);
  useItemNotifications(invitations, showInvitation, enabled);
  useItemNotifications(new_devices, showNewDevice, enabled);
  useEffect(() => {
    document.title = unread ? `(${unread}) unibus` : "unibus";
  }, [unread]);
}
