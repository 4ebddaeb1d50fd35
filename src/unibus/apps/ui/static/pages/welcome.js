// The screens before a connection: first run, linking, recovery, connecting, revoked and locked.
import { useState } from "preact/hooks";
import { listDrafts } from "../chat/drafts.js";
import { isHandedOver, isUnsent, useOutbox } from "../chat/outbox.js";
import { hosting, paired, post, useResource } from "../common/api.js";
import { Empty, Field, Form, Groups, html, Loading, NameField } from "../common/components.js";
import { capitalize, plural } from "../common/format.js";
import { Recover } from "../devices/recovery-code.js";
import { Entrance } from "../phone/pair.js";

const HANDLE_HINT = "The name that others see: letters a to z, digits, dots and dashes.";

const HEALTH_INTERVAL_MS = 2000;

const INVITE_HINT = "Paste the message that an admin sent you.";

const Join = () => html`
  <${Form} submit="Join" action=${(values) => post("setup/join", values)}>
    <${Field} label="Invite" name="invite" placeholder="unibus join …" hint=${INVITE_HINT} required />
    <${NameField} label="Your handle" name="handle" placeholder="alice" hint=${HANDLE_HINT} />
  <//>`;

function Link() {
  const [request, setRequest] = useState(null);
  const describe = async ({ token }) => setRequest({ token, ...(await post("setup/link", { token })) });
  if (!request)
    return html`
      <${Form} submit="Continue" action=${describe}>
        <${Field} label="Link token" name="token" placeholder="unibus device link …" required
          hint="Choose Add a device on a machine that you already use, and paste the line." />
      <//>`;
  const link = () => post("setup/link", { token: request.token, created_by_me: true });
  return html`
    <${Form} key="question" submit="Yes, I created it" action=${link} onCancel=${() => setRequest(null)}>
      <p>This machine would become a device of <strong>${request.handle}</strong> at <code class="address">${request.url}</code>.</p>
      <p class="notice warn">Whoever created the token could read all your messages. If someone sent it to you, cancel and ask for an invite.</p>
      <p><strong>Did you just create this token yourself, on another of your machines?</strong></p>
    <//>`;
}

const Digits = ({ digits }) => html`
  <p>Type these digits on the device that showed you the token. Never read them to anyone else.</p>
  <${Groups} groups=${digits.split(" ")} />`;

const Linking = ({ digits, error }) => html`
  <${Empty} icon="laptop" title=${error ? "This device was not added" : "Add this device"}>
    ${digits && html`<${Digits} digits=${digits} />`}
    ${error && html`<p role="alert">${capitalize(error)}</p>`}
    ${!error && html`<p role="status" aria-busy="true">${digits ? "Waiting for approval…" : "Contacting the bus…"}</p>`}
    <button class="quiet" onClick=${() => post("setup/cancel")}>${error ? "Start again" : "Cancel"}</button>
  <//>`;

const Create = () => html`
  <${Form} submit="Create the bus" action=${(values) => post("setup/create", values)}>
    <${Field} label="Server address" name="url" defaultValue="http://127.0.0.1:8470" required />
    <${Field} label="Bootstrap token" name="token" type="password" required
      hint="It is in the file bootstrap-token in the server’s data directory." />
    <${NameField} label="Your handle" name="handle" placeholder="alice" hint=${HANDLE_HINT} required />
  <//>`;

const TABS = { "I have an invite": Join, "Link a device": Link, "Set up a new bus": Create, Recover };

function Setup({ linking }) {
  const [selected, select] = useState("I have an invite");
  if (linking) return html`<${Linking} ...${linking} />`;
  const toTab = (name) =>
    html`<button aria-pressed=${name === selected} onClick=${() => select(name)}>${name}</button>`;
  return html`
    <div class="tabs">${Object.keys(TABS).map(toTab)}</div>
    <${TABS[selected]} />`;
}

/** For a single node, the error says it all. */
function SilentNodes() {
  const { data: nodes = [] } = useResource("nodes", 0, HEALTH_INTERVAL_MS);
  const silent = nodes.filter((node) => !node.health && !node.alive);
  if (nodes.length < 2) return null;
  return silent.map(({ name }) => html`<p class="notice bad"><strong>${name}</strong> does not answer.</p>`);
}

function Connecting({ error }) {
  const waiting = useOutbox().filter((entry) => isUnsent(entry) && !entry.error).length;
  if (!error) return html`<${Loading} />`;
  return html`
    <${Empty} icon="cloud-off" title=${paired ? "Cannot connect" : "Cannot connect to the bus"}>
      <p>${capitalize(error)}</p>
      ${!paired && html`<${SilentNodes} />`}
      ${waiting > 0 && html`<p>${plural(waiting, "message")} will be sent once the bus is back.</p>`}
      <p aria-busy="true">Retrying…</p>
    <//>`;
}

const Locked = () => html`
  <${Empty} icon="lock" title="This page is locked">
    <p>To unlock it, use the entry in your desktop’s menu, or run <code>unibus ui</code> in a terminal.</p>
  <//>`;

/** A locked tab may hold the only copy of what was written in it. */
function UnsentTexts() {
  const entries = useOutbox().filter((entry) => isUnsent(entry) && !isHandedOver(entry));
  const texts = [...entries, ...listDrafts()].map((item) => item.text).filter(Boolean);
  if (!texts.length) return null;
  return html`
    <h3>Not sent from this tab</h3>
    ${texts.map((text) => html`<p class="notice plain" dir="auto">${text}</p>`)}`;
}

const Impostor = () => html`
  <${Empty} icon="shield-alert" title="This page is locked">
    <p>Another program has taken its port, and was given nothing. Do not reload: close this tab, then use the entry in your
      desktop’s menu, or run <code>unibus ui</code> in a terminal.</p>
  <//>
  <${UnsentTexts} />`;

// A profile keeps its identity and what it has verified, so new keys need a second one.
const StartAgain = () => html`
  <p>To start again with new keys, open the Terminal app, paste this line and press Enter:</p>
  <p><code>unibus ui --profile new-${new Date().toISOString().slice(0, 10)}</code></p>`;

const Revoked = () => html`
  <${Empty} icon="user-x" title="This device was revoked">
    <p>It can no longer read or send. If you have another device, choose Add a device there. If an admin revoked your
      whole user, ask for a new invite.</p>
    <${StartAgain} />
  <//>
  <${Recover} hasAddress />`;

const Unknown = () => html`
  <${Empty} icon="user-x" title="You do not have access">
    <p>The bus does not know this device. If the bus was restored from too old a backup, an admin can restore a newer
      one: then start unibus ui again. Otherwise, ask an admin for an invite.</p>
    <${StartAgain} />
  <//>
  <${Recover} hasAddress />`;

// Only the local page can recover an identity.
const UnknownWhenPaired = () => html`
  <${Empty} icon="user-x" title="You do not have access">
    <p>The bus does not know the computer that serves this page. Open unibus on that computer to see what to do.</p>
  <//>`;

const SCREENS = {
  setup: Setup,
  connecting: Connecting,
  locked: Locked,
  impostor: Impostor,
  revoked: Revoked,
  unknown: paired ? UnknownWhenPaired : Unknown,
  unpaired: Entrance,
};

const PUBLIC_NOTE = hosting
  ? `Whoever runs ${location.hostname} can read what you send and get here, and write as you.`
  : `Your keys stay on ${location.hostname}. This browser gets none.`;

export const Welcome = ({ state }) => html`
  <main class="welcome">
    <h1 class="brand"><span class="logo" />unibus</h1>
    <p>${hosting ? "Rooms" : "Encrypted rooms"} for people, machines and bots.</p>
    <div class="card"><${SCREENS[state.phase]} error=${state.error} linking=${state.linking} refusal=${state.refusal} /></div>
    <small>${paired ? PUBLIC_NOTE : "Your keys stay on this computer. The server never sees them."}</small>
  </main>`;
