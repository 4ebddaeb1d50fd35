// The paired browsers on the Devices screen, and pairing another. See phones/pairing.py.
import { useEffect } from "preact/hooks";
import { post, useResource } from "../api.js";
import { Badge, confirmDanger, ErrorText, Field, Groups, html, Icon, openDialog } from "../components.js";
import { capitalize, formatDateTime } from "../format.js";

const REFRESH_MS = 1000;

function Waiting({ name, onPaired }) {
  const { data } = useResource("phones", null, REFRESH_MS);
  const browser = data?.browsers.find((item) => item.name === name);
  useEffect(() => {
    if (browser?.used_at) onPaired();
  }, [browser]);
  if (data && !browser) return html`<${ErrorText} error=${{ message: "the code has expired" }} />`;
  return html`<p class="waiting" role="status" aria-busy="true">Waiting for the phone…</p>`;
}

function showCode(name, origin, { code, qr_code }) {
  const finish = openDialog({
    title: `Pair ${name}`,
    body: html`
    <div class="pair">
      <p>Scan this, or open <code class="address">${origin}</code> and type the code. It works once, for ten minutes.</p>
      <img class="qr-code" alt="The pairing link as a QR code" src=${qr_code} />
      <${Groups} groups=${code.split("-")} />
      <${Waiting} name=${name} onPaired=${() => finish()} />
    </div>`,
  });
}

const addPhone = (origin) =>
  openDialog({
    title: "Add a phone",
    submit: "Show the code",
    body: html`
    <p>It can read all your history, and write, command bots and approve as you. It cannot manage rooms, people or devices.</p>
    <${Field} label="Name" name="name" placeholder="iphone" maxlength="64" required hint="Only you see it." />`,
    action: async ({ name }) => showCode(name.trim(), origin, await post("phones/pair", { name })),
  });

async function cutOff(name) {
  const { silenced } = await post("phones/unpair", { name });
  if (!silenced) return;
  openDialog({
    title: "Check your notifications",
    body: html`
    <p class="notice warn">${silenced}</p>
    <p>Whoever had ${name} could have chosen this. To change it, use the button at the top of each room.</p>`,
  });
}

const unpair = (name) =>
  confirmDanger(`Unpair ${name}?`, "It is cut off at once. It holds no key, so none has to change.", "Unpair", () =>
    cutOff(name),
  );

function Status({ used_at, notifications, problem }) {
  if (!used_at) return html`<${Badge} tone="info">Not paired yet<//>`;
  if (problem) return html`<${Badge} tone="bad">Notifications fail<//>`;
  return notifications ? html`<${Badge} tone="good">Notifications on<//>` : html`<${Badge}>Notifications off<//>`;
}

const BrowserRow = ({ browser }) => html`
  <li class="row">
    <${Icon} icon="smartphone" />
    <div class="grow">
      <strong>${browser.name}</strong> <${Status} ...${browser} />
      ${browser.used_at && html`<small>Last used ${formatDateTime(browser.used_at)}</small>`}
      ${browser.problem && html`<small>${capitalize(browser.problem)}</small>`}
    </div>
    <button class="quiet" aria-label="Unpair ${browser.name}" onClick=${() => unpair(browser.name)}>Unpair</button>
  </li>`;

export function Phones() {
  const { data: { origin, browsers = [] } = {}, error } = useResource("phones", null, REFRESH_MS);
  return html`
    <section class="card recovery phones">
      <h2>Phones</h2>
      ${
        origin
          ? html`<p>A paired phone chats through this device, at <code class="address">${origin}</code>.</p>`
          : html`<p>To chat from a phone, run <code>unibus ui --public-url https://NAME</code> on a machine that is always on.</p>`
      }
      <${ErrorText} error=${!error?.temporary && error} />
      ${
        browsers.length > 0 &&
        html`
        <ul class="devices" aria-label="Phones">
          ${browsers.map((browser) => html`<${BrowserRow} key=${browser.name} browser=${browser} />`)}
        </ul>`
      }
      ${origin && html`<button class="quiet" onClick=${() => addPhone(origin)}><${Icon} icon="plus" />Add a phone</button>`}
    </section>`;
}
