// The browser's permission to notify, and each room's level.
import { useState } from "preact/hooks";
import { paired, post } from "../common/api.js";
import { Field, html, Icon, IconButton, openDialog, Select } from "../common/components.js";
import { PushSetting } from "../phone/push.js";
import { DURATIONS, snooze } from "./snoozes.js";

const LEVELS = {
  all: "Every message",
  mentions: "Mentions and urgent alerts",
  backup: "Urgent alerts as a standby",
  none: "Nothing",
};
const REPORT_RULE =
  "Reports, which are JSON objects without a priority or a source, do not notify while over ten have arrived here in the last hour.";
const ICONS = { all: "bell", mentions: "at-sign", backup: "shield-check", none: "bell-off" };

export const NotificationSetting = paired ? PushSetting : DesktopSetting;

function DesktopSetting() {
  const [permission, setPermission] = useState(window.Notification?.permission);
  if (permission === "granted") return html`<p>Desktop notifications are on.</p>`;
  if (permission !== "default") return html`<p>Desktop notifications are blocked in your browser’s site settings.</p>`;
  const enable = () => Notification.requestPermission().then(setPermission);
  return html`<p><button type="button" class="quiet" onClick=${enable}><${Icon} icon="bell" />Turn on notifications</button></p>`;
}

function Level({ room }) {
  const [level, setLevel] = useState(room.level);
  return html`
    <${Select} label="Notify me of" name="level" options=${LEVELS} initial=${level}
      hint=${level === "all" && REPORT_RULE} onChange=${(event) => setLevel(event.target.value)} />
    ${
      level === "backup" &&
      html`<${Field} label="After minutes" name="minutes" type="number" min="1" max="1440" required
        defaultValue=${room.backup_minutes}
        hint="An urgent alert notifies you only if nobody has acknowledged it by then. Mentions and questions notify at once." />`
    }`;
}

const chooseLevel = (room) =>
  openDialog({
    title: `Notifications for ${room.label}`,
    submit: "Save",
    body: html`
    <${Level} room=${room} />
    <${Select} label="Snooze the whole room for" name="seconds" options=${{ 0: "No new snooze", ...DURATIONS }} />
    <${NotificationSetting} />`,
    async action({ seconds, ...level }) {
      await post(`rooms/${room.id}/notifications/set_level`, level);
      if (Number(seconds)) await snooze({ room: room.id }, seconds);
    },
  });

export const LevelButton = ({ room }) => html`
  <${IconButton} icon=${ICONS[room.level]} label="Notifications: ${LEVELS[room.level].toLowerCase()}"
    onClick=${() => chooseLevel(room)} />`;
