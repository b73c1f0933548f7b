// The console says that Kafka is away while it is, and its events still say so afterwards.
import { act, openView, shows } from './consolelib.mjs';

/** @typedef {import('playwright-core').Page} Page */
/** @typedef {import('./lib.mjs').It} It */

const UNKNOWN = 'unknown, because Kafka has not listed its topics yet';

/** @param {It} it */
export async function run(it) {
  const page = await it.page(await it.browser(), it.args.admin);
  await { beforeKafka, frozenKafka }[it.args.part](it, page);
}

/** @type {(it: It, page: Page) => Promise<void>} */
async function beforeKafka(it, page) {
  await shows(it, page, { '#topics-count': UNKNOWN, '#events': /Kafka has not answered yet/ });
  await openView(page, 'Cluster');
  await shows(it, page, { '#parts-count': UNKNOWN });
  await openView(page, 'Topics');
  await shows(it, page, { '#catalogue-count': UNKNOWN, '#catalogue > li': /^mine mine = orders:\S+ It waits for Kafka\.$/ });
  await it.shots(page, 'console-before-kafka');
}

/** @type {(it: It, page: Page) => Promise<void>} */
async function frozenKafka(it, page) {
  const healthy = { '#status': /^\[ok\] Data flows/, '#problems h3': '', '#topics-count': '1 + 1 mapping' };
  await shows(it, page, healthy);
  await page.reload(); // The events of the node's start must not count.
  await shows(it, page, healthy);
  await act(it, 'freeze');
  const problem = await page.locator('#problems li').first().evaluate((li) => ({
    title: li.querySelector('h3').textContent,
    cause: li.querySelector('.cause').textContent,
  }));
  await act(it, 'thaw');
  await shows(it, page, healthy);
  const events = await page.locator('#events').textContent();
  for (const text of [`${problem.title}: ${problem.cause}`, `no longer reported: ${problem.title}`]) {
    it.check(events.includes(text), `the events lack "${text}": ${events}`);
  }
  await it.shots(page, 'console-events');
}
