// The browser's permission to notify, and each room's level.
import { useState } from "preact/hooks";
import { paired, post } from "../api.js";
import { html, Icon, IconButton, openDialog, Select } from "../components.js";
import { PushSetting } from "../phone/push.js";

const LEVELS = { all: "Every message", mentions: "Mentions and urgent alerts", none: "Nothing" };
const ICONS = { all: "bell", mentions: "at-sign", none: "bell-off" };

export const NotificationSetting = paired ? PushSetting : DesktopSetting;

function DesktopSetting() {
  const [permission, setPermission] = useState(window.Notification?.permission);
  if (permission === "granted") return html`<p>Desktop notifications are on.</p>`;
  if (permission !== "default") return html`<p>Desktop notifications are blocked in your browser’s site settings.</p>`;
  const enable = () => Notification.requestPermission().then(setPermission);
  return html`<p><button type="button" class="quiet" onClick=${enable}><${Icon} icon="bell" />Turn on notifications</button></p>`;
}

const chooseLevel = (room) =>
  openDialog({
    title: `Notifications for ${room.label}`,
    submit: "Save",
    body: html`
    <${Select} label="Notify me of" name="level" options=${LEVELS} initial=${room.level} />
    <${NotificationSetting} />`,
    action: (values) => post(`rooms/${room.id}/notifications/set_level`, values),
  });

export const LevelButton = ({ room }) => html`
  <${IconButton} icon=${ICONS[room.level]} label="Notifications: ${LEVELS[room.level].toLowerCase()}"
    onClick=${() => chooseLevel(room)} />`;
