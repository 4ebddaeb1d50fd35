// Subscribes this browser to Web Push and gives the subscription to the gateway.

const element = (id) => document.getElementById(id);

function show(view) {
  for (const id of ["install", "pair", "paired"]) element(id).hidden = id !== view;
}

async function call(path, body) {
  const options = body && { method: "POST", body: JSON.stringify(body) };
  const response = await fetch(`v1/push/${path}`, options).catch(() => null);
  const result = await response?.json().catch(() => null);
  if (!response?.ok || !result) throw new Error(result?.error ?? "cannot reach the gateway: check the connection");
  return result;
}

async function pushManager() {
  return (await navigator.serviceWorker.ready).pushManager;
}

function showDevices({ devices }) {
  const items = devices.map(({ name, rooms, min_priority: priority }) => {
    const item = document.createElement("li");
    item.textContent = `${name}: ${rooms.join(", ")}${priority > 1 ? ` (priority ${priority} and above)` : ""}`;
    return item;
  });
  element("devices").replaceChildren(...items);
  show(items.length ? "paired" : "pair");
}

async function pair() {
  // Safari asks only while it handles the tap, so this comes before any request.
  if ((await Notification.requestPermission()) !== "granted") {
    throw new Error("notifications are blocked: allow them in this site's settings, then try again");
  }
  const [manager, { key }] = await Promise.all([pushManager(), call("key")]);
  const current = await manager.getSubscription();
  // One that the gateway does not know may have expired, or be bound to another key.
  if (current && !(await call("status", current)).devices.length) await current.unsubscribe();
  const subscription = await manager.subscribe({ userVisibleOnly: true, applicationServerKey: key });
  showDevices(await call("pair", { code: element("code").value, subscription }));
  element("code").value = "";
}

async function stop() {
  await (await (await pushManager()).getSubscription())?.unsubscribe();
  show("pair");
}

async function start() {
  const code = location.hash.slice(1);
  history.replaceState(null, "", location.pathname);
  element("code").value = element("install-code").textContent = code;
  if (!window.isSecureContext) throw new Error("notifications need HTTPS: open the gateway's https:// address");
  if (!("PushManager" in window && "serviceWorker" in navigator)) {
    if (navigator.standalone === false) return show("install"); // iOS allows push only on the Home Screen
    throw new Error("this browser does not support Web Push: use another, or leave private browsing");
  }
  await navigator.serviceWorker.register("worker.js");
  const subscription = await (await pushManager()).getSubscription();
  if (subscription && !code) showDevices(await call("status", subscription));
  else show("pair");
}

async function run(action, button) {
  element("error").textContent = "";
  if (button) button.disabled = true;
  try {
    await action();
  } catch (error) {
    element("error").textContent = error.message;
  } finally {
    if (button) button.disabled = false;
  }
}

element("pair").addEventListener("submit", (event) => {
  event.preventDefault();
  run(pair, event.submitter);
});
element("stop").addEventListener("click", (event) => run(stop, event.target));
window.addEventListener("hashchange", () => run(start));
run(start);
