// The console's search names the rule that decides about a user, and the key that is there or missing.
import { openView } from './consolelib.mjs';

export async function run(it) {
  const page = await it.page(await it.browser());
  await page.goto(it.args.admin);
  await openView(page, 'Sessions');
  await page.locator('#ask-subject').fill('/queue/7/17');

  await page.locator('#ask-user').fill('anna');
  await page.locator('#ask-user').press('Enter');
  await it.until('the key that is there', page, () => document.body.textContent.includes('/null/* allows /queue/7/17: /seats/anna/7/null/* is there'));

  await page.locator('#ask-user').fill('ben');
  await page.locator('#ask-user').press('Enter');
  await it.until('the missing key', page, () => document.body.textContent.includes('/null/* does not allow /queue/7/17: /seats/ben/7/null/* is missing'));
  await it.shots(page, 'console-rules');
}
