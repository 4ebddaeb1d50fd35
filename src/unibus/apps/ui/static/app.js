// The application shell: routing, warnings and shortcuts.
import { render } from "preact";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { handOverDrafts, useDraftRefusal } from "./chat/drafts.js";
import { refreshHandedOver, setOnline } from "./chat/outbox.js";
import { administrator, canResume, paired, post } from "./common/api.js";
import {
  Empty,
  Header,
  html,
  Icon,
  MenuBadges,
  Online,
  Stopped,
  showFailure,
  useWindowEvent,
} from "./common/components.js";
import { capitalize, formatDateTime } from "./common/format.js";
import { hostNames } from "./common/hosts.js";
import { DeviceNotice, RevokedDevicesProvider } from "./devices/notices.js";
import { useNotifications } from "./notifications/notifier.js";
import { Snoozes } from "./notifications/snoozes.js";
import { Status } from "./pages/status.js";
import { NeedsAttention, useOpeningOnReturn } from "./pages/waiting.js";
import { Welcome } from "./pages/welcome.js";
import { PhoneCheck } from "./phone/check.js";
import { BrowserOffer, NoRoomYet } from "./phone/hosted.js";
import { Announcements, Journal } from "./phone/journal.js";
import { dismissLink } from "./phone/pair.js";
import { PushBanner, useClosingRead } from "./phone/push.js";
import { Start } from "./phone/start.js";
import { Invitation } from "./rooms/invitation.js";
import { createRoom } from "./rooms/room.js";
import { RoomScreen } from "./rooms/screen.js";
import { useServerState } from "./shell/connection.js";
import { FirstView, findDefaultRoom } from "./shell/first-view.js";
import { MenuMarks } from "./shell/marks.js";
import { listPages, listRooms, openSwitcher, Sidebar } from "./shell/sidebar.js";

const STOPPED = canResume
  ? "unibus ui has stopped. Do not reload this page: it continues when you run unibus ui with the same --port."
  : "unibus ui has stopped, and this tab cannot reconnect. Do not reload it: run unibus ui, which opens a new one.";

function describeConnection({ stopped, error, phase }, draftRefusal) {
  if (stopped && !paired) return STOPPED;
  const risk = draftRefusal && `A draft will be lost when unibus ui stops. ${capitalize(draftRefusal)}.`;
  if (!error || phase !== "ready") return risk;
  return `${stopped ? "Reconnecting" : "Reconnecting to the bus"}. ${risk ?? "Your drafts are safe."}`;
}

function ConnectionBanner({ state }) {
  const text = describeConnection(state, useDraftRefusal());
  return (
    text && html`<div class="banner warn" role="status" title=${state.error}><${Icon} icon="cloud-off" />${text}</div>`
  );
}

const Restored = ({ from }) => html`
  <div class="banner info offer" role="status">
    <${Icon} icon="database" />
    <div class="grow">This server was restored from its backup of ${formatDateTime(from)}. Anything sent or changed after that is gone.</div>
    <button class="quiet" onClick=${() => post("preferences/dismiss_restore").catch(showFailure)}>Dismiss</button>
  </div>`;

const Banners = ({ state }) => html`
  <div class="warnings">${state.warnings.map(
    (warning) => html`
    <div class="banner bad" role="alert" key=${warning.id}>
      <${Icon} icon="shield-alert" />
      <div class="grow"><strong>${warning.title}</strong><p>${warning.advice}</p>${warning.detail && html`<small>${capitalize(warning.detail)}</small>`}</div>
      ${(administrator || state.session.hosted) && html`<button class="quiet" onClick=${() => post("warnings/dismiss", { warning: warning.id }).catch(showFailure)}>Dismiss</button>`}
    </div>`,
  )}
    ${state.restored_from && html`<${Restored} from=${state.restored_from} />`}
    ${state.new_devices?.map((device) => html`<${DeviceNotice} key=${device.id} device=${device} />`)}
    ${state.announcements && html`<${Announcements} state=${state} />`}
    ${state.session && html`<${PushBanner} session=${state.session} />`}
    ${state.session?.hosted && html`<${BrowserOffer} />`}
  </div>
  <${ConnectionBanner} state=${state} />`;

function describePrivacy({ hosts, me }) {
  if (hosts[me.handle]) return `Your rooms are readable by ${hostNames(...hosts[me.handle])}`;
  if (Object.keys(hosts).length) return "Rooms are end-to-end encrypted, unless they say otherwise";
  return "Everything in a room is end-to-end encrypted";
}

const NoRoom = ({ state }) => html`
  <${Header} title="Welcome" subtitle=${describePrivacy(state)} />
  <${Empty} icon="messages-square" title="Start a conversation">
    <p>Create a room, or ask a room’s owner to add you. ${Object.keys(state.hosts).length ? "A member’s web host can read it too." : "Only its members can read it. The server cannot."}</p>
    <button onClick=${createRoom}>Create a room</button>
  <//>`;

/** A notification can lead to an invitation or a device, which a paired browser cannot answer for. */
const NotHere = ({ state }) => html`
  <${Header} title="unibus" subtitle=${describePrivacy(state)} />
  <${Empty} icon="laptop" title="Use your computer for this">
    <p>Here you can chat. To create or join a room, or to check your devices, run <code>unibus ui</code> there.</p>
    <a role="button" href="#/menu">Show your rooms</a>
  <//>`;

function Workspace({ state, online }) {
  const { rooms } = state;
  const [path, setPath] = useState(location.hash.slice(2));
  const [route, position, id] = path.split("/");
  const index = rooms.findIndex((room) => room.id === route);
  const invitation = !rooms[index]?.role && state.invitations.find((item) => item.id === route);
  const fixedPages = {
    attention: NeedsAttention,
    status: Status,
    journal: Journal,
    start: state.session?.admin ? Start : undefined,
    "phone-check": paired ? PhoneCheck : undefined,
  };
  const page = Object.hasOwn(fixedPages, route) ? fixedPages[route] : listPages()[route]?.view;
  const Elsewhere = state.session?.hosted ? NoRoomYet : administrator ? NoRoom : NotHere;
  const Fallback = !route && (state.waiting || findDefaultRoom(state)) ? FirstView : Elsewhere;
  const View = invitation ? Invitation : index >= 0 ? RoomScreen : (page ?? Fallback);
  const main = useRef();
  useWindowEvent("hashchange", () => setPath(location.hash.slice(2)));
  useWindowEvent("keydown", (event) => {
    const step = event.altKey && { ArrowUp: -1, ArrowDown: 1 }[event.key];
    if (document.querySelector("dialog")) return;
    const listed = listRooms(rooms, route);
    const next = listed.indexOf(rooms[index]) + step;
    if (step && listed.length) location.hash = `/${listed.at(next % listed.length).id}`;
    else if (event.key === "k" && (event.ctrlKey || event.metaKey)) openSwitcher(rooms);
    else return;
    event.preventDefault();
  });
  useLayoutEffect(() => {
    dismissLink(state.me.handle);
  }, [route]);
  useEffect(() => setOnline(online), [online]);
  useOpeningOnReturn(state.waiting);
  useClosingRead(rooms);
  return html`
    <div class="workspace ${route === "menu" ? "menu-open" : ""}">
      <button class="sr-only" onClick=${() => main.current.focus()}>Skip to content</button>
      <${Sidebar} state=${state} route=${route} online=${online} />
      <main tabindex="-1" ref=${main}>
        <${RevokedDevicesProvider} state=${state}>
          <${MenuBadges.Provider} value=${html`<${MenuMarks} state=${state} route=${route} />`}>
            <${Snoozes.Provider} value=${rooms.flatMap((room) => room.snoozes)}>
              <${View} key=${route} state=${state} room=${rooms[index]} invitation=${invitation}
                target=${id && { id, position }} subpath=${position} />
            <//>
          <//>
        <//>
      </main>
    </div>`;
}

function App() {
  const state = useServerState();
  useNotifications(state);
  useLayoutEffect(() => {
    const { dataset } = document.documentElement;
    if (["light", "dark"].includes(state.theme)) dataset.theme = state.theme;
    else delete dataset.theme;
  }, [state.theme]);
  const hasOutbox = Boolean(state.outbox) && !state.stopped;
  useEffect(() => {
    if (hasOutbox) refreshHandedOver().catch(console.warn);
  }, [hasOutbox, state.outbox]);
  useEffect(() => {
    if (hasOutbox) handOverDrafts();
  }, [hasOutbox]);
  const online = !state.error && !state.stopped;
  return html`
    <${Banners} state=${state} />
    <${Online.Provider} value=${online}>
      <${Stopped.Provider} value=${Boolean(state.stopped) && !paired}>
        <${state.phase === "ready" ? Workspace : Welcome} state=${state} online=${online} />
      <//>
    <//>`;
}

render(html`<${App} />`, document.getElementById("app"));
