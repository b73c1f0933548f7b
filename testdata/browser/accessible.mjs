// axe-core finds nothing serious or critical in the demo and in each view of the console, with their lists filled. Other
// scenarios check the login, problems and a stopped node.
import { accessible } from './axe.mjs';
import { openView, shows } from './consolelib.mjs';
import { DESKTOP, PHONE } from './lib.mjs';

/** @param {import('./lib.mjs').It} it */
export async function run(it) {
  const page = await it.page(await it.browser(), it.args.page);
  const check = async (what) => {
    for (const size of [PHONE, DESKTOP]) {
      await page.setViewportSize(size);
      await accessible(it, page, `${what}, ${size.width} pixels wide`);
    }
  };
  await page.getByLabel('Message').fill('for everybody');
  await page.getByLabel('Message').press('Enter');
  await page.getByText('Coordinators and partitions').click();
  await shows(it, page, { '#chat [data-position]': /for everybody/, '#orders-state': 'live', '#groups': /n\d/, '#events': /connected/ });
  await check('the demo');

  await page.getByRole('banner').getByRole('link', { name: 'Console' }).click();
  await shows(it, page, { '#topic-rows': /prices/, '#events': /watching/ });
  await check('Overview');
  await openView(page, 'Topics');
  await page.locator('#sub-history').fill('2');
  await page.locator('#sub-subject').fill('/my-trades/anna/*');
  await page.keyboard.press('Tab');
  await page.keyboard.press('Enter');
  await shows(it, page, { '#log .msg': /JSON/, '#schema': /Trade/, '#snippet': /Tidewire/, '#catalogue': /orders/ });
  await page.getByLabel('Pause').check();
  await check('Topics');
  await it.shots(page, 'console-live');
  await openView(page, 'Sessions');
  await page.locator('#ask-subject').fill('/chat');
  await page.keyboard.press('Enter');
  await page.locator('#session-list summary').first().click();
  await shows(it, page, { '#facts': /Kafka/ });
  await check('Sessions');
  await openView(page, 'Cluster');
  await check('Cluster');
}
