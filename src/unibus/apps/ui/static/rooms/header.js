// The top of a room's screen, in each of its views.
import { Header, html } from "../common/components.js";
import { plural } from "../common/format.js";
import { hasHosts, hostNames, listHosts } from "../common/hosts.js";
import { LevelButton } from "../notifications/settings.js";
import { RoomSnoozes } from "../notifications/snoozes.js";

const VIEWS = ["Chat", "Latest", "Jobs"];

const Subtitle = ({ room, topic }) =>
  html`${plural(room.members, "member")}${!hasHosts(room) && " · End-to-end encrypted"}${topic && html` · Topic: <bdi>${topic}</bdi>`}`;

/** This has a line of its own, because a phone would cut it off in the subtitle. */
const Readers = ({ room }) => html`
  ${room.other_hosts.length > 0 && html`<p class="readers notice warn">Readable by ${hostNames(...listHosts(room))}</p>`}
  ${room.former_hosts.length > 0 && html`<p class="readers notice">Earlier messages are readable by ${hostNames(...room.former_hosts)}</p>`}`;

const ViewSwitch = ({ view, onView }) => html`
  <div class="tabs view-switch">
    ${VIEWS.map((name) => html`<button aria-pressed=${name === view} onClick=${() => onView(name)}>${name}</button>`)}
  </div>`;

/** Focus the button of the current view. A narrow window shows only the other buttons. */
export function focusViewSwitch() {
  const buttons = [.../** @type {NodeListOf<HTMLElement>} */ (document.querySelectorAll(".view-switch button"))];
  const visible = buttons.filter((button) => button.offsetParent);
  (visible.find((button) => button.getAttribute("aria-pressed") === "true") ?? visible[0])?.focus();
}

/** The children are the view's own buttons. Without `onView`, the room has only its chat. */
export const RoomHeader = ({ room, topic, view, onView, children }) => html`
  <${Header} title=${room.label} subtitle=${html`<${Subtitle} room=${room} topic=${topic} />`}>
    ${room.role && html`<${LevelButton} room=${room} />${children}`}
    ${onView && html`<${ViewSwitch} view=${view} onView=${onView} />`}
  <//>
  <${Readers} room=${room} />
  <div class="snoozes"><${RoomSnoozes} room=${room} /></div>`;
