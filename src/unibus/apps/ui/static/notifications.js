// Desktop notifications and the unread count in the title. Only the leading tab notifies: see tabs.js.
import { useEffect, useRef, useState } from "preact/hooks";
import { html, Icon } from "./components.js";
import { isWatched } from "./tabs.js";

const MIN_INTERVAL_MS = 1000;

export function NotificationSetting() {
  const [permission, setPermission] = useState(window.Notification?.permission);
  if (permission === "granted") return html`<p>Desktop notifications are on.</p>`;
  if (permission !== "default") return html`<p>Desktop notifications are blocked in your browser’s site settings.</p>`;
  const enable = () => Notification.requestPermission().then(setPermission);
  return html`<p><button type="button" class="quiet" onClick=${enable}><${Icon} icon="bell" />Turn on notifications</button></p>`;
}

async function notify({ id, label, notification }) {
  if (window.Notification?.permission !== "granted" || (await isWatched(id))) return;
  const options = { body: notification.text, tag: id, renotify: true };
  new Notification(`${notification.handle} in ${label}`, options).onclick = () => {
    window.focus();
    location.hash = `/${id}`;
  };
}

/** Every tab keeps track of what is new, so that a tab that becomes the leader repeats nothing. */
export function useNotifications({ rooms, leader }) {
  const notified = useRef(new Map());
  useEffect(() => {
    const unread = rooms.reduce((sum, room) => sum + room.unread, 0);
    document.title = unread ? `(${unread}) unibus` : "unibus";
    for (const room of rooms) {
      const previous = notified.current.get(room.id);
      const position = room.notification?.position;
      const due = position && previous && previous.position !== position && Date.now() - previous.at > MIN_INTERVAL_MS;
      notified.current.set(room.id, { position, at: due ? Date.now() : (previous?.at ?? 0) });
      if (due && leader) notify(room);
    }
  }, [rooms]);
}
