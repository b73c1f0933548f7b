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
