import { fileURLToPath } from 'node:url';
import { accessible } from './axe.mjs';
import { shows } from './consolelib.mjs';
import { Stream, number } from './lib.mjs';

// The page's button crashes the node that the page is connected to. The stream continues from another
// node without a missing record, and the page says so. Then a second tab crashes another node, and starts it
// again. When all nodes are back, the stream still misses nothing.
export async function run(it) {
  const context = await it.browser();
  const page = await it.page(context);
  const stream = new Stream(page);
  let byes = 0;
  page.on('websocket', (ws) => ws.on('framereceived', (frame) => { byes += JSON.parse(frame.payload).op === 'bye'; }));
  await page.goto(it.args.page);
  await stream.more(100);
  const here = (await page.locator('#where').textContent()).match(/on node (n\d)/)[1];
  await page.getByRole('button', { name: 'Crash the node you are on' }).click();
  await it.until('another node', page, (was) => /^on node n\d$/.test(document.getElementById('where').textContent) && !document.getElementById('where').textContent.endsWith(was), here);
  it.check(stream.opened >= 2, `there was only one connection (${stream.opened})`);
  await stream.more(100);
  await it.until('the stopped node to be shown as such', page, (was) => document.getElementById('nodes').textContent.includes(`${was}: crashedStart ${was} again`), here);
  await it.until('the move to be reported', page, (was) => document.getElementById('events').textContent.includes(`moved ${was} → `), here);
  it.check(byes === 0, 'the node said goodbye');
  await it.shots(page, 'page-node-crashed');
  await page.emulateMedia({ colorScheme: 'light' });
  const colours = await page.locator('#nodes .what').evaluateAll((all) => all.map((e) => [e.textContent, getComputedStyle(e, '::before').backgroundColor]));
  const [, stopped] = colours.find(([text]) => text.startsWith(here));
  it.check(colours.filter(([, colour]) => colour === stopped).length === 1, `the stopped node has no colour of its own: ${colours}`);
  await accessible(it, page, 'a stopped node');
  if (it.args.update) await pictureForTheReadme(page);
  await loseMajority(it, context, page);
  await stream.more(100);
  await page.getByRole('button', { name: `Start ${here} again` }).click();
  await it.until('the node to be back', page, (was) => [...document.querySelectorAll('#nodes li')].some((li) => li.textContent.includes(was) && li.textContent.includes('running')), here);
  await stream.more(100);
  stream.judge(it, 'over crashed nodes');
  for (const what of ['missed', 'repeated']) it.check(await number(page, what) === 0, `the page says that records were ${what}: ${await number(page, what)}`);
  it.check(stream.sent.some((op) => op.op === 'sub' && op.subject === '/prices/*' && op.resume?.length > 0), 'no subscription was resumed');
  await loseTheDemo(it, page);
}

/**
 * loseTheDemo checks that the page calls no node running while it gets no status, as after Ctrl-C.
 * @type {(it: import('./lib.mjs').It, page: import('playwright-core').Page) => Promise<void>}
 */
async function loseTheDemo(it, page) {
  await page.route('**/demo/status', (route) => route.abort());
  await shows(it, page, { '#nodes .what': /^(\[degraded\] n\d: unknown[^|]*\|?){3}$/, '#nodes button:not([aria-disabled=true])': '' });
  await shows(it, page, { '#where.off': 'the demo does not answer' });
  await page.unroute('**/demo/status');
  await shows(it, page, { '#nodes button:not([aria-disabled=true])': 'Crash n1|Crash n2|Crash n3' });
}

/**
 * loseMajority opens a tab at the address of the crashed node, crashes a second node there, and starts that again.
 * @type {(it: import('./lib.mjs').It, context: import('playwright-core').BrowserContext,
 *   first: import('playwright-core').Page) => Promise<void>}
 */
async function loseMajority(it, context, first) {
  const tab = await it.page(context, it.args.page);
  await tab.getByRole('button', { name: 'Crash n2' }).click();
  for (const page of [tab, first]) {
    await page.getByText('2 of 3 nodes are down').waitFor();
    it.check(await page.locator('#where.bad').count() === 1, 'the header disagrees with the explanation');
  }
  await it.shots(tab, 'page-two-crashed');
  await tab.getByRole('button', { name: 'Start n2 again' }).click();
  await it.reaches('n2', 'running');
  await tab.close();
}

/** @param {import('playwright-core').Page} page */
async function pictureForTheReadme(page) {
  await page.evaluate(() => document.activeElement.blur());
  await page.mouse.move(0, 0);
  const { y, height } = await page.locator('#nodes-part').boundingBox();
  const clip = { x: 0, y: 0, width: page.viewportSize().width, height: y + height + 14 };
  await page.screenshot({ path: fileURLToPath(new URL('../../docs/demo.png', import.meta.url)), clip });
}
