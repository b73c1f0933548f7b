import { fileURLToPath } from 'node:url';
import { accessible } from './axe.mjs';
import { Stream, number } from './lib.mjs';

// The page's button stops the node that the page is connected to. The stream continues from another
// node without a missing record, and the page says so. Then the node is started again, and the
// stream still misses nothing.
export async function run(it) {
  const context = await it.browser();
  const page = await it.page(context);
  const stream = new Stream(page);
  await page.goto(it.args.page);
  await stream.more(100);
  const here = (await page.locator('#where').textContent()).match(/on node (n\d)/)[1];
  await page.getByRole('button', { name: `Stop ${here}` }).click();
  await it.until('another node', page, (was) => /^on node n\d$/.test(document.getElementById('where').textContent) && !document.getElementById('where').textContent.endsWith(was), here);
  it.check(stream.opened >= 2, `there was only one connection (${stream.opened})`);
  await stream.more(100);
  await it.until('the stopped node to be shown as such', page, (was) => document.getElementById('nodes').textContent.includes(`Start ${was} again`), here);
  await it.until('the move to be reported', page, (was) => document.getElementById('events').textContent.includes(`moved ${was} → `), here);
  await it.shot(page, 'page-node-stopped');
  const colours = await page.locator('#nodes .what').evaluateAll((all) => all.map((e) => [e.textContent, getComputedStyle(e, '::before').backgroundColor]));
  const [, stopped] = colours.find(([text]) => text.startsWith(here));
  it.check(colours.filter(([, colour]) => colour === stopped).length === 1, `the stopped node has no colour of its own: ${colours}`);
  await accessible(it, page, 'a stopped node');
  if (it.args.update) await pictureForTheReadme(page);
  await page.getByRole('button', { name: `Start ${here} again` }).click();
  await it.until('the node to be back', page, (was) => [...document.querySelectorAll('#nodes li')].some((li) => li.textContent.includes(was) && li.textContent.includes('running')), here);
  await stream.more(100);
  stream.judge(it, 'over a stopped node');
  for (const what of ['missed', 'repeated']) it.check(await number(page, what) === 0, `the page says that records were ${what}: ${await number(page, what)}`);
  it.check(stream.sent.some((op) => op.op === 'sub' && op.subject === '/prices/*' && op.resume?.length > 0), 'no subscription was resumed');
}

/** @param {import('playwright-core').Page} page */
async function pictureForTheReadme(page) {
  await page.evaluate(() => document.activeElement.blur());
  await page.mouse.move(0, 0);
  const { y, height } = await page.locator('#nodes-part').boundingBox();
  const clip = { x: 0, y: 0, width: page.viewportSize().width, height: y + height + 14 };
  await page.screenshot({ path: fileURLToPath(new URL('../../docs/demo.png', import.meta.url)), clip });
}
