// Navigation: the rooms, the pages about the bus, and the room switcher.
import { Avatar, Field, html, Icon, IconButton, openDialog } from "./components.js";
import { formatUnread } from "./format.js";
import { Audit, Cluster, Storage } from "./operations.js";
import { Invites, People } from "./people.js";
import { answerInvitation, createRoom } from "./room.js";
import { openSettings } from "./settings.js";

export const PAGES = {
  people: { title: "People", icon: "users", view: People },
  invites: { title: "Invites", icon: "ticket", view: Invites, admin: true },
  audit: { title: "Audit log", icon: "scroll-text", view: Audit, admin: true },
  storage: { title: "Storage", icon: "database", view: Storage, admin: true },
  cluster: { title: "Cluster", icon: "server", view: Cluster },
};
export const openSwitcher = (rooms) =>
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
    ${unread > 0 && html`<span class="count">${formatUnread(unread)}<span class="sr-only"> unread</span></span>`}
  </a>`;

export function Sidebar({ state, route, online }) {
  return html`
    <nav class="sidebar" aria-label="Main">
      <div class="brand"><span class="logo" />unibus</div>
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
