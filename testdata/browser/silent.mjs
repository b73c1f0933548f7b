import { accessible } from './axe.mjs';
import { openView, shows } from './consolelib.mjs';

// If the console's node crashes, the console says that the node does not answer, marks its data as stale, and links to
// the other consoles. When the node is back, the console continues by itself.
export async function run(it) {
  const context = await it.browser();
  const page = await it.page(context, new URL('/console/', it.args.admin).href);
  await it.until('three nodes', page, () => document.querySelectorAll('#node-list .card').length === 3 && document.getElementById('self').textContent === 'n1');
  await countsAgree(it, page);
  // First stop another node: the console says which one it is, and why it is unreachable.
  it.check(await it.demo('stop', 'n2') === 202, 'n2 could not be stopped');
  await it.until('n2 to be unreachable', page, () => [...document.querySelectorAll('#node-list .card')].some((c) => c.textContent.startsWith('n2unreachable')) &&
    /^2 of 3 nodes ready/.test(document.getElementById('health').textContent));
  await it.until('its groups to have moved', page, () => {
    const told = document.getElementById('events').textContent; // on a busy machine, a group may have no leader for a moment
    return /group \d: n2 → n[13]/.test(told) || (/group \d: n2 → none/.test(told) && /group \d: none → n[13]/.test(told));
  });
  await it.shot(page, 'console-node-unreachable');
  await it.reaches('n2', 'stopped');
  it.check(await it.demo('start', 'n2') === 202, 'n2 could not be started');
  await it.until('n2 to be back', page, () => document.getElementById('health').textContent.startsWith('3 of 3 nodes ready'));

  it.check(await it.demo('crash', 'n1') === 202, 'n1 could not be crashed');
  await it.until('the silence to be reported', page, () => !document.getElementById('silent').hidden && /^n1 has not answered since .*: the connection failed\. The data below is stale\. Next try in \d+ s\.$/.test(document.getElementById('silent-why').textContent));
  it.check(await page.evaluate(() => document.body.classList.contains('stale') && document.querySelectorAll('#node-list .card').length === 3), 'what was known is not shown as old');
  await it.shots(page, 'console-silent');
  await accessible(it, page, 'links to other consoles');
  const links = await page.locator('#peers').getByRole('link').evaluateAll((all) => all.map((a) => `${a.textContent} ${a.href}`));
  it.check(String(links) === String([1, 2].map((i) => `n${i + 1} http://${it.args.consoles[i]}/console/`)), `the links are ${links}`);
  const other = await it.page(context, await page.getByRole('link', { name: 'n2' }).getAttribute('href'));
  await shows(it, other, { '#self': 'n2', '#problems h3': /n1 is unreachable/ });
  await other.close();
  await asksNow(it, page);
  await it.reaches('n1', 'stopped');
  it.check(await it.demo('start', 'n1') === 202, 'n1 could not be started');
  await it.until('the console to be back', page, () => document.getElementById('silent').hidden && document.getElementById('health').textContent.startsWith('3 of 3 nodes ready'));
}

/**
 * The demo has four topics, and a mapping of one of them.
 * @type {(it: import('./lib.mjs').It, page: import('playwright-core').Page) => Promise<void>}
 */
async function countsAgree(it, page) {
  await shows(it, page, { '#kafka-figure': '4 topics', '#kafka-more': '9 partitions', '#topics-count': '4 + 1 mapping' });
  await openView(page, 'Topics');
  await shows(it, page, { '#catalogue-count': '4 + 1 mapping' });
  await openView(page, 'Cluster');
  await shows(it, page, { '#parts-count': '9 + 1 of mappings' });
  await it.shots(page, 'console-counts');
  await openView(page, 'Overview');
}

// The button makes the console ask at once, before its pause is over. The node has to be down,
// because the console could find a running node by itself, and then the button would disappear. If
// the machine stands still at the wrong moment, the test tries again.
async function asksNow(it, page) {
  let asked = 0;
  const hear = (request) => { if (new URL(request.url()).pathname === '/status') asked = Date.now(); };
  page.on('request', hear);
  for (let left = 5; ; left--) {
    const pause = await page.waitForFunction(() => {
      const seconds = Number(/Next try in (\d+) s/.exec(document.getElementById('silent-why').textContent)?.[1]);
      return seconds >= 5 && seconds;
    }, undefined, { timeout: 90000, polling: 50 }).then((handle) => handle.jsonValue());
    const before = asked, clicked = Date.now();
    await page.getByRole('button', { name: 'Retry now' }).click();
    while (asked === before && Date.now() - clicked < 90000) await page.waitForTimeout(20);
    if (before > 0 && asked - before < (pause - 2) * 1000) break;
    if (left === 1) {
      it.problem('"Retry now" does not ask');
      break;
    }
  }
  page.off('request', hear);
}
