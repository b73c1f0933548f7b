// The demo's page says so when the browser goes offline, although nothing closes its connection.
import { shows } from './consolelib.mjs';

const ONLINE = { '#where:not(.off)': /^on node/, '#orders-state': 'live' };

/** @param {import('./lib.mjs').It} it */
export async function run(it) {
  const context = await it.browser();
  const page = await it.page(context, it.args.page);
  await shows(it, page, ONLINE);
  await context.setOffline(true);
  await shows(it, page, { '#where.off': 'offline', '#orders-state': /^offline, as of/ });
  await shows(it, page, { '#events': /the browser is offline/ }); // The demo may still run, so it gets no blame.
  await it.shot(page, 'page-offline');
  await context.setOffline(false);
  await shows(it, page, ONLINE);

  // A laptop without a network is offline too, but still reaches the demo on its loopback interface.
  await page.evaluate(() => {
    Object.defineProperty(navigator, 'onLine', { value: false });
    dispatchEvent(new Event('offline'));
  });
  await shows(it, page, ONLINE);
}
