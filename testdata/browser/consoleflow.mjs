// One open page sees a topic lag, a node stop, Kafka stop, and at last its own node stop. Each cause appears once, at its
// place in the drawing, and no unknown figure looks like 0.
import { fileURLToPath } from 'node:url';
import { accessible } from './axe.mjs';
import { act, openView, refreshed, shows } from './consolelib.mjs';

const LAGS = '#topic-rows [data-name=lag]';

/** @param {import('./lib.mjs').It} it */
export async function run(it) {
  const page = await it.page(await it.browser(), it.args.admin);
  await shows(it, page, {
    '#status': '[ok] Data flows 3 of 3 nodes ready',
    '#problems h3': '',
    '#flow-kafka': /^\[ok\] Kafka healthy 3 topics 12 partitions/,
    '#flow-ingest': /^\[ok\] [1-9][\d.]* records\/s lag \d+$/,
    '#flow-delivery': /^\[ok\] [1-9][\d.,]* records\/s .+ old when sent$/,
    '#flow-apps': /15 connections 15 subscriptions/,
  });
  await it.shots(page, 'console-healthy');

  await act(it, 'begin');
  await act(it, 'produce');
  await selectionInTheLog(it, page);
  await shows(it, page, {
    '#status': /^\[degraded\]/,
    '#problems h3': 'Topic orders lags',
    '#problems li': /240 records wait in Kafka.*A transaction is open at offset 0.*kafka-transactions/,
    '#flow-kafka': /^\[ok\]/,
    '#flow-ingest': /^\[degraded\].* lag \d+, .+ behind$/,
    '.lagging [data-name=lag]': '240',
    '#topic-rows a': 'orders|prices|chat',
    '#problems .since': /^for at least \d+ (s|min), since .+ or earlier$/,
    '#topics-more': '',
  });
  if (it.args.update) await pictureForTheManual(page);
  await it.shots(page, 'console-lagging');
  await accessible(it, page, 'a topic that lags');
  await selectionInAChangingText(it, page);
  await act(it, 'commit');
  await shows(it, page, { '#status': /^\[ok\]/, '#problems h3': '', '.lagging': '' });

  await act(it, 'stop-n3');
  await shows(it, page, {
    '#status': '[degraded] Degraded 2 of 3 nodes ready',
    '#problems h3': 'n3 is unreachable',
    '#problems .remedy': /^Start n3/,
    '#flow-node-list li': /^\[ok\] n1.*\[ok\] n2.*\[down\] n3 unreachable$/,
    '#flow-ingest': /^\[ok\]/,
    '#delivery-rate': /^[1-9]/,
    '#apps-scope': 'on 2 nodes; others unknown',
  });
  await it.shots(page, 'console-node-down');

  await act(it, 'stop-kafka');
  await shows(it, page, {
    '#status': /^\[down\] No data flows/,
    '#problems h3': 'Kafka is unreachable|n3 is unreachable',
    '#problems .since': /^for \d+ (s|min), since [^|]+\|for \d+ (s|min), since /,
    '#problems .cause': /connection refused/,
    '#problems .remedy': /^These settings have worked/,
    '#flow-kafka': /^\[down\]/,
    '#flow-ingest': /^\[down\] .* last record .+ ago lag unknown$/,
    '#delivery-age': /^last record .+ ago$/,
    [LAGS]: '?|?|?',
  });
  it.check(!/docker|advertised|TIDEWIRE_KAFKA/.test(await page.locator('#problems').textContent()), 'the advice blames a setting that has worked');
  await it.shots(page, 'console-kafka-down');
  await accessible(it, page, 'an outage');

  await act(it, 'stop-n1');
  await shows(it, page, { '#status': '[unknown] No answer not connected', '#flow [data-level]:not([data-level=unknown])': '', '#tiles strong': '–|–|–|–' });
  await shows(it, page, { '#events li:first-child': /No answer: / });
  await it.shot(page, 'console-unknown');
  await accessible(it, page, 'a node that does not answer');
}

/** @type {(it: import('./lib.mjs').It, page: import('playwright-core').Page) => Promise<void>} */
async function selectionInTheLog(it, page) {
  await page.getByRole('link', { name: 'prices' }).click();
  await shows(it, page, { '#catalogue h4': 'prices' });
  await page.getByRole('button', { name: '/prices/*', exact: true }).click();
  await page.locator('#log .msg').first().waitFor();
  const before = await page.evaluate(() => {
    getSelection().selectAllChildren(document.querySelector('#log .msg'));
    return document.getElementById('log').textContent;
  });
  const samples = await page.locator('.samples').textContent();
  await refreshed(page, '/console/topics');
  it.check(await page.locator('#log').textContent() === before, 'new records move a selection');
  it.check(await page.locator('.samples').textContent() === samples, 'the samples change under the pointer');
  await page.evaluate(() => getSelection().removeAllRanges());
  await it.until('the records to continue', page, (old) => document.getElementById('log').textContent !== old, before);
  await page.getByRole('button', { name: 'Unsubscribe' }).click();
  await openView(page, 'Overview');
}

/** @type {(it: import('./lib.mjs').It, page: import('playwright-core').Page) => Promise<void>} */
function selectionInAChangingText(it, page) {
  return it.settles(async (check) => { // On a busy machine, an election may replace the problem meanwhile.
    await page.getByRole('link', { name: 'orders' }).focus();
    await page.evaluate(() => {
      const text = document.querySelector('#problems p').firstChild;
      getSelection().setBaseAndExtent(text, 0, text, 11);
    });
    await refreshed(page, '/status');
    const kept = await page.evaluate(() => `${getSelection()}, ${document.activeElement.textContent}`);
    check(kept === '240 records, orders', `the selection and the focus after a refresh: ${kept.slice(0, 80)}`);
  });
}

/** @param {import('playwright-core').Page} page */
async function pictureForTheManual(page) {
  await page.emulateMedia({ colorScheme: 'light' });
  await page.evaluate(() => document.activeElement.blur());
  await page.waitForFunction(() => document.querySelector('#tiles .line').getAttribute('d').split('L').length >= 30);
  const { y, height } = await page.locator('#tiles').boundingBox();
  const clip = { x: 0, y: 0, width: page.viewportSize().width, height: y + height + 14 };
  await page.screenshot({ path: fileURLToPath(new URL('../../docs/console.png', import.meta.url)), clip });
}
