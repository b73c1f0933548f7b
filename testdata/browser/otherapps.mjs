// Other apps take the address of an example whose service worker is installed. The browser must show each of them.
import { once } from 'node:events';
import { createServer } from 'node:http';
import { until } from './engines.mjs';

/** @typedef {import('node:http').ServerResponse} Response */
/** @typedef {{goto: (url: string) => Promise<unknown>, run: (f: Function, arg?: unknown) => Promise<any>}} Browser */
/** @typedef {{url: string, up: () => Promise<unknown>, down: () => void}} Network */

const SCRIPTS = ['/main.js', '/app.js']; // These are also the names of the examples' scripts.
const PLAIN_PAGE = '<!doctype html><title>another app</title>';
const PAGE_WITH_SCRIPTS = `<!doctype html>${SCRIPTS.map((script) => `<script src="${script}"></script>`).join('')}`;

/** @type {(response: Response, body: string, type?: string) => void} */
const send = (response, body, type = 'text/html') => {
  response.writeHead(200, { 'content-type': type, 'cache-control': 'no-store' }).end(body);
};

/** @type {(response: Response, location: string) => void} */
const redirect = (response, location) => void response.writeHead(302, { location }).end();

/** @type {(response: Response, path: string, home: string) => void} */
function serveWithScripts(response, path, home) {
  if (path === home) send(response, PAGE_WITH_SCRIPTS);
  else if (SCRIPTS.includes(path)) send(response, "document.title = 'another app'", 'text/javascript');
  else if (path === '/') redirect(response, home);
  else response.writeHead(404).end();
}

/** @type {(response: Response, path: string, refuse: () => void) => void} */
function serveOnlyScripts(response, path, refuse) {
  if (path === '/' || SCRIPTS.includes(path)) serveWithScripts(response, path, '/');
  else refuse();
}

/** @typedef {{name: string, keepsWorker?: boolean, answer: (response: Response, path: string) => void}} App */

/** @type {App[]} */
const APPS = [
  {
    name: 'a login to which all other paths redirect',
    keepsWorker: true,
    answer: (response, path) => (path === '/login' ? send(response, PLAIN_PAGE) : redirect(response, '/login')),
  },
  {
    name: 'a page to which all other paths redirect',
    keepsWorker: true,
    answer: (response, path) => (path === '/' ? send(response, PLAIN_PAGE) : redirect(response, '/')),
  },
  {
    name: 'an app that forbids its scripts',
    keepsWorker: true,
    answer(response, path) {
      if (path === '/') send(response, `${PAGE_WITH_SCRIPTS}<title>another app</title>`);
      else response.writeHead(403).end();
    },
  },
  { name: 'an app with its page at every path', answer: (response) => send(response, PLAIN_PAGE) },
  { name: 'an app whose script has the same name', answer: (response, path) => serveWithScripts(response, path, '/') },
  { name: 'an app at another path', answer: (response, path) => serveWithScripts(response, path, '/home') },
];

/** @type {App[]} These apps have the script of an example, but lack its style sheet, which only the helpdesk has. */
export const APPS_WITHOUT_STYLE = [
  {
    name: 'an app that forbids all other files',
    keepsWorker: true,
    answer: (response, path) => serveOnlyScripts(response, path, () => response.writeHead(403).end()),
  },
  {
    name: 'an app that redirects all other files',
    keepsWorker: true,
    answer: (response, path) => serveOnlyScripts(response, path, () => redirect(response, '/')),
  },
];

/**
 * releaseWithoutStyle returns a release whose unchanged worker still lists the style sheet.
 * @type {(worker: string) => App}
 */
export const releaseWithoutStyle = (worker) => ({
  name: 'a release without a style sheet',
  keepsWorker: true,
  answer(response, path) {
    if (path === '/worker.js') send(response, worker, 'text/javascript');
    else serveWithScripts(response, path, '/');
  },
});

/** workersAndCaches runs in a page, and counts what service workers have left at its origin. */
export async function workersAndCaches() {
  return (await navigator.serviceWorker.getRegistrations()).length + (await caches.keys()).length;
}

/**
 * install opens the example, and takes its network away when its worker is active.
 * @type {(browser: Browser, network: Network) => Promise<void>}
 */
export async function install({ goto, run }, network) {
  await network.up();
  await goto(`${network.url}/?install`);
  await until('the worker', () => run(async () => !!(await navigator.serviceWorker.getRegistration())?.active));
  network.down();
}

/**
 * underOtherApps opens each app once at the port of a relay, which must be down.
 * @type {(browser: Browser, network: Network, moreApps?: App[]) => Promise<void>}
 */
export async function underOtherApps(browser, network, moreApps = []) {
  const { goto, run } = browser;
  for (const { name, keepsWorker, answer } of [...moreApps, ...APPS]) {
    await install(browser, network);
    const server = createServer((request, response) => answer(response, request.url.split('?')[0]));
    await once(server.listen(Number(new URL(network.url).port), '127.0.0.1'), 'listening');
    try {
      await goto(`${network.url}/?other`);
      await until(`${name} to be shown`, () => run(() => document.title === 'another app'));
      if (!keepsWorker) await until(`${name} to end the worker`, async () => await run(workersAndCaches) === 0);
    } finally {
      server.close();
      server.closeAllConnections();
    }
    if (!keepsWorker) continue;
    await goto(`${network.url}/?offline`);
    await until(`the copy after ${name}`, () => run(() => !!document.querySelector('#root h1')));
  }
}
