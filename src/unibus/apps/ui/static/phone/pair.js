// The screens of a browser that is not paired. Opening a link, with a code or an invite, uses nothing up.
import { useEffect, useState } from "preact/hooks";
import { enter, hosting, post } from "../common/api.js";
import {
  Empty,
  ErrorText,
  Field,
  Form,
  Groups,
  html,
  Loading,
  openDialog,
  useWindowEvent,
} from "../common/components.js";
import { ADMIN_COMMAND, COMMAND_PLACE } from "../devices/commands.js";
import { FirstRun } from "./first-run.js";
import { offerBrowser } from "./hosted.js";

const linked = (name) => new URLSearchParams(location.hash.slice(1)).get(name) ?? "";
const cleanToken = (token) => token.replace(/[^\w.-]|\.+$/g, "");
const CODE_HINT = hosting
  ? "Get one under Settings in a browser where you already chat, or from the person who invited you."
  : html`From Add a phone, under Settings in an administrator’s browser or Devices on your computer, or from <code>unibus ui pair NAME</code>.`;

const Install = ({ code, onSkip }) => html`
  <h2>Add unibus to your Home Screen</h2>
  <p>An iPhone or iPad gets notifications only there.</p>
  <ol>
    <li>Tap Share, then <strong>Add to Home Screen</strong>.</li>
    <li>Open <strong>unibus</strong> from the Home Screen.</li>
    <li>Type your pairing code there.</li>
  </ol>
  ${code && html`<${Groups} groups=${code.split("-")} />`}
  <p><button class="quiet" onClick=${onSkip}>Use this browser, without notifications</button></p>`;

function Pair({ reason }) {
  const [code, setCode] = useState(() => linked("code"));
  const [install, setInstall] = useState(navigator.standalone === false); // defined only on iOS
  const [account, setAccount] = useState();
  useWindowEvent("hashchange", () => setCode(linked("code")));
  async function pair({ code }, path = "pair") {
    const { handle } = await enter(path, { "X-Pairing-Code": code.replace(/[^0-9a-z]/gi, "") });
    if (handle) setAccount({ code, handle });
    else location.replace("/");
  }
  if (install) return html`<div class="pair"><${Install} code=${code} onSkip=${() => setInstall(false)} /></div>`;
  if (account)
    return html`
      <div class="pair">
        <h2>Are you ${account.handle}?</h2>
        <p>This code opens the account of <strong>${account.handle}</strong>. If that is someone else, cancel: they would see all that you write.</p>
        <${Form} key="account" submit="Yes, continue" action=${() => pair(account, "pair?confirm")} onCancel=${() => setAccount()} />
      </div>`;
  return html`
    <div class="pair">
      ${reason && !code && html`<p class="notice warn" role="status">${reason}</p>`}
      <h2>Pair this browser</h2>
      <p>Whoever can unlock this device can then read all your history, and write and approve as you.</p>
      <${Form} key=${code} submit="Pair" action=${pair}>
        <${Field} label="Pairing code" name="code" class="mono" defaultValue=${code} placeholder="XXXX-XXXX-XXXX"
          autocapitalize="characters" required hint=${CODE_HINT} />
      <//>
      <details>
        <summary>Is this your server?</summary>
        <p>For an administrator’s code, run this ${COMMAND_PLACE}:</p>
        <code class="shell">${ADMIN_COMMAND}</code>
        <p>If you have lost a browser, then sign it out under Settings.</p>
      </details>
    </div>`;
}

const NotSetUp = () => html`
  <${Empty} icon="server" title="This server is not set up yet">
    <p>Open the link that it printed when it started. For a new one, restart it, or repeat the command that installed it as a service.</p>
  <//>`;

const NeedsHttps = () => html`
  <div class="pair">
    <h2>This address needs HTTPS</h2>
    <p>A browser cannot sign in over plain HTTP. If the server has an HTTPS address, open that address. Otherwise, these work on a LAN:</p>
    <ul>
      <li>For phones and computers: publish the server with Tailscale, and set <code>UNIBUS_PUBLIC_URL</code> to its HTTPS address.</li>
      <li>For computers only: set <code>UNIBUS_DOMAIN=nas.local</code>, with the server’s own name.</li>
      <li>For one computer: run <code>ssh -L 8480:localhost:8480 ${location.hostname}</code>, and open <code>http://localhost:8480</code>.</li>
    </ul>
    <p>The guide “Set up HTTPS and proxies” has the steps.</p>
  </div>`;

function Join({ token }) {
  const [{ invite, error }, setResult] = useState({});
  const headers = { "X-Invite": cleanToken(token) };
  useEffect(() => {
    enter("invite", headers).then(
      (invite) => setResult({ invite }),
      (error) => setResult({ error }),
    );
  }, []);
  async function join() {
    await enter("join", headers);
    offerBrowser();
    location.replace("/");
  }
  if (error)
    return html`<${ErrorText} error=${error} /><p>Joined in another browser? <a href="#/">Type a code from there.</a></p>`;
  if (!invite) return html`<${Loading} />`;
  return html`
    <div class="pair">
      <h2>${invite.inviter} invites you</h2>
      <p>You will be <strong>${invite.handle}</strong>. There is nothing to install, and no password.</p>
      <p>The people in your rooms can read your messages, and so can whoever runs <strong>${location.hostname}</strong>.</p>
      <${Form} submit="Join" action=${join} />
    </div>`;
}

/** Remove a link's secret from the address of a signed-in browser. People return through the link that they joined with. */
export async function dismissLink(handle) {
  const token = linked("invite");
  if (/^#(invite|code|setup)=/.test(location.hash)) location.replace("#/");
  if (!token || (await post("invites/is_own", { token: cleanToken(token) }).catch(() => false))) return;
  openDialog({
    title: "This invite was not used",
    body: html`
      <p>This browser is signed in as <strong>${handle}</strong>.</p>
      <p>To join as someone else, open the link in another browser, or on that person’s device.</p>`,
  });
}

/** `refusal` is the server's error, which can say why this browser has no session. */
export function Entrance({ refusal }) {
  const [, setHash] = useState(location.hash);
  useWindowEvent("hashchange", () => setHash(location.hash));
  const secret = linked("setup");
  const token = linked("invite");
  if (!window.isSecureContext) return html`<${NeedsHttps} />`;
  if (secret) return html`<${FirstRun} key=${secret} secret=${secret} />`;
  if (token && hosting) return html`<${Join} key=${token} token=${token} />`;
  if (refusal.error === "not-set-up") return html`<${NotSetUp} />`;
  return html`<${Pair} reason=${refusal.error === "signed-out" && refusal.message} />`;
}
