// The console marks a mapping, warns of a sort field that no row has, and shows the first page of a sorted
// list in its order, with a filter.
import { openView } from './consolelib.mjs';

export async function run(it) {
  const page = await it.page(await it.browser());
  await page.goto(it.args.admin);
  await it.until('all rows in both indexes', page, () => [...document.querySelectorAll('#topic-rows [data-name=keys]')].map((cell) => cell.textContent).join() === '12,12');
  const marks = (await page.locator('#topic-rows td:first-child').allTextContents()).sort().join();
  it.check(marks === 'queuemapping,tickets', `queue and tickets have the marks ${marks}`);
  await openView(page, 'Topics');
  const mappings = await page.locator('#catalogue .template:not(:empty)').textContent();
  it.check(mappings === 'queue = tickets:${team}/${priority[desc]}/${due[asc]}/${key}', `the mappings are ${mappings}`);
  await it.until('the warning', page, () => document.getElementById('problems').textContent.includes('sorts queue by due, but no record'));

  await page.locator('#sub-subject').fill('/queue/7/*');
  await page.locator('#sub-filter').fill('state=open');
  await page.getByLabel('Limit').fill('4');
  await page.getByRole('button', { name: 'Subscribe', exact: true }).click();
  await it.until('the end of the page', page, () => document.getElementById('log').textContent.includes('live: '));
  const priorities = (await page.locator('#log .msg').allTextContents()).map((text) => /"priority": (\d+)/.exec(text)?.[1]).join();
  it.check(priorities === '12,10,9,8', `the page has the priorities ${priorities}`);
  it.check((await page.locator('#sub-answer').textContent()).endsWith('the first page'), 'it does not say that there are more pages');

  await openView(page, 'Sessions');
  await page.locator('#ask-subject').fill('/tickets/10');
  await page.locator('#ask-subject').press('Enter');
  await it.until('why the row is where it is', page, () => document.body.textContent.includes('priority[desc] is a number, due[asc] is missing'));
  await it.shots(page, 'console-sorted');
}
