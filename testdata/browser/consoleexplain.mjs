// Anna's app lacks a record, and Explain says why.
import { once } from 'node:events';
import { explain, openView, shows } from './consolelib.mjs';

/** @typedef {import('playwright-core').Page} Page */
/** @typedef {import('./lib.mjs').It} It */

/** @param {It} it */
export async function run(it) {
  const page = await it.page(await it.browser(), it.args.admin);
  await { refusals, withoutAKey, spaces }[it.args.part](it, page);
}

/**
 * withApp sends subs as Anna, each after the answer to the one before, and calls check while the session lasts.
 * @type {(it: It, subs: object[], check: () => Promise<void>) => Promise<void>}
 */
async function withApp(it, subs, check) {
  const socket = new WebSocket(it.args.devices);
  const ask = (op) => new Promise((resolve, reject) => {
    socket.onclose = (event) => reject(new Error(`the app's connection was closed with ${event.code}`));
    socket.onmessage = (event) => {
      const m = JSON.parse(event.data);
      if (m.op === 'error' && m.retry_ms) setTimeout(() => socket.send(JSON.stringify(op)), m.retry_ms);
      else if (['authed', 'live', 'error'].includes(m.op)) resolve();
    };
    socket.send(JSON.stringify(op));
  });
  try {
    await once(socket, 'open');
    await ask({ op: 'auth', token: it.args.token });
    for (const sub of subs) await ask({ op: 'sub', id: 1, ...sub });
    await check();
  } finally {
    socket.close();
  }
}

/** @type {(it: It, page: Page) => Promise<void>} */
async function refusals(it, page) {
  const badFilter = { subject: '/chat/*', state: true, filter: 'total>>' };
  for (const [subs, verdict] of [
    [[badFilter], /^The subscription of anna to \/chat\/\* was refused with bad_request\. The node answered: filter: /],
    [[{ subject: '/chat/#%' }], /^The subscription of anna to \/chat\/#% was refused with bad_subject\. The node answered/],
    [[{ subject: '/chat/*', limit: 5 }, { subject: '/prices/*' }], /to \/chat\/\* was refused with bad_request.* need state/],
  ]) {
    await withApp(it, subs, () => explain(it, page, '/chat/general', verdict));
  }
  await it.shot(page, 'console-explain-bad-request');
  const corrected = [badFilter, { subject: '/chat/*', state: true }];
  await withApp(it, corrected, () => explain(it, page, '/chat/general', /^Nothing holds the record back from anna,/, true));
}

/** @type {(it: It, page: Page) => Promise<void>} */
function withoutAKey(it, page) {
  const list = { subject: '/chat/*', state: true };
  return withApp(it, [list], () => explain(it, page, '/chat', /^The record has no key, so no list has it/));
}

/** @type {(it: It, page: Page) => Promise<void>} */
async function spaces(it, page) {
  await openView(page, 'Topics');
  const sample = await page.locator('.samples button', { hasText: 'space' }).textContent();
  await explain(it, page, sample, /^The record is there/);
  await shows(it, page, { '#facts': /"total":2/ });
  await page.locator('#ask-user').fill('anna ');
  await page.getByRole('button', { name: 'Explain' }).click();
  await shows(it, page, { '#verdict': /^The record is there, but "anna " has no session/ });
}
