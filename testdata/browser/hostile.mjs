// The pages show as text whatever others put into keys, values, headers, names and addresses: no
// script runs, no element is added, and the pages stay as wide as the window. it.args.hostile has
// the keys that the Go test subscribes to and publishes with. It also uses them as values and
// headers. A node cannot have a hostile name, so these come in faked answers.
import { openView } from './consolelib.mjs';

export async function run(it) {
  const { hostile } = it.args;
  const context = await it.browser();
  const innocent = async (page, what) => {
    const found = await page.evaluate(() => ({
      ran: 'pwned' in window,
      made: document.querySelectorAll('img, iframe, svg[onload], script:not([src]), a[href^="javascript:"], form[action], b > i, style').length,
    }));
    it.check(!found.ran, `${what}: a script ran`);
    it.check(found.made === 0, `${what}: ${found.made} elements were made of data`);
    await it.noOverflow(page, what);
  };
  const innocentViews = async (page, what) => {
    for (const view of ['Overview', 'Sessions', 'Cluster', 'Topics']) {
      await openView(page, view);
      await innocent(page, `${what}, ${view}`);
    }
  };

  const page = await it.page(context, new URL('/console/', it.args.admin).href);
  await page.setViewportSize({ width: 390, height: 844 });
  // Sessions with hostile subjects.
  await it.until('the hostile subjects', page, () => {
    for (const d of document.querySelectorAll('#session-list details')) d.open = true; // The first answer may lack their session.
    return document.getElementById('session-list').textContent.includes('<img src=x onerror=');
  });
  // Records with hostile keys, values and headers, in the list.
  await openView(page, 'Topics');
  await page.locator('#sub-history').fill('-1');
  await page.locator('#sub-subject').fill('/chat/*');
  await page.locator('#sub-subject').press('Enter');
  for (const key of hostile) {
    await it.until(`the header and the value ${JSON.stringify(key.slice(0, 60))} as they are`, page, (k) => {
      const has = (selector) => [...document.querySelectorAll(`#log .msg ${selector}`)].some((e) => e.textContent.includes(k.slice(0, 200)));
      const json = [...document.querySelectorAll('#log .msg .value')].map((e) => /^ {2}"from": (".*"),$/m.exec(e.textContent)?.[1]);
      return has('.headers') && (has('.value') || json.some((text) => text && JSON.parse(text) === k));
    }, key);
  }
  // Subscribing to a hostile subject puts it into a chip and its button.
  await page.locator('#sub-subject').fill(`/chat/${hostile[0]}`);
  await page.locator('#sub-subject').press('Enter');
  await it.until('two subscriptions', page, () => document.querySelectorAll('#subs li').length === 2);
  await innocentViews(page, 'the console');
  await it.shot(page, 'console-hostile-phone');

  // Faked answers, which no node would give.
  const nasty = hostile[0];
  const faked = await it.page(context);
  await faked.route('**/status?*', async (route) => {
    const s = await (await fetch(new URL('/status?view=console', it.args.admin))).json();
    s.nodes[0] = { ...s.nodes[0], node: nasty, version: nasty, client: nasty, ready: false, not_ready: [nasty] };
    s.unreachable = { [`${nasty}2`]: nasty };
    for (const g of s.nodes[1].groups) Object.assign(g, { leader: nasty, term: 1e6 });
    s.partitions.last_epoch = nasty;
    s.topics.shown[0].topic = nasty;
    for (const p of s.partitions.shown) Object.assign(p, { topic: nasty, coordinator: nasty, lag: 1e15, epoch: 1e6 });
    s.nodes[0].kafka.brokers = [nasty];
    s.health.problems = [{ key: nasty, level: 'degraded', stage: 'kafka', title: nasty, effect: nasty, cause: nasty, remedy: nasty, details: [nasty] }];
    await route.fulfill({ json: s });
  });
  await faked.route('**/sessions?*', (route) => route.fulfill({ json: { node: nasty, now: Date.now(), connections: 1, found: 1, subscriptions: 1, blocked: 1, behind: 1,
    sessions: [{ id: nasty, remote: nasty, since: 0, blocked: true, lag: 1e15, subscriptions: 1, furthest: [{ subject: nasty, filter: nasty, partitions: 1, lag: 1 }] }] } }));
  await faked.route('**/explain?*', (route) => route.fulfill({ json: { record: [{ about: 'value', text: nasty }], sessions: [], cause: 'filter', sentence: nasty } }));
  await faked.setViewportSize({ width: 390, height: 844 });
  await faked.goto(new URL('/console/', it.args.admin).href);
  await it.until('the faked nodes', faked, (n) => document.getElementById('node-list').textContent.includes(n) && document.getElementById('session-list').textContent.includes(n) &&
    document.getElementById('groups').textContent.includes(n) && document.getElementById('parts').textContent.includes(n) &&
    document.getElementById('problems').checkVisibility() && document.getElementById('problems').textContent === `${n}${n}Cause${n}Remedy${n}1 related message${n}`, nasty);
  await openView(faked, 'Sessions');
  await faked.locator('#ask-subject').fill('/chat/x');
  await faked.locator('#ask-subject').press('Enter');
  await it.until('the faked report', faked, (n) => document.getElementById('verdict').textContent === n && document.getElementById('facts').textContent.includes(n), nasty);
  await innocentViews(faked, 'the console with hostile answers');
  await it.shot(faked, 'console-hostile-answers-phone');

  // The demo's page: prices with hostile keys, a chat with hostile names and texts.
  const demo = await it.page(context, it.args.page);
  await demo.setViewportSize({ width: 390, height: 844 });
  await it.until('the hostile chat', demo, (n) => document.getElementById('chat').textContent.includes(n) && document.getElementById('prices').textContent.includes(n), nasty);
  await innocent(demo, 'the page');
  await it.shot(demo, 'page-hostile-phone');
}
