// Keeps the app's files, so that it starts without a network. Its data are in the client's store.
// The copy stands in only while the network or the server fails. Any other answer is shown, also that of another app.
const SCRIPT = '/app.js'; // The worker recognizes the app's page by this script.
const FILES = ['/', SCRIPT];
const CACHE = 'app';
const MARK = 'worker of my-orders'; // The worker recognizes its own script by this text, so give each app another one.
const WAIT_MS = 3000;

/** @type {Set<string>} These clients got their page from the copy, so their other files must be of that release. */
const clientsOfCopy = new Set();

self.addEventListener('install', (event) => event.waitUntil(renewCopy()));
self.addEventListener('activate', (event) => event.waitUntil(self.clients.claim()));
self.addEventListener('fetch', (event) => {
  const { request } = event;
  const { origin, pathname } = new URL(request.url);
  if (origin !== location.origin || request.method !== 'GET') return;
  const copy = async () => (await caches.match(pathname, { cacheName: CACHE })) ?? fetch(request);
  if (request.mode !== 'navigate') {
    if (!FILES.includes(pathname)) return;
    // Other clients may need the copy too, because a worker that the browser has restarted has an empty set.
    event.respondWith(clientsOfCopy.has(event.clientId) ? copy() : fetch(request).catch(copy));
    return;
  }
  const hasUnregistered = unregisterIfReplaced().catch(() => false);
  event.waitUntil(hasUnregistered);
  if (pathname !== '/') return;
  const renewal = renewOrGetOtherPage(request, hasUnregistered).catch(() => {});
  event.waitUntil(renewal); // Files that are too late for this start serve the next.
  // A weak signal lets a request hang, which does not make fetch reject.
  const timeout = new Promise((resolve) => setTimeout(resolve, WAIT_MS));
  event.respondWith(Promise.race([renewal, timeout]).then((otherPage) => {
    if (otherPage) return otherPage;
    clientsOfCopy.add(event.resultingClientId);
    return copy();
  }));
});

/** @type {() => RequestInit} */
const uncached = () => ({ cache: 'no-cache', signal: AbortSignal.timeout(60_000) });

// addAll stores all files or none. A redirect fails it, because that would store a login page as a script.
async function renewCopy() {
  const requests = FILES.map((file) => new Request(file, { ...uncached(), redirect: 'error' }));
  await (await caches.open(CACHE)).addAll(requests);
}

/**
 * Resolves to a page that the user must see in place of the copy: a login, a refusal or another app.
 * @type {(request: Request, hasUnregistered: Promise<boolean>) => Promise<Response | undefined>}
 */
async function renewOrGetOtherPage(request, hasUnregistered) {
  const page = await fetch(request, uncached());
  if (page.status >= 500) return undefined;
  const hasScript = page.ok && (await page.clone().text()).includes(`src="${SCRIPT}"`);
  if (!hasScript || await hasUnregistered) return page;
  try {
    await renewCopy();
  } catch (error) {
    if (error.name === 'QuotaExceededError') await caches.delete(CACHE); // A full disk must not pin an old release.
    else if (await isAFileRefused()) return page;
  }
  return undefined;
}

/**
 * The worker asks again, because addAll hides the status. A 4xx or a redirect means another app or release.
 * A redirect of the script does not count, because it may lead to a login, and the page could then not start.
 * @type {() => Promise<boolean>}
 */
async function isAFileRefused() {
  const answers = await Promise.all(FILES.map((file) => fetch(file, { ...uncached(), redirect: 'manual' })));
  if (answers[FILES.indexOf(SCRIPT)].type === 'opaqueredirect') return false;
  return answers.some(({ ok, status }) => !ok && status < 500);
}

/**
 * Browsers keep a worker whose script is gone. A redirect or a refusal does not count, because it may be a login's.
 * @type {() => Promise<boolean>}
 */
async function unregisterIfReplaced() {
  const script = await fetch(location.href, { ...uncached(), redirect: 'error' });
  const isReplaced = script.ok ? !(await script.text()).includes(MARK) : [404, 410].includes(script.status);
  if (isReplaced) await Promise.all([self.registration.unregister(), caches.delete(CACHE)]);
  return isReplaced;
}
