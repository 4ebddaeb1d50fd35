// The screens before a connection: first run, connecting, revoked and locked.
import { useState } from "preact/hooks";
import { post } from "./api.js";
import { Empty, Field, Form, html, Loading } from "./components.js";
import { capitalize } from "./format.js";

const HANDLE_HINT = "Lower-case letters, digits, dots and dashes.";

const Join = () => html`
  <${Form} submit="Join" action=${(values) => post("setup/join", values)}>
    <${Field} label="Invite" name="invite" placeholder="unibus join …" hint="Paste the line that an admin sent you." required />
    <${Field} label="Your handle" name="handle" placeholder="alice" hint=${HANDLE_HINT} />
  <//>`;

const Create = () => html`
  <${Form} submit="Create the bus" action=${(values) => post("setup/create", values)}>
    <${Field} label="Server address" name="url" defaultValue="http://127.0.0.1:8470" required />
    <${Field} label="Bootstrap token" name="token" type="password" required
      hint="It is in the file bootstrap-token in the server’s data directory." />
    <${Field} label="Your handle" name="handle" placeholder="alice" hint=${HANDLE_HINT} required />
  <//>`;

function Setup() {
  const [joining, setJoining] = useState(true);
  return html`
    <div class="tabs">
      <button aria-pressed=${joining} onClick=${() => setJoining(true)}>I have an invite</button>
      <button aria-pressed=${!joining} onClick=${() => setJoining(false)}>Set up a new bus</button>
    </div>
    <${joining ? Join : Create} />`;
}

const Connecting = ({ error }) =>
  error
    ? html`<${Empty} icon="cloud-off" title="Cannot connect to the bus"><p>${capitalize(error)}</p><p aria-busy="true">Retrying…</p><//>`
    : html`<${Loading} />`;

const Locked = () => html`
  <${Empty} icon="lock" title="This page is locked">
    <p>Run <code>unibus ui</code> in a terminal to unlock it.</p>
  <//>`;

const Impostor = () => html`
  <${Empty} icon="shield-alert" title="This page is locked">
    <p>Another program has taken its port, and was given nothing. Do not reload: close this tab and run <code>unibus ui</code>.</p>
  <//>`;

const Revoked = () => html`
  <${Empty} icon="user-x" title="You do not have access">
    <p>This identity was revoked, or was never added to the bus. Ask an admin for an invite, and join with a new profile:</p>
    <code>unibus ui --profile NAME</code>
  <//>`;

const SCREENS = { setup: Setup, connecting: Connecting, locked: Locked, impostor: Impostor, revoked: Revoked };

export const Welcome = ({ state }) => html`
  <main class="welcome">
    <h1 class="brand"><span class="logo" />unibus</h1>
    <p>Encrypted rooms for people, machines and bots.</p>
    <div class="card"><${SCREENS[state.phase]} error=${state.error} /></div>
    <small>Your keys stay on this computer. The server never sees them.</small>
  </main>`;
