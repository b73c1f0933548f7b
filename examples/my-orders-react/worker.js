// Keeps the app's files, so that it starts without a network. Its data are in the client's store.
const FILES = ['/', '/app.js'];
const CACHE = 'app';
const WAIT_MS = 3000;

self.addEventListener('install', (event) => event.waitUntil(caches.open(CACHE).then((cache) => cache.addAll(FILES))));
self.addEventListener('activate', (event) => event.waitUntil(self.clients.claim()));
self.addEventListener('fetch', (event) => {
  const { origin, pathname } = new URL(event.request.url);
  if (origin !== location.origin || !FILES.includes(pathname)) return;
  const fresh = download(event.request, pathname);
  event.waitUntil(fresh.catch(() => {})); // An answer that is too late for this start renews the copy for the next.
  event.respondWith(freshOrCopy(fresh, pathname));
});

async function download(request, pathname) {
  const response = await fetch(request, { signal: AbortSignal.timeout(60_000) });
  if (!response.ok) return response;
  await response.clone().blob(); // A network can also stall or fail after the headers.
  // A full disk must not keep the file from the page.
  await caches.open(CACHE).then((cache) => cache.put(pathname, response.clone())).catch(() => {});
  return response;
}

// A weak signal lets a request hang, and a proxy answers 502 for a server that is down. Neither makes fetch reject.
async function freshOrCopy(fresh, pathname) {
  const timeout = new Promise((resolve) => setTimeout(resolve, WAIT_MS));
  const response = await Promise.race([fresh, timeout]).catch(() => {});
  if (response && response.status < 500) return response;
  return (await caches.match(pathname)) ?? fresh;
}
