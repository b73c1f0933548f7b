// Support tries users' tokens in the live view, asks why a record is missing, publishes, and searches.
import { setTimeout as sleep } from 'node:timers/promises';
import { accessible } from './axe.mjs';
import { act, openView, refreshed, shows } from './consolelib.mjs';

/** @typedef {import('playwright-core').Page} Page */
/** @typedef {import('./lib.mjs').It} It */

// A node says that clients are refused after its grace of ten seconds, and checks that every two.
const VERDICT_MS = 13000;

/** @type {(page: Page, token: string, subject: string) => Promise<void>} */
async function subscribe(page, token, subject) {
  await openView(page, 'Topics');
  await page.locator('#token').fill(token);
  await page.locator('#sub-subject').fill(subject);
  await page.locator('#sub-state').check();
  await page.getByRole('button', { name: 'Subscribe', exact: true }).click();
}

/** @type {(it: It, page: Page, subject: string, verdict: RegExp) => Promise<void>} */
async function explain(it, page, subject, verdict) {
  await openView(page, 'Sessions');
  await page.locator('#ask-subject').fill(subject);
  await page.locator('#ask-user').fill('anna');
  await page.getByRole('button', { name: 'Explain' }).click();
  await shows(it, page, { '#verdict': verdict });
}

/** @param {It} it */
export async function run(it) {
  const context = await it.browser();
  const page = await it.page(context);
  const link = await relay(page);
  await page.goto(it.args.admin);
  await page.getByLabel('TIDEWIRE_ADMIN_TOKEN').fill(`${it.args.token} `);
  await page.getByRole('button', { name: 'Log in' }).click();

  await subscribe(page, it.args.ben, '/my-orders/anna/*');
  await shows(it, page, { '#sub-answer': /^forbidden/ });
  for (let i = 1; i < 15; i++) {
    await page.getByRole('button', { name: 'Subscribe', exact: true }).click();
    await page.locator('#log .error').nth(i).waitFor();
  }
  const verdictIsDue = sleep(VERDICT_MS);
  await page.getByLabel('Find a topic').fill('Orders');
  await shows(it, page, { '#catalogue-count': /^matching: 1\b/ });
  await explain(it, page, '/my-orders/1', /^The subject \/my-orders\/1 names no record: .* the form \/my-orders\/\$\{customer\}\/\$\{key\}\./);
  await explain(it, page, '/shop.public.orders/{"id":1}', /^No record .* Write a key as subjects have it, such as \/shop.public.orders\/1,/);
  await explain(it, page, '/by-item/1', /^No record .* may get another .* the form \/by-item\/\$\{item\}\./);
  await explain(it, page, '/notes/nobody', /"nobody" in notes: it was never written/);
  await verdictIsDue;
  await refreshed(page, '/status');
  const headline = await page.locator('#headline').textContent();
  it.check(headline === 'Data flows', `after refusals in the live view, the overview says "${headline}"`);

  await subscribe(page, it.args.anna, '/my-orders/anna/*');
  await shows(it, page, { '#log .msg': /teapot/ });
  await explain(it, page, '/my-orders/anna/1', /anna has no session/);
  await shows(it, page, { '#session-list .pill': 'console' });
  await publishOnce(it, page, link);

  await subscribe(page, it.args.ben, '/my-orders/anna/*');
  await shows(it, page, { '#log .msg': '', '#sub-answer': /^forbidden/ });

  await findUser(it, page);
  await openView(page, 'Topics');
  await page.locator('#token').fill(it.args.anna);
  it.check(await page.locator('#sub-answer').textContent() === '', "Ben's refusal stays beside Anna's token");
  await act(it, 'delete');
  await openView(page, 'Overview');
  await shows(it, page, { '#problems h3': /^Kafka does not list topic shop.public.orders[^|]*$/, '#problems .cause': /deleted once Kafka has not listed it for 30 seconds/ });
  await it.shots(page, 'console-unlisted');
  await explain(it, page, '/my-orders/anna/1', /^Kafka answers, but does not list the topic shop.public.orders/);

  await context.clearCookies();
  await it.until('the login', page, () => document.getElementById('login').open);
  const left = await page.evaluate(() => ['verdict', 'facts', 'log', 'session-list', 'catalogue'].map((id) => document.getElementById(id).textContent).join(''));
  it.check(left === '' && await page.locator('#token').inputValue() === '', `behind the login, the page has "${left.slice(0, 200)}" or a token`);
  const data = await page.evaluate(() => {
    const fields = [...document.querySelectorAll('input, textarea')].map((field) => field.value);
    return `${document.documentElement.textContent} ${fields}`.match(/shop\.public|my-orders|notes|\bn1\b|watching/g);
  });
  it.check(!data, `behind the login, the page has ${data}`);
  await it.shot(page, 'console-login-ended');
}

/**
 * relay notes the live view's publishes, and ends its connection in place of an acknowledgement while losesAck is set.
 * @type {(page: Page) => Promise<{pubs: any[], losesAck: boolean}>}
 */
async function relay(page) {
  const link = { pubs: [], losesAck: false };
  await page.routeWebSocket('**/console/ws', (near) => {
    const far = near.connectToServer();
    near.onMessage((frame) => {
      if (JSON.parse(frame).op === 'pub') link.pubs.push(JSON.parse(frame));
      far.send(frame);
    });
    far.onMessage((frame) => (link.losesAck && JSON.parse(frame).op === 'acked' ? near.close() : near.send(frame)));
  });
  return link;
}

/** @type {(it: It, page: Page, link: {pubs: any[], losesAck: boolean}) => Promise<void>} */
async function publishOnce(it, page, link) {
  await openView(page, 'Topics');
  await page.locator('#pub-subject').fill('/notes/anna');
  await page.locator('#pub-value').fill('1');
  const button = page.getByRole('button', { name: 'Publish' });
  await button.click();
  await shows(it, page, { '#pub-answer': 'published: partition 0, offset 0' });
  await page.mouse.down({ clickCount: 2 }); // This second click of a double click comes after the answer.
  await page.mouse.up({ clickCount: 2 });

  link.losesAck = true;
  await page.locator('#pub-value').fill('2');
  await button.click();
  await shows(it, page, { '#pub-answer': /^no answer.* Press Publish to retry/ });
  link.losesAck = false;
  await button.click();
  await shows(it, page, { '#pub-answer': 'published, a duplicate: partition 0, offset 1' });
  await button.click();
  await shows(it, page, { '#pub-answer': 'published: partition 0, offset 2' });
  const [, lost, retry] = link.pubs;
  it.check(link.pubs.length === 4 && String(retry.tried) === `${lost.sent},${lost.sent}`, `the page has sent ${JSON.stringify(link.pubs)}`);
}

/** @type {(it: It, page: Page) => Promise<void>} */
async function findUser(it, page) {
  await openView(page, 'Sessions');
  await act(it, 'crowd');
  await shows(it, page, { '#sessions-note': /^1–25 of 1,201/ });
  await page.locator('#older').evaluate((next) => {
    for (let i = 0; i < 40; i++) next.click();
  });
  await shows(it, page, { '#sessions-note': /^976–1,000 of 1,201.* Only the first 1,000 are listed: search for a user/ });
  await page.getByLabel('Find a user').fill('user1199');
  await shows(it, page, { '#sessions-note': /^1–1 of 1,/, '#session-list summary': /User1199/ });
  await it.shots(page, 'console-user');
  await accessible(it, page, 'the search for a user');
  await page.getByLabel('Find a user').fill('zoe');
  await shows(it, page, { '#sessions-note': /^No session of such a user/ });
  await page.getByLabel('Find a user').fill('user000');
  await shows(it, page, { '#sessions-note': /^1–10 of 10/ });
}
