// Keeps the app's files, so that it starts without a network. Its data are in the client's store.
const FILES = ['/', '/main.js', '/style.css'];

self.addEventListener('install', (event) => event.waitUntil(caches.open('helpdesk').then((cache) => cache.addAll(FILES))));
self.addEventListener('activate', (event) => event.waitUntil(self.clients.claim()));
self.addEventListener('fetch', (event) => {
  const { origin, pathname } = new URL(event.request.url);
  if (origin === location.origin && FILES.includes(pathname)) {
    event.respondWith(fetch(event.request).catch(() => caches.match(pathname)));
  }
});

// The browser starts this worker for a push, also while no tab is open.
self.addEventListener('push', (event) => event.waitUntil(notify(event.data.json())));
self.addEventListener('notificationclick', (event) => {
  event.notification.close();
  event.waitUntil(self.clients.openWindow(event.notification.data));
});

async function notify({ title, body, url }) {
  // The user has logged out, but the page could not end the subscription. See unregister in notifications.tsx.
  if (await caches.has('helpdesk-muted')) return (await self.registration.pushManager.getSubscription())?.unsubscribe();
  // A ticket's notification replaces its previous one, except on an iPhone, which ignores the tag.
  return self.registration.showNotification(title, { body, tag: url, renotify: true, data: url });
}
