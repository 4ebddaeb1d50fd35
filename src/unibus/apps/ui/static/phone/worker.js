// Shows push messages, in browsers that do not show declarative ones by themselves. It handles no requests and stores
// nothing.
const page = self.registration.scope;

function notify({ title, navigate, ...options }) {
  const renotify = !options.silent; // otherwise an alert that replaces another arrives unnoticed
  return self.registration.showNotification(title, { ...options, renotify, icon: "/static/icon.png", data: navigate });
}

/** Only this page is ever opened. */
async function open(link) {
  const { hash } = new URL(link ?? page);
  const [client] = await self.clients.matchAll({ type: "window", includeUncontrolled: true });
  if (!client) return self.clients.openWindow(page + hash);
  client.postMessage(hash);
  return client.focus();
}

async function renew({ oldSubscription, newSubscription }) {
  const subscription = newSubscription ?? (await self.registration.pushManager.subscribe(oldSubscription.options));
  const headers = { "X-Requested-With": "unibus" };
  const response = await fetch("/api/subscribe", { method: "POST", headers, body: JSON.stringify(subscription) });
  if (!response.ok) throw new Error(response.statusText);
}

self.addEventListener("install", () => self.skipWaiting());

// Browsers end a subscription whose pushes show nothing.
self.addEventListener("push", (event) => {
  const show = async () => notify(event.data.json().notification);
  const unreadable = { title: "unibus", body: "Tap to see what is new.", tag: "unreadable", navigate: page };
  event.waitUntil(show().catch(() => notify(unreadable)));
});

self.addEventListener("notificationclick", (event) => {
  event.notification.close();
  event.waitUntil(open(event.notification.data));
});

self.addEventListener("pushsubscriptionchange", (event) => {
  const stopped = { title: "Notifications have stopped", body: "Tap to turn them on again.", tag: "subscribed" };
  event.waitUntil(renew(event).catch(() => notify({ ...stopped, navigate: page, requireInteraction: true })));
});
