// The administrators' controls for sources: the programs that send alerts, each with its own token.
import { useState } from "preact/hooks";
import { post, useResource } from "../common/api.js";
import {
  Badge,
  confirmDanger,
  ErrorText,
  Field,
  html,
  Icon,
  IconButton,
  openDialog,
  Select,
} from "../common/components.js";
import { DAY, deleteCheck, MINUTE, pause, readSchedule, resume, ScheduleFields } from "./checks.js";

const SUGGESTED_PERIODS = { cron: DAY, runitor: DAY, watchdog: 2 * MINUTE };

function Setting({ label, value }) {
  const [copied, setCopied] = useState(false);
  const copy = () => navigator.clipboard.writeText(value).then(() => setCopied(true));
  return html`
    <div class="setting">
      <small>${label}</small>
      <div class="row">
        <code class="mono">${value}</code>
        <${IconButton} icon=${copied ? "check" : "copy"} label=${copied ? "Copied" : `Copy ${label}`} onClick=${copy} />
      </div>
    </div>`;
}

const Setup = ({ hint, urgency, settings, local_url }) => html`
  <p>${hint}</p>
  ${Object.entries(settings).map(([label, value]) => html`<${Setting} label=${label} value=${value} />`)}
  ${urgency && html`<p>${urgency}</p>`}
  ${local_url && html`<p class="notice warn"><span class="address">${local_url}</span> works only on the gateway’s machine.</p>`}`;

/** A button that stays in its dialog, and says how its request ended. */
function RequestButton({ icon, label, done, request }) {
  const [status, setStatus] = useState({});
  function onClick() {
    if (status.busy) return;
    setStatus({ busy: true });
    request().then(
      () => setStatus({ done: true }),
      (error) => setStatus({ error }),
    );
  }
  return html`
    <button type="button" class="quiet" aria-busy=${status.busy} aria-live="polite" onClick=${onClick}>
      ${!status.busy && html`<${Icon} icon=${status.done ? "check" : icon} />`}${status.done ? done : label}
    </button>
    <${ErrorText} error=${status.error} />`;
}

const TestButton = ({ name }) => html`
  <${RequestButton} icon="send-horizontal" label="Send a test" done="Test sent" request=${() => post("sources/test", { name })} />`;

const showSetup = (name, setup, writes) =>
  openDialog({
    title: `Connect ${name}`,
    body: html`
    <${Setup} ...${setup} />
    <p><strong>Copy it now.</strong> Its secret is not shown again.</p>
    ${writes && html`<${TestButton} name=${name} />`}`,
  });

function NewSourceFields({ kinds, rooms, gatewayRooms }) {
  const [kind, setKind] = useState("curl");
  const [roomId, setRoomId] = useState((rooms.find((room) => gatewayRooms.includes(room.id)) ?? rooms[0]).id);
  const titles = Object.fromEntries(Object.entries(kinds).map(([name, { title }]) => [name, title]));
  const labels = Object.fromEntries(rooms.map((room) => [room.id, room.label]));
  const { use } = kinds[kind];
  return html`
    <${Field} label="Name" name="name" required maxlength="64" autocapitalize="none" placeholder="nas-backup"
      hint="Its messages carry this name." />
    <${Select} label="Kind" name="kind" options=${titles} initial=${kind} onChange=${(event) => setKind(event.target.value)} />
    <${Select} label="Room" name="room" options=${labels} initial=${roomId} onChange=${(event) => setRoomId(event.target.value)} />
    ${use === "read" && html`<p class="notice warn">Whoever has its token can read ${labels[roomId]}, as you can.</p>`}
    ${
      !gatewayRooms.includes(roomId) &&
      html`
      <p class="notice warn">
        This adds the gateway to <strong>${labels[roomId]}</strong>. It can then read the room, with any history that new
        members get, and so can whoever controls its machine.
      </p>
      <input type="hidden" name="add_gateway" value="yes" />`
    }
    ${use !== "read" && html`<${ScheduleFields} key=${kind} suggestedPeriod=${SUGGESTED_PERIODS[kind]} required=${use === "ping"} />`}`;
}

export function createSource(allRooms, { kinds, gateway_rooms }, reload) {
  const isUsable = (room) => room.role === "owner" || (room.role && gateway_rooms.includes(room.id));
  const isForAlerts = (room) => !room.direct && !room.archived && !room.heartbeat;
  const rooms = allRooms.filter(isUsable).filter(isForAlerts);
  if (!rooms.length)
    return openDialog({ title: "New source", body: html`<p>First create a room for its messages.</p>` });
  openDialog({
    title: "New source",
    submit: "Create",
    body: html`<${NewSourceFields} kinds=${kinds} rooms=${rooms} gatewayRooms=${gateway_rooms} />`,
    async action({ name, kind, room, add_gateway, ...fields }) {
      const source = { name, kind, room, ...readSchedule(fields), add_gateway: Boolean(add_gateway) };
      const setup = await post("sources", source);
      reload();
      showSetup(name.trim(), setup, kinds[kind].use !== "read");
    },
  });
}

const setSchedule = (source, reload) =>
  openDialog({
    title: `What to expect of ${source.name}`,
    submit: "Save",
    body: html`
    <p>If no message and no ping arrives in time, counting from now, an urgent alert opens.</p>
    <${ScheduleFields} schedule=${source.schedule} required />
    ${source.paused_until && html`<p class="notice warn">Saving ends the pause.</p>`}`,
    async action(fields) {
      const setup = await post("sources/expect", { name: source.name, ...readSchedule(fields) });
      reload();
      if (setup) showSetup(source.name, setup, false);
    },
  });

const replaceSecret = ({ name }) =>
  confirmDanger(
    `Replace the secret of ${name}?`,
    "The source’s token and ping URL stop working at once, and you get new settings to enter. Its schedule and history stay.",
    "Replace",
    async () => showSetup(name, await post("sources/replace_secret", { name }), false),
  );

const revoke = ({ name }, reload) =>
  confirmDanger(
    `Revoke ${name}?`,
    "Its token stops working at once, and its open alerts are closed. This cannot be undone.",
    "Revoke",
    async () => {
      await post("sources/revoke", { name }).finally(reload);
      location.hash = "/status";
    },
  );

/** Names the sources that stop if the gateway can no longer write in a room. */
export function StoppingSources({ room }) {
  const { data, error } = useResource("status");
  if (error) return html`<${ErrorText} error=${error} />`;
  if (!data) return html`<p aria-busy="true">Looking for sources…</p>`;
  if (room.heartbeat)
    return html`<p class="notice warn">This room will stop paging its members if the gateway stops.</p>`;
  const names = data.sources.filter((source) => room.id in source.rooms).map((source) => source.name);
  if (!names.length) return null;
  return html`
    <p class="notice warn">
      Alerts from <strong>${names.join(", ")}</strong> will be refused. An administrator can revoke a source under
      Status, and create it again for another room.
    </p>`;
}

export function SourceControls({ source, reload }) {
  const button = (icon, label, open) =>
    html`<button type="button" class="quiet" onClick=${() => open(source, reload)}><${Icon} icon=${icon} />${label}</button>`;
  const canSend = source.state !== "archived" || Object.keys(source.rooms).length > 1;
  return html`
    <div class="row source-actions">
      ${canSend && html`<${TestButton} name=${source.name} />`}
      ${canSend && button("clock", "Schedule…", setSchedule)}
      ${canSend && source.schedule && (source.paused_until ? button("bell", "Resume…", resume) : button("bell-off", "Pause…", pause))}
      ${source.schedule && button("x", "Delete the check…", deleteCheck)}
      ${canSend && button("key-round", "Replace the secret…", replaceSecret)}
      ${button("trash", "Revoke…", revoke)}
    </div>`;
}

export const WatchGateway = ({ reload }) => html`
  <div class="row notice warn source-actions">
    <span>You are not paged if the gateway stops.</span>
    <${RequestButton} icon="bell" label="Page me" done="Done" request=${() => post("sources/watch_gateway").then(reload)} />
  </div>`;

function describeAccess({ reads, queues }) {
  const parts = [];
  if (reads.length) parts.push(`Reads ${reads.join(", ")}`);
  if (queues.length) parts.push(`Submits jobs to ${queues.join(", ")}`);
  return parts.join(". ") || "For a room that you are not in";
}

const OtherToken = ({ token, reload }) => html`
  <li class="row">
    <div class="grow">
      <strong>${token.name}</strong>
      <small>${describeAccess(token)}</small>
    </div>
    ${token.is_lost && html`<${Badge} tone="bad">Room lost<//>`}
    <${IconButton} icon="trash" label="Revoke ${token.name}" onClick=${() => revoke(token, reload)} />
  </li>`;

export const OtherTokens = ({ tokens, reload }) =>
  tokens.length > 0 &&
  html`
  <h2>Other access</h2>
  <ul class="card source-list">${tokens.map((token) => html`<${OtherToken} token=${token} reload=${reload} />`)}</ul>`;
