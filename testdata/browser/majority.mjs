// With all nodes down, the page's button starts as many as are needed. The page then reconnects without its backoff.
import { shows } from './consolelib.mjs';
import { Stream, number } from './lib.mjs';

/** @param {import('./lib.mjs').It} it */
export async function run(it) {
  const page = await it.page(await it.browser());
  const stream = new Stream(page);
  await page.goto(it.args.page);
  await stream.more(100);
  // The client's next backoff then outlasts the test, as one after a long outage outlasts a person's attention.
  const random = await page.evaluateHandle(() => Math.random);
  await page.evaluate(() => { Math.random = () => 1e4; });
  for (const node of ['n3', 'n2', 'n1']) {
    await it.demo('crash', node);
    await it.reaches(node, 'stopped');
  }
  await shows(it, page, { '#majority': /^3 of 3 nodes are down, and new records need two that run\. Start two again/, '#stop-here[aria-disabled=false]': 'Start n1 again' });
  await shows(it, page, { '#where.bad': '3 nodes down', '#groups tr': '' });
  await page.evaluate((original) => { Math.random = original; }, random);
  await it.shots(page, 'page-all-crashed');
  await page.locator('#stop-here').click();
  await shows(it, page, { '#majority': /^2 of 3 nodes are down.* Start one again/, '#stop-here[aria-disabled=false]': 'Start n2 again' });
  await page.locator('#stop-here').click();
  await stream.more(100);
  await shows(it, page, { '#majority': '', '#where': /^on node/ });
  await it.demo('start', 'n3');
  await it.reaches('n3', 'running');
  stream.judge(it, 'over a crash of all nodes');
  it.check(await number(page, 'missed') === 0, 'the page says that records were missed');
}
