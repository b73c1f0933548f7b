// A user opens the helpdesk, stops it, and does the tutorial, whose page has the same address.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { engine, until } from './engines.mjs';
import { passWithLongWait, withLongWait } from './examplelib.mjs';
import { APPS_WITHOUT_STYLE, install, releaseWithoutStyle, underOtherApps, workersAndCaches } from './otherapps.mjs';
import { relay } from './relay.mjs';

/** @param {import('./lib.mjs').It} it */
export async function run(it) {
  const { headers } = await fetch(it.args.page);
  it.check(headers.get('cache-control') === 'no-cache', 'an HTTP cache may show the helpdesk in place of the next app');

  const browser = await engine(it);
  const network = await relay(it, it.args.relay, new URL(it.args.page).host, passWithLongWait);
  network.down();
  const worker = await (await fetch(new URL('/worker.js', it.args.page))).text();
  it.check(withLongWait(worker) !== worker, "the worker's wait was not found in its script");
  await underOtherApps(browser, network, [...APPS_WITHOUT_STYLE, releaseWithoutStyle(withLongWait(worker))]);
  await install(browser, network);

  const env = { ...process.env, PORT: it.args.relay, TIDEWIRE_AUTH_JWT_SECRET_FILE: it.args.secretFile };
  const tutorial = spawn(process.execPath, ['../../examples/my-orders/server.mjs'], { env, stdio: 'ignore' });
  const exited = once(tutorial, 'exit');
  it.closers.push(() => tutorial.kill() && exited);
  await until("the tutorial's server", async () => (await fetch(network.url)).ok);
  await browser.goto(network.url);
  const title = await browser.run(() => document.title);
  it.check(title === 'Log in', `the tutorial's address shows "${title}"`);
  await until('the worker to unregister', async () => await browser.run(workersAndCaches) === 0);
}
