// Shows declarative push messages in browsers that do not show them by themselves.

const page = self.registration.scope;

function notify({ title, navigate, ...options }) {
  return self.registration.showNotification(title, { ...options, icon: "icon.png", data: navigate });
}

self.addEventListener("install", () => self.skipWaiting());

self.addEventListener("push", (event) => {
  if (event.data) event.waitUntil(notify(event.data.json().notification));
});

self.addEventListener("notificationclick", (event) => {
  event.notification.close();
  event.waitUntil(self.clients.openWindow(event.notification.data ?? page));
});

self.addEventListener("pushsubscriptionchange", (event) => {
  const body = "The subscription has expired. Pair this device again.";
  event.waitUntil(
    notify({ title: "unibus notifications have stopped", body, navigate: page, requireInteraction: true }),
  );
});
