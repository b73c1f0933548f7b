import { accessible } from './axe.mjs';
import { number, patiently } from './lib.mjs';

// The demo's page leads with the orders of one user: all of them as soon as it is connected, and
// then each change. They are sorted, can be filtered, and stay in flight mode.
export async function run(it) {
  const context = await it.browser();
  let page = await it.page(context);
  const shown = async () => (await page.locator('#orders li').allTextContents()).join();
  const differs = (what, before) => it.until(what, page, (text) => [...document.querySelectorAll('#orders li')].map((li) => li.textContent).join() !== text, before);
  for (const when of ['first', 'after it was closed']) {
    // Record the length of the list at each change, from the beginning.
    await page.addInitScript(() => addEventListener('DOMContentLoaded', () => {
      globalThis.sizes = [];
      new MutationObserver(() => globalThis.sizes.push(document.querySelectorAll('#orders li').length)).observe(document.getElementById('orders'), { childList: true });
    }));
    await page.goto(it.args.page);
    await it.until(`the orders, ${when}`, page, () => globalThis.sizes.length > 0);
    await differs('a change', await shown());
    const sizes = await page.evaluate(() => globalThis.sizes);
    it.check(sizes.every((n) => n >= 3), `${when} the list had ${sizes}`); // a deleted order makes room for a new one
    if (when === 'first') {
      await page.close();
      page = await it.page(context);
    }
  }

  for (const size of [{ width: 1366, height: 768 }, { width: 390, height: 844 }]) {
    await page.setViewportSize(size);
    for (const id of ['orders', 'flight', 'stop-here']) {
      await it.settles(async (check) => { // a new order may come before the deletion of the one that it replaces
        const { y, height } = await page.locator(`#${id}`).boundingBox();
        check(y + height <= size.height, `#${id} is not on the first screen of ${size.width} pixels`);
      });
    }
  }
  await it.shots(page, 'orders');

  // The demo gives order n to anna, ben or chloe by n % 3.
  const rows = () => page.evaluate(() => [...document.querySelectorAll('#orders li')].map((li) =>
    ({ n: Number(li.querySelector('b').textContent.slice(1)), total: parseFloat(li.querySelector('data').textContent), state: li.querySelector('em').textContent })));
  const live = (what) => it.until(what, page, () => document.getElementById('orders-state').textContent.startsWith('live'));
  await page.locator('#user').selectOption('ben');
  await live("ben's orders");
  let all = await rows();
  it.check(all.length >= 3 && all.every((o, i) => o.n % 3 === 1 && !(all[i - 1]?.n >= o.n)), `ben's orders by number: ${JSON.stringify(all)}`);
  await page.locator('#sort').selectOption('total');
  all = await rows();
  it.check(all.every((o, i) => !(all[i - 1]?.total < o.total)), `by total: ${JSON.stringify(all)}`);

  // In flight mode the list stays as it was, while the cluster's changes. Then it catches up.
  await page.getByRole('switch', { name: 'Flight mode' }).check();
  await it.until('the list to be offline', page, () => document.getElementById('orders-state').textContent.startsWith('offline'));
  const frozen = await shown();
  const sent = (await rows()).map((o) => `${o.n} ${o.state}`).sort().join();
  await patiently(async () => {
    const answer = await fetch(new URL('/state?subject=/orders/ben/*', it.args.page));
    const now = (await answer.json()).map((m) => `${m.subject.split('/').at(-1)} ${m.data.state}`).sort().join();
    if (now === sent) throw new Error("waited in vain for a change of ben's orders");
  });
  it.check(frozen !== '' && await shown() === frozen, `in flight mode, ${frozen} became ${await shown()}`);
  await it.shot(page, 'orders-flight-mode');
  await accessible(it, page, 'flight mode');
  await page.getByRole('switch', { name: 'Flight mode' }).uncheck();
  await live('the list after flight mode');
  await differs('the changes that it missed', frozen);
  await it.until('the resume to be reported', page, () => /resumed, missed 0, repeated 0/.test(document.getElementById('events').textContent));
  for (const what of ['missed', 'repeated']) it.check(await number(page, what) === 0, `records were ${what}`);

  // The Go test gave chloe two orders that never change: 101 is sent, 104 is new.
  await page.locator('#user').selectOption('chloe');
  await it.until("chloe's orders", page, () => /#101/.test(document.getElementById('orders').textContent));
  await page.locator('#filter').selectOption('not packed');
  await it.until('the filtered list', page, () => /#104/.test(document.getElementById('orders').textContent));
  all = await rows();
  it.check(all.every((o) => o.state === 'new' || o.state === 'paid'), `not packed: ${JSON.stringify(all)}`);
}
