// The console's headlines say the worst that their details know, and do not count the console itself.
import { act, explain, openView, refreshed, shows } from './consolelib.mjs';

/** @typedef {import('playwright-core').Page} Page */
/** @typedef {import('./lib.mjs').It} It */

/** @param {It} it */
export async function run(it) {
  const page = await it.page(await it.browser(), it.args.admin);
  await { refusedDevice, neverWritten, silentNode, ownConnection, deletedTopic }[it.args.part](it, page);
}

/**
 * connectDevice lists all orders with a token, and returns when the node has served or refused that.
 * @type {(it: It, token: string) => Promise<void>}
 */
function connectDevice(it, token) {
  const socket = new WebSocket(it.args.devices);
  it.closers.push(() => socket.close());
  const subscribe = () => socket.send(JSON.stringify({ op: 'sub', id: 1, subject: '/orders/*', state: true }));
  return new Promise((resolve, reject) => {
    socket.onclose = (event) => reject(new Error(`the device's connection was closed with ${event.code}`));
    socket.onmessage = (event) => {
      const m = JSON.parse(event.data);
      if (m.op === 'welcome') socket.send(JSON.stringify({ op: 'auth', token }));
      else if (m.op === 'authed') subscribe();
      else if (m.op === 'error' && m.retry_ms) setTimeout(subscribe, m.retry_ms);
      else if (m.op === 'live' || m.op === 'error') resolve();
    };
  });
}

/** @type {(it: It, page: Page) => Promise<void>} */
async function refusedDevice(it, page) {
  await connectDevice(it, it.args.allowed);
  await explain(it, page, '/orders/1', /^Nothing holds the record back from anna,/, true);
  await connectDevice(it, it.args.forbidden);
  await explain(it, page, '/orders/1', /^The subscription of anna \(session \w+\) to \/orders\/\* was refused with forbidden\./);
  await it.shots(page, 'console-explain-refused');
}

/** @type {(it: It, page: Page) => Promise<void>} */
function neverWritten(it, page) {
  return explain(it, page, '/my-orders/anna/99', /the decoded key "99"\. It was never written, or it was removed\.$/);
}

/** @type {(it: It, page: Page) => Promise<void>} */
async function silentNode(it, page) {
  await connectDevice(it, it.args.allowed);
  await act(it, 'freeze');
  await explain(it, page, '/orders/1', /^This answer is incomplete: n3 did not tell its sessions\. .* on the nodes that answered\.$/);
  await it.shots(page, 'console-explain-silent');
}

/** @type {(it: It, page: Page) => Promise<void>} */
async function ownConnection(it, page) {
  const refused = { '#status': /^\[down\] Clients are refused/, '#apps-figure': '0 connections', '#apps-more': '0 subscriptions' };
  await act(it, 'refuse');
  await shows(it, page, refused);
  await openView(page, 'Topics');
  await page.locator('#token').fill(it.args.token);
  await page.getByRole('button', { name: '/orders/*', exact: true }).click();
  await shows(it, page, { '#log .msg .subject': '/orders/1' });
  await openView(page, 'Overview');
  await act(it, 'refuse'); // On a slow machine, the node could forget the first refusals.
  for (let i = 0; i < 2; i++) await refreshed(page, '/status'); // The node keeps a status for a second.
  await shows(it, page, refused);
  const { counters } = await (await fetch(new URL('/status', it.args.admin))).json();
  it.check(counters.delivered === 0, `${counters.delivered} records count as delivered to apps`);
  await it.shots(page, 'console-no-app');
}

/** @type {(it: It, page: Page) => Promise<void>} */
async function deletedTopic(it, page) {
  await shows(it, page, { '#status': /^\[ok\] Data flows/ });
  await act(it, 'delete');
  await shows(it, page, { '#problems h3': /Kafka does not list topic orders/ });
  const seen = await page.evaluateHandle(() => {
    const all = new Set();
    const titles = () => [...document.querySelectorAll('#problems h3')].map((h) => h.textContent);
    new MutationObserver(() => {
      if (titles().filter((title) => /topic orders/i.test(title)).length === 1) return;
      const { level } = document.getElementById('status').dataset;
      if (level !== 'unknown') all.add(`[${level}] ${titles()}`); // A busy node may not answer in time.
    }).observe(document.body, { subtree: true, childList: true, characterData: true });
    return all;
  });
  await shows(it, page, { '#problems h3': 'Topic orders is missing' });
  const wrong = await seen.evaluate((all) => [...all]);
  it.check(wrong.length === 0, `meanwhile the overview has shown ${wrong.join(' and ')}`);
}
