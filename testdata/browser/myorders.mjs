import { DATE, setForeignCookies } from './examplelib.mjs';
import { patiently } from './lib.mjs';

// On the page of examples/my-orders, users see all their own orders after they log in, and then
// each change.
export async function run(it) {
  const context = await it.browser();
  const page = await it.page(context);
  await patiently(() => page.goto(it.args.page)); // the page's server is starting
  await page.evaluate(setForeignCookies);
  const logIn = async (user) => {
    await page.getByLabel('Name').fill(user);
    await page.getByRole('button', { name: 'Log in' }).click();
    await it.until(`the orders of ${user}`, page, () => document.querySelectorAll('#orders li').length > 0);
    return page.locator('#orders li').allTextContents();
  };
  const [lamp, book, odd, ...more] = await logIn('anna');
  it.check(book === '#2 book: paid' && /^#1 lamp: /.test(lamp) && !more.length, `anna sees ${[book, lamp, ...more]}`);
  it.check(odd === '#10 {"toString":1}: ?', `the last order is ${odd}`);
  await it.until('a change', page, (before) => [...document.querySelectorAll('#orders li')].every((li) => li.textContent !== before), lamp);
  await it.shots(page, 'my-orders');

  // Her token is still valid after the logout, so her second tab would go on getting her orders.
  const second = await it.page(context, it.args.page);
  await second.locator('#orders li').first().waitFor();
  await page.getByRole('link', { name: 'Log out' }).click();
  await second.getByRole('button', { name: 'Log in' }).waitFor();
  await second.close();
  const bens = await logIn('ben');
  it.check(bens.join() === '#4 <b>chair: new', `ben sees ${bens}`);

  // These have no orders, and ids as identity providers make them. A warning would be a problem of the page.
  for (const user of it.args.newUsers) {
    await page.getByRole('link', { name: 'Log out' }).click();
    let isLive = false;
    page.once('websocket', (ws) => ws.on('framereceived', ({ payload }) => { isLive ||= payload.includes('"op":"live"'); }));
    await page.getByLabel('Name').fill(user);
    await page.getByRole('button', { name: 'Log in' }).click();
    await it.settles((check) => check(isLive, `the list of ${user} does not become live`));
    await page.getByText('You have no orders.').waitFor();
  }
  await nodeIsDown(it, page);
}

// Without a node the page says so, and does not look like that of a customer without orders.
async function nodeIsDown(it, page) {
  let isDown = true, connected;
  await page.routeWebSocket(/./, (socket) => (isDown ? socket.close() : (connected = socket).connectToServer()));
  await page.reload();
  await page.getByText('No connection').waitFor();
  it.check(await page.getByRole('status').textContent() === 'Your orders are not loaded yet.', 'the page does not say that the orders are missing');
  await it.shots(page, 'my-orders-down');
  isDown = false;
  await page.evaluate(() => dispatchEvent(new Event('online')));
  await page.getByText('You have no orders.').waitFor();
  it.check(await page.getByText('No connection').count() === 0, 'the page still says that it has no connection');
  isDown = true;
  await connected.close();
  await page.getByRole('status').getByText(DATE).waitFor();
}
