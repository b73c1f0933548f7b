// Keeps the app's files, so that it starts without a network. Its data are in the client's store.
const FILES = ['/', '/app.js'];
const CACHE = 'app';
const WAIT_MS = 3000;

self.addEventListener('install', (event) => event.waitUntil(renewCopy()));
self.addEventListener('activate', (event) => event.waitUntil(self.clients.claim()));
self.addEventListener('fetch', (event) => {
  const { origin, pathname } = new URL(event.request.url);
  if (origin !== location.origin || !FILES.includes(pathname)) return;
  const copy = async () => (await caches.match(pathname)) ?? fetch(event.request);
  if (pathname !== '/') return event.respondWith(copy()); // The page has renewed the copy, so both are of one release.
  const renewal = renewOrGetRefusal(event.request).catch(() => {});
  event.waitUntil(renewal); // Files that are too late for this start serve the next.
  // A weak signal lets a request hang, which does not make fetch reject.
  const timeout = new Promise((resolve) => setTimeout(resolve, WAIT_MS));
  event.respondWith(Promise.race([renewal, timeout]).then((refusal) => refusal ?? copy()));
});

// addAll stores all files or none. A redirect fails it, because that would store a login page as a script.
async function renewCopy() {
  const options = { cache: 'no-cache', redirect: 'error', signal: AbortSignal.timeout(60_000) };
  await (await caches.open(CACHE)).addAll(FILES.map((file) => new Request(file, options)));
}

// The user must see a redirect to a login, or a refusal. For a server's error, such as 502, the copy is better.
async function renewOrGetRefusal(request) {
  try {
    await renewCopy();
  } catch (error) {
    if (error.name === 'QuotaExceededError') await caches.delete(CACHE); // A full disk must not pin an old release.
    const response = await fetch(request);
    if (!response.ok && response.status < 500) return response;
  }
}
