// Navigation: the rooms, the pages about the bus, and the room switcher.
import { administrator, managesRooms, paired } from "../common/api.js";
import { Avatar, Count, Field, html, Icon, IconButton, openDialog } from "../common/components.js";
import { Devices } from "../devices/devices.js";
import { ConnectAgentButton } from "../pages/agents.js";
import { Audit, Cluster, Server, Storage } from "../pages/operations.js";
import { Invites, People } from "../pages/people.js";
import { hasFirstSource } from "../phone/start.js";
import { startDirectMessage } from "../rooms/direct.js";
import { hasEnded, RoomNote } from "../rooms/name.js";
import { createRoom } from "../rooms/room.js";
import { UnsentMark } from "./marks.js";
import { openSettings } from "./settings.js";

/** `admin` pages are only for the bus's admins. Administrators' browsers get those with `browsers`. */
const PAGES = {
  people: { title: "People", icon: "users", view: People, browsers: true },
  devices: { title: "Devices", icon: "laptop", view: Devices },
  invites: { title: "Invites", icon: "ticket", view: Invites, admin: true, browsers: true },
  audit: { title: "Audit log", icon: "scroll-text", view: Audit, admin: true },
  storage: { title: "Storage", icon: "database", view: Storage, admin: true },
  cluster: { title: "Cluster", icon: "server", view: Cluster, admin: true },
  ...(paired && { server: { title: "Server", icon: "server", view: Server, browsers: true } }),
};

/** Return the pages that this browser has, by route. */
export const listPages = () =>
  Object.fromEntries(Object.entries(PAGES).filter(([, page]) => !paired || (administrator && page.browsers)));

export const openSwitcher = (rooms) =>
  openDialog({
    title: "Go to a room",
    submit: "Go",
    body: html`
    <${Field} label="Room" name="name" list="rooms" required />
    <datalist id="rooms">${rooms.map((room) => html`<option value=${room.label} />`)}</datalist>`,
    action({ name }) {
      const wanted = name.trim().replace(/^#\s*/, "").toLowerCase();
      const similar = rooms.filter((room) => room.label.toLowerCase().includes(wanted));
      const exact = similar.filter((room) => room.label === name.trim());
      const [match, other] = exact.length ? exact : similar;
      // Never guess: a message must not go to the wrong room.
      if (other) throw new Error(`several rooms match “${name}”: choose one from the list`);
      if (!match) throw new Error(`no room matches “${name}”`);
      location.hash = `/${match.id}`;
    },
  });

const Link = ({ to, route, icon, title, kind = "", children }) => html`
  <a href="#/${to}" class="link ${kind}" aria-current=${to === route ? "page" : null}>
    <${Icon} icon=${icon} /><span class="grow">${title}</span>${children}
  </a>`;

function roomIcon(room) {
  if (room.archived || !room.role || room.abandoned) return "archive";
  if (room.level === "none") return "bell-off";
  if (room.snoozes.length) return "clock";
  return room.direct ? "user" : "hash";
}

/** A room has one counter. Mentions and urgent alerts take the place of the other unread messages. */
function RoomCount({ room }) {
  if (room.direct && room.level !== "none")
    return html`<${Count} count=${room.unread} kind="important" meaning="unread" labelled />`;
  if (room.important) return html`<${Count} count=${room.important} kind="important" meaning="important" labelled />`;
  return html`<${Count} count=${room.unread} kind=${room.level === "all" ? "" : "subdued"} meaning="unread" labelled />`;
}

const RoomLink = ({ room, route }) => html`
  <${Link} to=${room.id} route=${route} title=${room.name} icon=${roomIcon(room)}
    kind=${room.unread > 0 && room.level !== "none" ? "unread" : ""}>
    <${RoomNote} id=${room.id} hasNamesake=${room.label !== room.name} isEnded=${hasEnded(room)} />
    <${UnsentMark} room=${room} route=${route} />
    <${RoomCount} room=${room} />
  <//>`;

function isIdle(room) {
  const isSilenced = room.level === "none" || room.snoozes.length > 0;
  return !(room.has_open_items || room.unread || room.error || isSilenced);
}

/** Leave out the heartbeat room of this server's gateway while it has nothing to show. "Go to a room" still finds it. */
export const listRooms = (rooms, route) =>
  rooms.filter((room) => !room.heartbeat || !isIdle(room) || room.id === route);

const InvitationLink = ({ invitation: { id, name, direct, inviter }, route }) => html`
  <${Link} to=${id} route=${route} title=${name} icon=${direct ? "user" : "ticket"} kind="unread">
    <small>${direct ? "Request" : `from ${inviter}`}</small><${Count} count=${1} kind=${direct ? "important" : ""} meaning="unread" />
  <//>`;

const Section = ({ title, children, links }) => html`
  <section aria-label=${title}>
    <div class="section"><h2>${title}</h2>${children}</div>
    ${links}
  </section>`;

function RoomList({ rooms, invitations, route }) {
  const toLink = (room) => html`<${RoomLink} key=${room.id} room=${room} route=${route} />`;
  const shared = rooms.filter((room) => !room.direct).map(toLink);
  const toRequest = (item) => html`<${InvitationLink} key=${item.id} invitation=${item} route=${route} />`;
  const open = invitations.filter((item) => !rooms.some((room) => room.role && room.id === item.id));
  const requests = open.filter((item) => item.direct).map(toRequest);
  const direct = [requests, rooms.filter((room) => room.direct).map(toLink)];
  const invited = open.filter((item) => !item.direct).map(toRequest);
  return html`
    <div class="rooms">
      <${Section} title="Rooms" links=${shared}>
        ${managesRooms && html`<${IconButton} icon="plus" label="New room" onClick=${createRoom} />`}
      <//>
      <${Section} title="Direct messages" links=${direct}>
        <${IconButton} icon="plus" label="New direct message" onClick=${startDirectMessage} />
      <//>
      ${invited.length > 0 && html`<${Section} title="Invitations" links=${invited} />`}
    </div>`;
}

const RecoveryReminder = () => html`
  <a class="row notice warn" href="#/devices"><${Icon} icon="key-round" />You have no recovery code</a>`;

export function Sidebar({ state, route, online }) {
  return html`
    <nav class="sidebar" aria-label="Main">
      <div class="brand"><span class="logo" />unibus</div>
      <button class="quiet switcher" onClick=${() => openSwitcher(state.rooms)}>
        <${Icon} icon="search" /><span class="grow">Go to a room</span><kbd>Ctrl K</kbd>
      </button>
      <${Link} to="attention" route=${route} title="Needs attention" icon="inbox" kind=${state.waiting ? "unread" : ""}>
        <${Count} count=${state.waiting} kind="important" meaning="waiting" />
      <//>
      ${(paired || state.me.admin || state.has_gateway) && html`<${Link} to="status" route=${route} title="Status" icon="activity" />`}
      ${hasFirstSource() && html`<${Link} to="start" route=${route} title="Get started" icon="check" />`}
      <${RoomList} rooms=${listRooms(state.rooms, route)} invitations=${state.invitations} route=${route} />
      ${administrator && html`<div class="section"><h2>Manage</h2></div>`}
      ${Object.entries(listPages())
        .filter(([, page]) => state.me.admin || !page.admin)
        .map(([name, page]) => html`<${Link} to=${name} route=${route} ...${page} />`)}
      ${state.me.admin && html`<${ConnectAgentButton} state=${state} />`}
      <div class="sidebar-foot">
        ${state.me.admin && !state.me.has_recovery_code && html`<${RecoveryReminder} />`}
        <div class="row account">
          <${Avatar} handle=${state.me.handle} />
          <div class="grow">
            <strong>${state.me.handle}</strong>
            <small class="dot ${online ? "good" : "warn"}">${online ? "Connected" : "Offline"}</small>
          </div>
          <${IconButton} icon="settings" label="Settings" onClick=${() => openSettings(state)} />
        </div>
      </div>
    </nav>`;
}
