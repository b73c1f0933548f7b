// With two of three nodes down, a new window waits for them. Its main button starts one, and then waits too.
import { shows } from './consolelib.mjs';

/** @param {import('./lib.mjs').It} it */
export async function run(it) {
  for (const node of ['n2', 'n3']) {
    await it.demo('crash', node);
    await it.reaches(node, 'stopped');
  }
  await it.settles(async (check) => {
    const answer = await fetch(new URL('/sse?subject=/chat/general', it.args.page));
    await answer.body.cancel();
    check(answer.status === 503, 'the last node still accepts clients');
  });
  const page = await it.page(await it.browser());
  const refused = new Promise((resolve) => page.on('websocket', (socket) => socket.on('close', resolve)));
  await page.goto(it.args.page);
  await refused;
  const emptyChat = () => page.locator('#chat').evaluate((chat) => getComputedStyle(chat, '::before').content);
  // The list has its error only at times, so the card must be read at the same moment.
  const duringError = await page.waitForFunction(() => globalThis.tidewire?.list('/orders/anna/*').get().error &&
    document.getElementById('orders-state').textContent).then((text) => text.jsonValue());
  it.check(duringError === 'waiting for the nodes…', `while their list has an error, the orders say ${duringError}`);
  await shows(it, page, { '#where': '2 nodes down', '#orders-state': 'waiting for the nodes…' });
  it.check(await emptyChat() === '"Waiting for the nodes…"', `the chat says ${await emptyChat()}`);
  await it.shot(page, 'page-new-window-waits');

  // The status hides that the nodes are ready, so that the wait lasts for as long as the test needs it.
  await page.route('**/demo/status', async (route) => {
    const status = await route.fetch().then((answer) => answer.json(), () => undefined);
    for (const node of status?.nodes ?? []) node.ready = false;
    await (status ? route.fulfill({ json: status }) : route.abort());
  });
  await shows(it, page, { '#stop-here[aria-disabled=false]': 'Start n2 again' });
  await page.locator('#stop-here').press('Enter');
  await shows(it, page, { '#orders-state': 'live', '#stop-here[aria-disabled=true]:focus': 'Waiting for the nodes…' });
  await page.keyboard.press('Enter');
  it.check(!/crashing/.test(await page.locator('#events').textContent()), 'the waiting button has crashed a node');
  await it.shot(page, 'page-button-waits');
  await page.unrouteAll({ behavior: 'wait' });
  await shows(it, page, { '#stop-here[aria-disabled=false]:focus': 'Crash the node you are on' });
  await it.demo('start', 'n3');
  await it.reaches('n3', 'running');
}
