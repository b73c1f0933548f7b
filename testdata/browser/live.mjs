import { Stream } from './lib.mjs';

// The demo's page shows prices that change. A message goes through Kafka and comes back with its
// position.
export async function run(it) {
  const context = await it.browser();
  const page = await it.page(context);
  const stream = new Stream(page);
  await page.goto(it.args.page);
  await it.until('twenty prices', page, () => document.querySelectorAll('#prices .tile').length === 20);
  await stream.more(100);
  await page.getByLabel('Name').fill('Ada');
  await page.getByLabel('Message').fill('hello from a browser');
  await page.getByLabel('Message').press('Enter');
  await it.until('the message with its position', page, () => [...document.querySelectorAll('#chat li')]
    .some((li) => li.className === '' && li.textContent === 'Ada: hello from a browser' && /^\d+,\d+,\d+$/.test(li.dataset.position)));
  it.check(await page.locator('#chat li').filter({ hasText: 'hello from a browser' }).count() === 1, 'the message is shown more than once');
  await it.until('what the page counts', page, () => Number(document.getElementById('received').textContent) > 100);
  stream.judge(it, 'live');
  await it.shots(page, 'page');

  // The topic has two partitions, so only a key keeps these lines in order for a later tab.
  const lines = Array.from({ length: 16 }, (_, i) => `line ${i + 1}`);
  for (const line of lines) {
    await page.getByLabel('Message').fill(line);
    await page.getByLabel('Message').press('Enter');
  }
  await it.until('all lines are written', page, () => !document.querySelector('#chat .waiting'));
  const later = await it.page(await it.browser(), it.args.page);
  await it.until('the lines in a later tab', later, () => document.getElementById('chat').textContent.match(/line \d+/g)?.length === 16);
  const shown = (await later.locator('#chat').textContent()).match(/line \d+/g).join();
  it.check(shown === lines.join(), `a later tab shows ${shown}`);

  // A line from flight mode is written after one that another browser has sent meanwhile, and both show that.
  await later.locator('#flight').check();
  await it.until('flight mode', later, () => document.getElementById('where').textContent === 'flight mode');
  for (const [tab, line] of [[later, 'line 18'], [page, 'line 17']]) {
    await tab.getByLabel('Message').fill(line);
    await tab.getByLabel('Message').press('Enter');
  }
  await page.locator('#chat [data-position]', { hasText: 'line 17' }).waitFor();
  await later.locator('#flight').uncheck();
  for (const tab of [page, later]) {
    await tab.locator('#chat [data-position]', { hasText: 'line 18' }).waitFor();
    const last = (await tab.locator('#chat').textContent()).match(/line \d+/g).slice(-2).join();
    it.check(last === 'line 17,line 18', `after flight mode a tab shows ${last}`);
  }
}
