// The user's browsers: listing them, pairing another and signing one out. See phones/pairing.py.
import { useEffect } from "preact/hooks";
import { administrator, paired, post, useResource } from "../common/api.js";
import { Badge, confirmDanger, ErrorText, Field, Groups, html, Icon, openDialog } from "../common/components.js";
import { capitalize, formatDateTime } from "../common/format.js";
import { addBrowser } from "../phone/hosted.js";
import { reviewBrowser } from "./activity.js";
import { ADMIN_COMMAND, COMMAND_PLACE, unpairCommand } from "./commands.js";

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

function showCode(name, { origin, code, qr_code }) {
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

export const addPhone = () =>
  openDialog({
    title: "Add a phone",
    submit: "Show the code",
    body: html`
    <p>It can read all your history, and write, command bots and approve as you. It cannot manage rooms, people or devices.</p>
    <${Field} label="Name" name="name" placeholder="iphone" maxlength="64" required hint="Only you see it." />`,
    action: async ({ name }) => showCode(name.trim(), await post("phones/pair", { name })),
  });

async function cutOff(name, isCurrent) {
  if (isCurrent) return signOutCurrent(name);
  const { id, silenced } = await post("phones/unpair", { name });
  reviewBrowser({ id, name }, silenced);
}

async function signOutCurrent(name) {
  await post("phones/unpair", { name });
  location.replace("/");
}

function describeReturn({ admin, hosted }) {
  if (admin)
    return html`To make it an administrator’s again, run this ${COMMAND_PLACE}:<code class="shell">${ADMIN_COMMAND}</code>`;
  if (hosted)
    return `To return, you need a code from another of your browsers, or a link from whoever runs ${location.hostname}.`;
  return "To return, you need a new pairing code.";
}

const explainSignOut = ({ name }) =>
  openDialog({
    title: `Sign out ${name}`,
    body: html`
    <p>This browser cannot sign out an administrator’s. Use another administrator’s browser, or run this ${COMMAND_PLACE}:</p>
    <code class="shell">${unpairCommand(name)}</code>
    <p>To revoke what ${name} has created, you need an administrator’s browser. This command pairs one:</p>
    <code class="shell">${ADMIN_COMMAND}</code>`,
  });

function signOut(browser, session) {
  if (browser.admin && !administrator) return explainSignOut(browser);
  const isCurrent = browser.name === session?.name;
  const effect = browser.admin
    ? "It is cut off at once, and its unused invites, links and codes are cancelled."
    : "It is cut off at once.";
  const advice = isCurrent
    ? describeReturn(session)
    : "It holds no key, so none has to change. Next, you can review what it did.";
  const title = isCurrent ? "Sign out this browser?" : `Sign out ${browser.name}?`;
  confirmDanger(title, html`${effect} ${advice}`, "Sign out", () => cutOff(browser.name, isCurrent));
}

function Status({ used_at, notifications, problem }) {
  if (!used_at) return html`<${Badge} tone="info">Not paired yet<//>`;
  if (problem) return html`<${Badge} tone="bad">Notifications fail<//>`;
  return notifications ? html`<${Badge} tone="good">Notifications on<//>` : html`<${Badge}>Notifications off<//>`;
}

const BrowserRow = ({ browser, session }) => html`
  <li class="row">
    <${Icon} icon=${browser.admin ? "shield-check" : "smartphone"} />
    <div class="grow">
      <strong>${browser.name}</strong> ${browser.name === session?.name && html`<${Badge} tone="info">This one<//>`}
      ${" "}${browser.admin && html`<${Badge} tone="warn">Administrator<//>`} <${Status} ...${browser} />
      ${browser.used_at && html`<small>Last used ${formatDateTime(browser.used_at)}</small>`}
      ${browser.paired_at && html`<small>Added ${formatDateTime(browser.paired_at)}${browser.added_by && ` by ${browser.added_by}`}</small>`}
      ${browser.problem && html`<small>${capitalize(browser.problem)}</small>`}
    </div>
    <button type="button" class="quiet" aria-label="Sign out ${browser.name}" onClick=${() => signOut(browser, session)}>Sign out</button>
  </li>`;

const Unreviewed = (former) => html`
  <p class="row notice warn">
    <span class="grow">${former.name} is signed out, but what it has let in still works.</span>
    <button type="button" class="quiet" onClick=${() => reviewBrowser(former)}>Review</button>
  </p>`;

/** `session` is that of a paired browser. */
function BrowserList({ resource: { data, error }, session }) {
  const { origin, browsers = [], to_review = [] } = data ?? {};
  const canAddPhone = administrator && origin?.startsWith("https:");
  return html`
    <${ErrorText} error=${!error?.temporary && error} />
    ${to_review.map(Unreviewed)}
    ${
      browsers.length > 0 &&
      html`
      <ul class="devices" aria-label="Browsers">
        ${browsers.map((browser) => html`<${BrowserRow} key=${browser.name} browser=${browser} session=${session} />`)}
      </ul>`
    }
    ${canAddPhone && html`<button type="button" class="quiet" onClick=${addPhone}><${Icon} icon="plus" />Add a phone</button>`}
    ${session?.hosted && html`<button type="button" class="quiet" onClick=${addBrowser}><${Icon} icon="plus" />Add a browser</button>`}`;
}

/** A part of Settings, and of the security journal's page. */
export function Browsers({ session }) {
  const resource = useResource("phones", null, REFRESH_MS);
  if (!paired && !resource.data?.browsers.length) return null;
  return html`<div class="phones"><h3>Your browsers</h3><${BrowserList} resource=${resource} session=${session} /></div>`;
}

export function Phones() {
  const resource = useResource("phones", null, REFRESH_MS);
  const origin = resource.data?.origin;
  return html`
    <section class="card recovery phones">
      <h2>Phones</h2>
      ${origin && html`<p>A paired phone chats through this device, at <code class="address">${origin}</code>.</p>`}
      ${resource.data && !origin && html`<p>To chat from a phone, run <code>unibus ui --public-url https://NAME</code> on a machine that is always on.</p>`}
      <${BrowserList} resource=${resource} />
    </section>`;
}
