// The console's forms do what they show and advise only what can work, and its lists show what is there now.
import { openView, shows } from './consolelib.mjs';

/** @typedef {import('playwright-core').Page} Page */
/** @typedef {import('./lib.mjs').It} It */

/** @param {It} it */
export async function run(it) {
  const page = await it.page(await it.browser());
  await { subscribeAgain, otherTopic, tooLarge, deletedSamples, wholeInput, failingConnection, scrolling, dates, publishOnly }[it.args.part](it, page);
}

/** @type {(it: It, page: Page) => Promise<void>} */
async function openTopics(it, page) {
  await page.goto(it.args.admin);
  await it.until('both indexes', page, () => [...document.querySelectorAll('#topic-rows [data-name=keys]')].filter((cell) => /\d/.test(cell.textContent)).length === 2);
  await openView(page, 'Topics');
}

/** @type {(page: Page, name: string) => Promise<void>} */
const click = (page, name) => page.getByRole('button', { name, exact: true }).click();

/** @type {(page: Page, subject: string, type: string, value?: string) => Promise<void>} */
async function publish(page, subject, type, value) {
  await page.locator('#pub-subject').fill(subject);
  await page.locator('#pub-form').selectOption(type);
  // Typing a megabyte into the field would take seconds.
  if (value) await page.locator('#pub-value').evaluate((field, text) => { field.value = text; }, value);
  await click(page, 'Publish');
}

/** @type {(it: It, page: Page) => Promise<void>} */
async function subscribeAgain(it, page) {
  await openTopics(it, page);
  await click(page, '/orders/*');
  await shows(it, page, { '#log .note': /live: / });
  await click(page, 'Clear');
  await click(page, 'Subscribe');
  await shows(it, page, { '#log .note': /live: /, '#sub-answer': /first page of 50 rows/ });
  await publish(page, '/orders/zz', 'text', 'last');
  await page.locator('#log .msg', { hasText: '/orders/zz' }).waitFor();
  await it.shots(page, 'console-form');
}

/** @type {(it: It, page: Page) => Promise<void>} */
async function otherTopic(it, page) {
  await openTopics(it, page);
  await click(page, '/orders/*');
  await shows(it, page, { '#log .note': /live: / });
  await page.locator('#sub-subject').fill('/carts/*');
  it.check(await page.locator('#sub-state').isChecked(), 'the form drops the state of another topic that has one');
  await page.locator('#sub-subject').fill('/prices/*');
  await click(page, 'Subscribe');
  await shows(it, page, { '#sub-answer': 'subscribed to /prices/*' });

  const state = page.locator('#sub-state'), limit = page.locator('#sub-limit');
  await limit.fill('3');
  it.check(await state.isChecked() && await page.locator('#sub-history').isDisabled(), 'the form hides that a limit needs the state');
  await state.uncheck();
  it.check(await limit.inputValue() === '', 'the limit stays without the state');
}

/** @type {(it: It, page: Page) => Promise<void>} */
async function tooLarge(it, page) {
  await openTopics(it, page);
  await click(page, '/prices/*');
  await shows(it, page, { '#subs bdi': '/prices/*' });
  // The value has 1.1 MB, but fewer characters than the limit has bytes.
  await publish(page, '/prices/large', 'text', 'ä word '.repeat(137_500));
  await shows(it, page, { '#pub-answer': /^too_large: not sent.* the limit is 1,048,576$/, '#subs bdi': '/prices/*' });
}

/** @type {(it: It, page: Page) => Promise<void>} */
async function deletedSamples(it, page) {
  const carts = '#catalogue > :first-child button';
  const remove = async (key) => {
    await publish(page, `/carts/${key}`, 'null');
    await page.locator('#log .note', { hasText: `/carts/${key}` }).waitFor();
  };
  await openTopics(it, page);
  await shows(it, page, { [carts]: '/carts/*|/carts/a|/carts/b|/carts/c' });
  for (const key of ['a', 'b', 'c']) await remove(key);
  await shows(it, page, { [carts]: '/carts/*|/carts/d' });
  await remove('d');
  await shows(it, page, { [carts]: '/carts/*' });
}

/** @type {(it: It, page: Page) => Promise<void>} */
async function wholeInput(it, page) {
  await openTopics(it, page);
  const subject = `/prices/${'k'.repeat(4100)}`;
  await page.locator('#pub-headers').fill('a: 1\na: 2');
  await publish(page, subject, 'text', 'x');
  await shows(it, page, { '#pub-answer': /^not sent: the header "a" is there twice/ });
  it.check(await page.locator('#pub-subject').inputValue() === subject, 'the form has cut the subject');
}

/** @type {(it: It, page: Page) => Promise<void>} */
async function failingConnection(it, page) {
  let node, heartbeat = 1e6;
  const pubs = [], say = (m) => node.send(JSON.stringify(m));
  await page.routeWebSocket('**/console/ws', (socket) => {
    node = socket;
    say({ op: 'welcome', node: 'n1', heartbeat_ms: heartbeat, max_frame_bytes: 1000, now: 0 });
    socket.onMessage((frame) => {
      const { op, id, subject, ...rest } = JSON.parse(frame);
      if (op === 'sub') say({ op: 'subbed', id, subject });
      else if (pubs.push(rest) === 1) say({ op: 'error', id, code: 'late', message: 'too late', now: 1e9, retry_ms: 1 });
      else if (pubs.length === 2) socket.close({ code: 4001, reason: 'expired' });
    });
  });
  await openTopics(it, page);
  await click(page, '/prices/*');
  await shows(it, page, { '#sub-answer': 'subscribed to /prices/*' });
  say({ op: 'gap', subject: '/prices/*', reason: 'retention' });
  await shows(it, page, { '#sub-answer.bad': '/prices/*: records lost: retention' });
  say({ op: 'unsubbed', subject: '/prices/*', reason: 'forbidden' });
  await shows(it, page, { '#sub-answer.bad': '/prices/*: unsubscribed (forbidden)' });

  await publish(page, '/prices/a', 'text', 'x');
  await shows(it, page, { '#pub-answer': /^late.* Press Publish to retry/ });
  await click(page, 'Publish');
  await shows(it, page, { '#pub-answer': /enter another one$/ });
  it.check(pubs[1].sent >= 1e9 && !pubs[1].tried, `the retry of a late publish is ${JSON.stringify(pubs[1])}`);

  heartbeat = 50;
  await click(page, 'Publish');
  await shows(it, page, { '#pub-answer': /^no answer: the node is silent\. Press Publish/, '#wire.off': 'not connected' });
}

/** @type {(it: It, page: Page) => Promise<void>} */
async function scrolling(it, page) {
  await page.goto(it.args.admin);
  await openView(page, 'Cluster');
  await page.locator('#parts tr').nth(59).scrollIntoViewIfNeeded();
  const position = () => page.locator('#partitions .scroll').evaluate((list) => list.scrollTop);
  it.check(await position() > 0, 'the list does not scroll');
  await page.getByLabel('Sort by').selectOption('lag');
  it.check(await position() === 0, 'the partitions with the most lag are out of view');
}

/** @type {(it: It, page: Page) => Promise<void>} */
async function dates(it, page) {
  await page.clock.setFixedTime('2030-03-04T12:00:00');
  await page.goto(it.args.admin);
  await shows(it, page, { '#events li:last-child time': '12:00:00 PM' });
  await page.clock.setFixedTime('2030-03-07T12:00:00');
  await shows(it, page, { '#events li:last-child time': '3/4/2030, 12:00:00 PM' });
  await it.shots(page, 'console-dates');
}

/**
 * Apps may publish to the topic inbox, which the node does not read.
 * @type {(it: It, page: Page) => Promise<void>}
 */
async function publishOnly(it, page) {
  await openTopics(it, page);
  await page.locator('#pub-subject').fill('/inbox/1');
  await page.locator('#pub-value').fill('{}');
  await page.getByRole('button', { name: 'Publish' }).click();
  await shows(it, page, { '#pub-answer': 'published: partition 0, offset 0' });
}
