// With the switch beside Subscribe, the console shows the newest record of each key that exists, and
// says if a topic has no state. Without it, the console shows the history.
import { openView } from './consolelib.mjs';

export async function run(it) {
  const page = await it.page(await it.browser());
  await page.goto(it.args.admin);
  await openView(page, 'Topics');
  const subject = '/orders/console/*';
  const withState = page.getByLabel('with the newest record of each key');
  const subscribe = async (text) => {
    await page.locator('#sub-subject').fill(text);
    await page.getByRole('button', { name: 'Subscribe', exact: true }).click();
  };
  const totals = async () => (await page.locator('#log .msg').allTextContents()).map((text) => /"total": (\d)/.exec(text)?.[1] ?? 'null').sort().join();

  // The history comes first: when it is complete, the node has all records.
  await subscribe(subject);
  await it.until('the history', page, () => document.querySelectorAll('#log .msg').length === 5);
  it.check(await totals() === '1,2,3,4,null', `the history is ${await totals()}`);

  await page.reload();
  await withState.check();
  await subscribe('/chat/*');
  await it.until('why there is no state', page, () => document.getElementById('sub-answer').textContent.startsWith('no_state: '));
  await subscribe(subject);
  await it.until('the end of the state', page, () => document.getElementById('log').textContent.includes('live: '));
  // A state may have nulls, if the node continues in its cache.
  it.check(/^3,4(,null)?$/.test(await totals()), `the state is ${await totals()}`);
  await it.shots(page, 'console-state');
}
