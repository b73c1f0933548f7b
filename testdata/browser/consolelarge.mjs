// With 2,000 partitions in 250 topics, the page gets and draws only some, finds the others, and shows an outage once.
import { act, openView, shows } from './consolelib.mjs';
import { DESKTOP, PHONE } from './lib.mjs';

/** @param {import('./lib.mjs').It} it */
export async function run(it) {
  const page = await it.page(await it.browser(), it.args.admin);
  await shows(it, page, { '#status': /^\[ok\]/, '#flow-kafka': /250 topics 2,000 partitions/, '#topics-count': '250, first 200 shown', '#parts tr': '' });
  await shows(it, page, { '#topics-more': /^Scroll/, '#delivery-age': 'waiting for records' });
  const size = (await (await page.waitForResponse('**/status?*')).body()).length;
  it.check(size < 100_000, `a refresh has ${size} bytes`);

  await openView(page, 'Cluster');
  await shows(it, page, { '#parts-count': '2,000, first 200 shown', '#parts-more': /^Scroll/ });
  it.check(await page.locator('#parts tr').count() === 200, 'the table does not have 200 partitions');
  await it.shots(page, 'console-2000');
  await page.getByLabel('Filter topics').fill('249');
  await shows(it, page, { '#parts-count': '2,000, 8 match', '#parts tr:last-child td:first-child': 'region-249/7' });

  await openView(page, 'Topics');
  await shows(it, page, { '#catalogue-count': '250, first 200 shown' });
  await page.setViewportSize(PHONE);
  await shows(it, page, { '#catalogue-more': /^Scroll/ });
  await it.shot(page, 'console-catalogue-phone');
  await page.getByLabel('Find a topic').fill('249');
  await shows(it, page, { '#catalogue h4': 'region-249', '#catalogue-more': '' });
  await page.setViewportSize(DESKTOP);

  await act(it, 'stop-kafka');
  await page.goBack();
  await shows(it, page, { '#status': /^\[down\]/, '#parts [data-name=lag]': '?|?|?|?|?|?|?|?' });
  await openView(page, 'Overview');
  await shows(it, page, { '#problems h3': 'Kafka is unreachable', '#problems summary': /^25\d related messages/ });
}
