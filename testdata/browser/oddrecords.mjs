// Records whose fields have unexpected types each get a line of the demo's page, and cost no other record its line.
import { shows } from './consolelib.mjs';

/** @param {import('./lib.mjs').It} it */
export async function run(it) {
  const page = await it.page(await it.browser(), it.args.page);
  const ending = (texts) => page.waitForFunction((wanted) => {
    const lines = [...document.querySelectorAll('#chat li')].map((li) => li.textContent);
    return String(lines.slice(-wanted.length)) === String(wanted);
  }, texts);
  const later = Array.from({ length: 25 }, (_, i) => `anna: later ${i + 1}`);
  await ending(later.slice(-20));
  await page.getByRole('button', { name: 'Show earlier messages' }).click();
  await ending(['anna: before', ...it.args.odd.map((json) => `?: ${json}`), ...later]);
  await it.shot(page, 'page-odd-records');

  await page.locator('#user').selectOption('chloe');
  await page.locator('#sort').selectOption('total');
  await shows(it, page, { '#orders-state': 'live', '#orders li:last-child': /^#107 ?\? ?\? € ?\?$/ });
}
