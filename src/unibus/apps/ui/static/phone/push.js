// Subscribes a paired browser to Web Push.
import { useEffect, useState } from "preact/hooks";
import { paired, post } from "../api.js";
import { ErrorText, html, Icon } from "../components.js";
import { capitalize, comparePositions } from "../format.js";

const supported = paired && "PushManager" in window && "serviceWorker" in navigator && "Notification" in window;
const registered = supported && navigator.serviceWorker.register("/static/phone/worker.js", { scope: "/" });

async function registration() {
  await registered;
  return navigator.serviceWorker.ready;
}

/** Make sure that the server has a working subscription. One that it does not know has expired, or has another key. */
async function subscribe(session) {
  const { pushManager } = await registration();
  const current = await pushManager.getSubscription();
  if (current && current.endpoint === session.endpoint) return;
  await current?.unsubscribe();
  const subscription = await pushManager.subscribe({ userVisibleOnly: true, applicationServerKey: session.push_key });
  await post("subscribe", subscription);
  session.endpoint = subscription.endpoint;
}

/** Close the notifications for which `matches` is true. */
async function closePushed(matches) {
  const shown = supported ? await (await registration()).getNotifications() : [];
  for (const notification of shown.filter(matches)) notification.close();
}

/** Close the notifications of messages that have been read, here or in another browser. */
export function useClosingRead(rooms) {
  function isRead({ data }) {
    const [, id, position] = data?.split("#")[1]?.split("/") ?? [];
    return position && rooms.some((room) => room.id === id && comparePositions(room.read, position) >= 0);
  }
  useEffect(() => {
    closePushed(isRead).catch(console.warn);
  }, [rooms.map((room) => room.read).join()]);
}

export async function endPush() {
  await closePushed(() => true);
  if (supported) await (await (await registration()).pushManager.getSubscription())?.unsubscribe();
}

/** Safari asks only while it handles a tap, so nothing may be awaited before this. */
const ask = () => Notification.requestPermission().finally(() => dispatchEvent(new Event("permission")));

function usePermission() {
  const [permission, setPermission] = useState(window.Notification?.permission);
  useEffect(() => {
    const update = () => setPermission(Notification.permission);
    addEventListener("permission", update);
    return () => removeEventListener("permission", update);
  }, []);
  return supported && permission;
}

/** Asks once to turn on notifications. From then on it keeps the subscription alive, and says if it cannot. */
export function PushBanner({ session }) {
  const permission = usePermission();
  const [declined, setDeclined] = useState(localStorage.getItem("push") === "declined");
  const [error, setError] = useState();
  const renew = () => navigator.locks.request("subscribe", () => subscribe(session)).then(setError, setError);
  useEffect(() => {
    if (permission === "granted") renew();
  }, [permission, session]);
  function decline() {
    localStorage.setItem("push", "declined");
    setDeclined(true);
  }
  if (error)
    return html`
      <div class="banner warn" role="alert">
        <${Icon} icon="bell-off" />
        <div class="grow"><strong>Notifications cannot arrive</strong><p>${capitalize(error.message)}</p></div>
        <button class="quiet" onClick=${renew}>Retry</button>
      </div>`;
  if (permission !== "default" || declined) return null;
  return html`
    <div class="banner info offer" role="status">
      <${Icon} icon="bell" /><div class="grow">Get alerts while this page is closed.</div>
      <button class="quiet" onClick=${decline}>Not now</button>
      <button onClick=${ask}>Turn on notifications</button>
    </div>`;
}

export function PushSetting() {
  const permission = usePermission();
  if (permission === "granted") return html`<p>Notifications are allowed on this device.</p>`;
  if (permission === "default")
    return html`<p><button type="button" class="quiet" onClick=${ask}><${Icon} icon="bell" />Turn on notifications</button></p>`;
  const message = permission
    ? "notifications are blocked in this site’s settings"
    : "this browser has no Web Push. On an iPhone, add the page to the Home Screen";
  return html`<${ErrorText} error=${{ message }} />`;
}

if (supported) {
  // The worker asks an open page to show a message, because loading it again would lose the files in its outbox.
  navigator.serviceWorker.onmessage = ({ data }) => {
    location.hash = data;
  };
}
