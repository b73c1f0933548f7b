// If the admin port requires a token, the console asks for it, and refuses a wrong one. With the
// right one it shows everything and can subscribe, also after a reload. No script can read the
// token.
import { accessible } from './axe.mjs';
import { openView } from './consolelib.mjs';

export async function run(it) {
  const context = await it.browser();
  const page = await it.page(context, it.args.admin);
  await it.until('to be asked', page, () => document.getElementById('login').open);
  it.check(new URL(page.url()).pathname === '/console/', `at ${page.url()}`);
  it.check(await page.evaluate(() => document.querySelectorAll('#node-list .card').length === 0), 'a node is shown before the login');
  const enter = async (token) => {
    await page.getByLabel('TIDEWIRE_ADMIN_TOKEN').fill(token);
    await page.getByRole('button', { name: 'Log in' }).click();
  };
  await enter('not the token at all');
  await it.until('the wrong one to be refused', page, () => document.getElementById('login-why').textContent.includes('wrong token'));
  await it.shots(page, 'console-login');
  await accessible(it, page, 'the login');
  await enter(it.args.token);
  const shown = () => !document.getElementById('login').open && document.querySelectorAll('#node-list .card').length === 1 && document.getElementById('silent').hidden;
  await it.until('the console', page, shown);
  await openView(page, 'Topics');
  await page.getByLabel('Subject').first().fill('/none/k');
  await page.getByRole('button', { name: 'Subscribe', exact: true }).click();
  await it.until('an answer over its WebSocket', page, () => /bad_subject/.test(document.getElementById('log').textContent));
  const readable = await page.evaluate(() => document.cookie + JSON.stringify(localStorage) + JSON.stringify(sessionStorage) + location.href + document.documentElement.outerHTML);
  it.check(!readable.includes('tidewire_admin') && !readable.includes(it.args.token), 'a script can read the cookie or the token');
  await page.reload();
  await it.until('the console after a reload', page, shown);

  // A login in another tab also ends this tab's dialog, which would otherwise cover the data.
  const cookies = await context.cookies();
  await context.clearCookies();
  await it.until('to be asked again', page, () => document.getElementById('login').open);
  await context.addCookies(cookies);
  await it.until('the console after a login elsewhere', page, shown);
}
