// Creating or accepting a room, and managing its members and settings.
import { useState } from "preact/hooks";
import { SenderAvatar } from "../chat/sender.js";
import { managesRooms, post, useResource } from "../common/api.js";
import {
  Action,
  confirmDanger,
  Field,
  html,
  IconButton,
  Loaded,
  openDialog,
  SecurityDetails,
  Select,
} from "../common/components.js";
import { capitalize, formatPeriod, formatSize } from "../common/format.js";
import { describeReaders, HostBadge, HostNotice, hasHosts, userLabel } from "../common/hosts.js";
import { Fingerprints } from "../pages/people.js";
import { StoppingSources } from "../pages/sources.js";

const ROLES = {
  member: "Member: reads and writes",
  reader: "Reader: only reads",
  owner: "Owner: also manages the room",
};
const HISTORY = { shared: "All earlier messages", "since-join": "Only new messages" };
const AGES = [1, 7, 30, 90, 365].map((days) => days * 86400);
const SIZES = [10, 100, 1024, 10240].map((mebibytes) => mebibytes * 2 ** 20);

const change = (room, action, values) => post(`rooms/${room.id}/${action}`, values);
const isOther = (member) => !member.me;
const userOptions = (users) => Object.fromEntries(users.map((user) => [user.user, userLabel(user)]));
const limitOptions = (limits, format) =>
  Object.fromEntries([[0, "No limit"], ...limits.filter(Boolean).map((limit) => [limit, format(limit)])]);

export const createRoom = () =>
  openDialog({
    title: "New room",
    submit: "Create room",
    body: html`
    <${Field} label="Name" name="name" maxlength="64" required hint="The server can see a room’s name and members." />
    <${Select} label="New members can read" name="history" options=${HISTORY} />`,
    async action(values) {
      location.hash = `/${await post("rooms", values)}`;
    },
  });

function NewMember({ candidates, history }) {
  const [user, setUser] = useState(candidates[0]);
  const choose = (event) => setUser(candidates.find((item) => item.user === event.target.value));
  const reads = history === "shared" ? "this room, including all earlier messages" : "this room from now on";
  return html`
    <${Select} label="Person" name="handle" options=${userOptions(candidates)} initial=${user.user} onChange=${choose} />
    <${Select} label="Role" name="role" options=${ROLES} />
    <${HostNotice} user=${user} reads=${reads} />`;
}

const addMember = (room, candidates, history) =>
  openDialog({
    title: "Add a member",
    submit: candidates.length ? "Add" : null,
    body: candidates.length
      ? html`<${NewMember} candidates=${candidates} history=${history} />`
      : html`<p>Everyone on the bus is already here. An admin can invite more people.</p>`,
    action: (values) => change(room, "add", values),
  });

const setRole = (room, member) =>
  openDialog({
    title: `Change the role of ${member.handle}`,
    submit: "Save",
    body: html`<${Select} label="Role" name="role" options=${ROLES} initial=${member.role} />`,
    action: ({ role }) => change(room, "set_role", { handle: member.user, role }),
  });

const remove = (room, member) =>
  openDialog({
    title: `Remove ${member.handle}?`,
    submit: "Remove",
    danger: true,
    body: html`
    <p>They lose access at once, and the room gets a new key. They keep what they have already read${member.hosts.length > 0 && ", and so does their host"}.</p>
    ${member.gateway && html`<${StoppingSources} room=${room} />`}`,
    action: () => change(room, "remove", { handle: member.user }),
  });

const setTopic = (room, topic) =>
  openDialog({
    title: "Topic",
    submit: "Save",
    body: html`<${Field} label="Topic" name="text" maxlength="256" defaultValue=${topic} hint=${hasHosts(room) ? "Members and their hosts can read it." : "Only members can read it."} />`,
    action: (values) => change(room, "set_topic", values),
  });

const setRetention = (room, { seconds, bytes }) =>
  openDialog({
    title: "Retention",
    submit: "Save",
    body: html`
    <p>The server permanently deletes the oldest messages beyond either limit, and files beyond the age limit.</p>
    <${Select} label="Maximum age" name="age" initial=${seconds} options=${limitOptions([...AGES, seconds], formatPeriod)} />
    <${Select} label="Maximum size" name="size" initial=${bytes} options=${limitOptions([...SIZES, bytes], formatSize)} />`,
    async action({ age, size }) {
      const limits = { max_age: Number(age) || null, max_bytes: Number(size) || null };
      const warning = await change(room, "set_retention", limits);
      if (!warning) return;
      confirmDanger("Put jobs at risk?", `${capitalize(warning)}.`, "Save anyway", () =>
        change(room, "set_retention", { ...limits, confirmed: true }),
      );
    },
  });

const rotate = (room) =>
  openDialog({
    title: "Rotate the key?",
    submit: "Rotate",
    body: html`<p>New messages will use a new key, which only the current members${hasHosts(room) && " and their hosts"} get. History stays readable.</p>`,
    action: () => change(room, "rotate"),
  });

const archive = (room) =>
  openDialog({
    title: `Archive ${room.name}?`,
    submit: "Archive",
    danger: true,
    body: html`
    <p>The room becomes read-only for everyone, including bots, workers and sources. Nobody is reminded of its open alerts. This cannot be undone.</p>
    <${StoppingSources} room=${room} />`,
    action: () => change(room, "archive"),
  });

const leave = (room, others) =>
  openDialog({
    title: `Leave ${room.name}?`,
    submit: "Leave",
    danger: true,
    body: html`
    <p>You can return only if an owner adds you again.</p>
    ${
      room.role === "owner" &&
      others.length > 0 &&
      others.every((member) => member.role !== "owner") &&
      html`<${Select} label="New owner" name="successor" options=${userOptions(others)} />`
    }`,
    action: (values) => change(room, "leave", values),
  });

const Member = ({ room, member, manage, invited }) => html`
  <div class="row member">
    <${SenderAvatar} handle=${member.handle} isGateway=${member.gateway} />
    <div class="grow">
      <strong>${member.handle}</strong>
      <small>${capitalize(member.role)}${member.me && " · you"}${member.verified && " · verified"}${invited && " · invited"}</small>
      ${member.gateway && html`<small>This server’s gateway</small>`}
      <${HostBadge} hosts=${member.other_hosts} />
    </div>
    ${room.role === "owner" && managesRooms && !room.direct && !member.me && html`<${IconButton} icon="x" label="Remove ${member.handle}" onClick=${() => remove(room, member)} />`}
    ${manage && !invited && html`<${IconButton} icon="pencil" label="Change the role of ${member.handle}" onClick=${() => setRole(room, member)} />`}
  </div>`;

const RoomSecurity = ({ room, users, epoch, canRotate }) => html`
  <${SecurityDetails}>
    <${Fingerprints} users=${users} />
    <dl>
      <dt>Room id</dt><dd class="mono">${room.id}</dd>
      <dt>Key epoch</dt><dd>${epoch}</dd>
    </dl>
    ${canRotate && html`<${Action} icon="key-round" onClick=${() => rotate(room)}>Rotate the key<//>`}
  <//>`;

export function RoomDetails({ state, room, topic }) {
  const resource = useResource(`rooms/${room.id}`, `${room.head} ${state.directory} ${state.verified}`);
  const manage = room.role === "owner" && !room.archived && managesRooms;
  const manageMembers = manage && !room.direct;
  const hosted = state.session?.hosted;
  return html`
    <${Loaded} resource=${resource}>${({ members, invited, candidates, retention, history, epoch }) => html`
      ${topic && html`<h3>Topic</h3><p class="plain">${topic}</p>`}
      <h3>Members</h3>
      ${(hasHosts(room) || room.former_hosts.length > 0) && html`<p><small>${describeReaders(room)}</small></p>`}
      ${members.map((member) => html`<${Member} key=${member.user} room=${room} member=${member} manage=${manageMembers} />`)}
      ${invited.map((member) => html`<${Member} key=${member.user} room=${room} member=${member} manage=${manageMembers} invited />`)}
      ${manageMembers && html`<${Action} icon="plus" onClick=${() => addMember(room, candidates, history)}>Add a member<//>`}
      <h3>Settings</h3>
      <dl>
        <dt>New members read</dt><dd>${HISTORY[history]}</dd>
        <dt>Maximum age</dt><dd>${retention.seconds ? formatPeriod(retention.seconds) : "No limit"}</dd>
        <dt>Maximum size</dt><dd>${retention.bytes ? formatSize(retention.bytes) : "No limit"}</dd>
      </dl>
      ${
        manage &&
        html`
        <${Action} icon="pencil" onClick=${() => setTopic(room, topic)}>Change the topic<//>
        <${Action} icon="clock" onClick=${() => setRetention(room, retention)}>Change retention<//>`
      }
      ${manageMembers && html`<${Action} icon="archive" onClick=${() => archive(room)}>Archive the room<//>`}
      ${managesRooms && html`<${Action} icon="log-out" onClick=${() => leave(room, members.filter(isOther))}>Leave the room<//>`}
      ${!hosted && html`<${RoomSecurity} room=${room} users=${[...members, ...invited]} epoch=${epoch} canRotate=${manage && state.me.admin} />`}`}
    <//>`;
}
