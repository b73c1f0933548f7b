// Each window of the demo's page is a device of its own, and shows only what is true of the demo that runs now.
import { shows } from './consolelib.mjs';

/** @typedef {import('playwright-core').Page} Page */

/** @type {(page: Page, text: string) => Promise<void>} */
async function say(page, text) {
  await page.getByLabel('Message').fill(text);
  await page.getByLabel('Message').press('Enter');
}

/** @type {(page: Page, text: string) => import('playwright-core').Locator} */
const arrived = (page, text) => page.locator('#chat [data-position]', { hasText: text });

/** @param {import('./lib.mjs').It} it */
export async function run(it) {
  const context = await it.browser();
  const first = await it.page(context, it.args.page);
  await shows(it, first, { '#where': /^on node/ });
  // A window that another one opens gets a copy of its sessionStorage, as a duplicated tab does.
  const [second] = await Promise.all([first.waitForEvent('popup'), first.evaluate(() => void open(location.href))]);
  await shows(it, second, { '#where': /^on node/ });

  // With one store, the second window would send the first one's message before its own.
  await first.locator('#flight').check();
  await say(first, 'window one');
  await shows(it, first, { '#chat .waiting .meta': 'queued' });
  await say(second, 'window two');
  await arrived(second, 'window two').waitFor();
  it.check(await second.getByText('window one').count() === 0, 'the second window has the message of the first');
  await first.locator('#flight').uncheck();
  await arrived(second, 'window one').waitFor();
  await second.close();

  await tooLong(it, first);
  await restarted(it, first);
  await recordBeforeTheStore(it, await it.page(context));
}

/** @type {(it: import('./lib.mjs').It, page: Page) => Promise<void>} */
async function tooLong(it, page) {
  const field = page.getByLabel('Message');
  await field.focus();
  await page.keyboard.insertText('x'.repeat(600));
  await field.press('Enter');
  const [length, message] = await field.evaluate((input) => [input.value.length, input.validationMessage]);
  it.check(length === 600 && message.includes('500'), `a long text has ${length} characters left, and the message "${message}"`);
  await field.fill('');
}

/**
 * restarted gives the demo another id, as a restart does. The page loads itself again, and resumes nothing.
 * @type {(it: import('./lib.mjs').It, page: Page) => Promise<void>}
 */
async function restarted(it, page) {
  const subs = [];
  page.on('websocket', (ws) => ws.on('framesent', ({ payload }) => {
    subs.push(...payload.split('\n').map((text) => JSON.parse(text)).filter((op) => op.subject === '/chat/general'));
  }));
  await page.route(/\/demo\/(config|status)$/, async (route) => {
    const json = await route.fetch().then((answer) => answer.json(), () => undefined);
    await (json ? route.fulfill({ json: { ...json, run: 'the next' } }) : route.abort());
  });
  await shows(it, page, { '#events': /the demo has restarted/ });
  await it.settles((check) => check(subs.some((op) => op.last && !op.resume), `the chat subscribed with ${JSON.stringify(subs)}`));
  await page.unrouteAll({ behavior: 'ignoreErrors' });
  await page.close();
}

/**
 * recordBeforeTheStore checks that a reload needs no question once a message is back from Kafka, even if the store and
 * the acknowledgement are late.
 * @type {(it: import('./lib.mjs').It, page: Page) => Promise<void>}
 */
async function recordBeforeTheStore(it, page) {
  await page.routeWebSocket('**/ws', (near) => {
    near.connectToServer().onMessage((frame) => JSON.parse(frame).op === 'acked' || near.send(frame));
  });
  await page.goto(it.args.page);
  await shows(it, page, { '#where': /^on node/ });
  await page.evaluate(async () => {
    await globalThis.tidewire.dismiss('no such publish'); // This call waits until the store has been read.
    // An open transaction keeps the client from storing the message, as a slow disk would.
    await new Promise((resolve) => {
      indexedDB.open('tidewire').onsuccess = ({ target }) => {
        const items = target.result.transaction('items', 'readwrite').objectStore('items');
        const hold = () => resolve(void (items.get('').onsuccess = hold));
        hold();
      };
    });
  });
  await say(page, 'faster than the disk');
  await arrived(page, 'faster than the disk').waitFor();
  const asks = await page.evaluate(() => !dispatchEvent(new Event('beforeunload', { cancelable: true })));
  it.check(!asks, 'the page asks before a reload, although Kafka has the message');
}
