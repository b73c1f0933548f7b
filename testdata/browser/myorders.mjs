import { patiently } from './lib.mjs';

// On the page of examples/my-orders, users see all their own orders after they log in, and then
// each change.
export async function run(it) {
  const context = await it.browser();
  const page = await it.page(context);
  await patiently(() => page.goto(it.args.page)); // the page's server is starting
  const logIn = async (user) => {
    await page.getByLabel('Name').fill(user);
    await page.getByRole('button', { name: 'Log in' }).click();
    await it.until(`the orders of ${user}`, page, () => document.querySelectorAll('#orders li').length > 0);
    return (await page.locator('#orders li').allTextContents()).sort();
  };
  const [book, lamp, ...more] = await logIn('anna');
  it.check(book === 'book: paid' && /^lamp: /.test(lamp) && !more.length, `anna sees ${[book, lamp, ...more]}`);
  await it.until('a change', page, (before) => [...document.querySelectorAll('#orders li')].every((li) => li.textContent !== before), lamp);
  await it.shot(page, 'my-orders');
  await page.getByRole('link', { name: 'Log out' }).click();
  const bens = await logIn('ben');
  it.check(bens.join() === '<b>chair: new', `ben sees ${bens}`);

  // These have no orders, and ids as identity providers make them. A warning would be a problem of the page.
  for (const user of it.args.newUsers) {
    await page.getByRole('link', { name: 'Log out' }).click();
    let isLive = false;
    page.once('websocket', (ws) => ws.on('framereceived', ({ payload }) => { isLive ||= payload.includes('"op":"live"'); }));
    await page.getByLabel('Name').fill(user);
    await page.getByRole('button', { name: 'Log in' }).click();
    await it.settles((check) => check(isLive, `the list of ${user} does not become live`));
  }
}
