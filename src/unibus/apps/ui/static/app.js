// The application shell: routing, navigation, warnings, shortcuts and notifications.
import { render } from "preact";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { post, useServerState } from "./api.js";
import { Chat } from "./chat.js";
import {
  Avatar,
  Empty,
  Field,
  Header,
  html,
  Icon,
  IconButton,
  openDialog,
  Select,
  useWindowEvent,
} from "./components.js";
import { capitalize } from "./format.js";
import { Audit, Cluster, Storage } from "./operations.js";
import { resumeSending } from "./outbox.js";
import { Invites, People } from "./people.js";
import { answerInvitation, createRoom } from "./room.js";
import { Welcome } from "./welcome.js";

const PAGES = {
  people: { title: "People", icon: "users", view: People },
  invites: { title: "Invites", icon: "ticket", view: Invites, admin: true },
  audit: { title: "Audit log", icon: "scroll-text", view: Audit, admin: true },
  storage: { title: "Storage", icon: "database", view: Storage, admin: true },
  cluster: { title: "Cluster", icon: "server", view: Cluster },
};
const SHORTCUTS = {
  "Ctrl K": "Go to a room",
  "Alt ↑ ↓": "Previous or next room",
  "Ctrl Shift F": "Search this room",
  "↑": "Reply to the last message",
  "Shift Enter": "New line",
  Esc: "Close or cancel",
};

function NotificationSetting() {
  const [permission, setPermission] = useState(window.Notification?.permission);
  if (permission === "granted") return html`<p>Desktop notifications are on.</p>`;
  if (permission !== "default") return html`<p>Desktop notifications are blocked in your browser’s site settings.</p>`;
  const enable = () => Notification.requestPermission().then(setPermission);
  return html`<p><button type="button" class="quiet" onClick=${enable}><${Icon} icon="bell" />Turn on notifications</button></p>`;
}

const openSettings = (state) =>
  openDialog({
    title: "Settings",
    body: html`
    <${Select} label="Theme" initial=${state.theme} options=${{ system: "Match the system", light: "Light", dark: "Dark" }}
      onChange=${(event) => post("preferences/set_theme", { theme: event.target.value })} />
    <${NotificationSetting} />
    <h3>Keyboard</h3>
    <dl>${Object.entries(SHORTCUTS).map(([keys, text]) => html`<dt>${text}</dt><dd><kbd>${keys}</kbd></dd>`)}</dl>`,
  });

const openSwitcher = (rooms) =>
  openDialog({
    title: "Go to a room",
    submit: "Go",
    body: html`
    <${Field} label="Room" name="name" list="rooms" required />
    <datalist id="rooms">${rooms.map((room) => html`<option value=${room.label} />`)}</datalist>`,
    action({ name }) {
      const similar = rooms.filter((room) => room.label.toLowerCase().includes(name.toLowerCase()));
      const exact = similar.filter((room) => room.label === name);
      const [match, other] = exact.length ? exact : similar;
      // Never guess: a message must not go to the wrong room.
      if (other) throw new Error(`several rooms match “${name}”: choose one from the list`);
      if (!match) throw new Error(`no room matches “${name}”`);
      location.hash = `/${match.id}`;
    },
  });

const Link = ({ to, route, icon, title, unread }) => html`
  <a href="#/${to}" class="link ${unread ? "unread" : ""}" aria-current=${to === route ? "page" : null}>
    <${Icon} icon=${icon} /><span class="grow">${title}</span>
    ${unread > 0 && html`<span class="count">${unread > 99 ? "99+" : unread}<span class="sr-only"> unread</span></span>`}
  </a>`;

function Sidebar({ state, route }) {
  const online = !state.error && !state.stopped;
  return html`
    <nav class="sidebar" aria-label="Main">
      <div class="brand"><img src="/static/logo.svg" alt="" />unibus</div>
      <button class="quiet switcher" onClick=${() => openSwitcher(state.rooms)}>
        <${Icon} icon="search" /><span class="grow">Go to a room</span><kbd>Ctrl K</kbd>
      </button>
      <div class="section"><h2>Rooms</h2><${IconButton} icon="plus" label="New room" onClick=${createRoom} /></div>
      <div class="rooms">
        ${state.rooms.map(
          (room) => html`
          <${Link} key=${room.id} to=${room.id} route=${route} title=${room.label} unread=${room.unread}
            icon=${room.archived || !room.role ? "archive" : "hash"} />`,
        )}
        ${state.invitations.length > 0 && html`<div class="section"><h2>Invitations</h2></div>`}
        ${state.invitations.map(
          (invitation) => html`
          <button key=${invitation.id} class="link" onClick=${() => answerInvitation(invitation)}>
            <${Icon} icon="ticket" /><span class="grow">${invitation.name}</span><small>from ${invitation.inviter}</small>
          </button>`,
        )}
      </div>
      <div class="section"><h2>Bus</h2></div>
      ${Object.entries(PAGES)
        .filter(([, page]) => state.me.admin || !page.admin)
        .map(([name, page]) => html`<${Link} to=${name} route=${route} ...${page} />`)}
      <div class="row account">
        <${Avatar} handle=${state.me.handle} />
        <div class="grow">
          <strong>${state.me.handle}</strong>
          <small class="dot ${online ? "good" : "warn"}">${online ? "Connected" : "Offline"}</small>
        </div>
        <${IconButton} icon="settings" label="Settings" onClick=${() => openSettings(state)} />
      </div>
    </nav>`;
}

const Banners = ({ state }) => html`
  <div class="warnings">${state.warnings.map(
    (warning) => html`
    <div class="banner bad" role="alert" key=${warning.id}>
      <${Icon} icon="shield-alert" />
      <div class="grow"><strong>${warning.title}</strong><p>${warning.advice}</p><small>${capitalize(warning.detail)}</small></div>
      <button class="quiet" onClick=${() => post("warnings/dismiss", { warning: warning.id })}>Dismiss</button>
    </div>`,
  )}
  </div>
  ${
    (state.stopped || (state.error && state.phase === "ready")) &&
    html`
    <div class="banner warn" role="status" title=${state.error}>
      <${Icon} icon="cloud-off" />
      ${state.stopped ? "unibus ui has stopped. Start it again in a terminal." : "Reconnecting to the bus. Your drafts are safe."}
    </div>`
  }`;

function useNotifications(rooms, route) {
  const notified = useRef(new Map());
  useEffect(() => {
    const unread = rooms.reduce((sum, room) => sum + room.unread, 0);
    document.title = unread ? `(${unread}) unibus` : "unibus";
    for (const { id, label, notification } of rooms) {
      const previous = notified.current.get(id);
      const isNew = notification && previous && previous.position !== notification.position;
      const watching = id === route && document.hasFocus();
      const show =
        isNew && !watching && Date.now() - previous.at > 1000 && window.Notification?.permission === "granted";
      notified.current.set(id, { position: notification?.position, at: show ? Date.now() : (previous?.at ?? 0) });
      if (!show) continue;
      new Notification(`${notification.handle} in ${label}`, {
        body: notification.text,
        tag: id,
        renotify: true,
      }).onclick = () => {
        window.focus();
        location.hash = `/${id}`;
      };
    }
  }, [rooms]);
}

const NoRoom = () => html`
  <${Header} title="Welcome" subtitle="Everything in a room is end-to-end encrypted" />
  <${Empty} icon="messages-square" title="Start a conversation">
    <p>Create a room, or ask a room’s owner to add you. Only its members can read it. The server cannot.</p>
    <button onClick=${createRoom}>Create a room</button>
  <//>`;

function Workspace({ state }) {
  const { rooms } = state;
  const [route, setRoute] = useState(location.hash.slice(2));
  const index = rooms.findIndex((room) => room.id === route);
  const View = index >= 0 ? Chat : (PAGES[route]?.view ?? NoRoom);
  const main = useRef();
  useWindowEvent("hashchange", () => setRoute(location.hash.slice(2)));
  useWindowEvent("keydown", (event) => {
    const step = event.altKey && { ArrowUp: -1, ArrowDown: 1 }[event.key];
    if (document.querySelector("dialog")) return;
    if (step && rooms.length) location.hash = `/${rooms.at((index + step) % rooms.length).id}`;
    else if (event.key === "k" && (event.ctrlKey || event.metaKey)) openSwitcher(rooms);
    else return;
    event.preventDefault();
  });
  useLayoutEffect(() => {
    if (!route && rooms.length) location.replace(`#/${rooms[0].id}`);
  }, [route, rooms.length]);
  useEffect(resumeSending, []);
  useNotifications(rooms, route);
  return html`
    <div class="workspace ${route === "menu" ? "menu-open" : ""}">
      <button class="sr-only" onClick=${() => main.current.focus()}>Skip to content</button>
      <${Sidebar} state=${state} route=${route} />
      <main tabindex="-1" ref=${main}><${View} key=${route} state=${state} room=${rooms[index]} /></main>
    </div>`;
}

function App() {
  const state = useServerState();
  useLayoutEffect(() => {
    const { dataset } = document.documentElement;
    if (["light", "dark"].includes(state.theme)) dataset.theme = state.theme;
    else delete dataset.theme;
  }, [state.theme]);
  return html`<${Banners} state=${state} /><${state.phase === "ready" ? Workspace : Welcome} state=${state} />`;
}

render(html`<${App} />`, document.getElementById("app"));
