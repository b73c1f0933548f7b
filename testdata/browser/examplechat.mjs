/**
 * In a chat of clients/js/examples, a message survives a reload without a network. If it is refused, it stays, and its
 * retry has the same message id.
 * @param {import('./lib.mjs').It} it
 * @param {import('playwright-core').BrowserContext} context
 * @param {string} address
 * @param {string} name
 */
export async function chat(it, context, address, name) {
  const text = `Hello from the example ${name}`;
  const page = await it.page(context);
  const mids = [];
  let isDown = true;
  // The page gets a room of its own, because other scenarios count the messages of /chat/general.
  await page.routeWebSocket(/./, (socket) => {
    if (isDown) return socket.close();
    const node = socket.connectToServer();
    node.onMessage((frame) => socket.send(frame.replaceAll('/chat/examples', '/chat/general')));
    socket.onMessage((frame) => node.send(frame.split('\n').map((op) => {
      const isFirstAttempt = op.includes(text) && mids.push(JSON.parse(op).mid) === 1;
      return op.replace('/chat/general', isFirstAttempt ? '/prices/refused' : '/chat/examples');
    }).join('\n')));
  });
  await page.goto(address);
  await page.getByLabel('message').fill(text);
  // In the task that sends it, a message cannot be stored yet.
  await page.evaluate(() => {
    globalThis.asksToStay = () => !dispatchEvent(new Event('beforeunload', { cancelable: true }));
    addEventListener('submit', () => { globalThis.hasAsked = globalThis.asksToStay(); }, { once: true });
  });
  await page.getByRole('button', { name: 'send' }).dblclick();
  await page.getByText(`${text} (queued)`).waitFor();
  const asks = String(await page.evaluate(() => [globalThis.hasAsked, globalThis.asksToStay()]));
  it.check(asks === 'true,false', `${name}: before and after the message is stored, a reload asks: ${asks}`);
  isDown = false;
  await page.reload();
  await page.getByRole('button', { name: 'try again' }).waitFor();
  await page.reload();
  await page.getByRole('button', { name: 'try again' }).waitFor();
  await page.setViewportSize({ width: 375, height: 553 });
  await it.shot(page, `example-${name}-refused`);
  await page.getByRole('button', { name: 'try again' }).click();
  await page.locator('ol li', { hasText: text }).waitFor();
  await it.until('nothing to be unsent', page, () => !document.querySelector('#unsent li'));
  it.check(mids.length >= 2 && new Set(mids).size === 1, `${name}: the attempts have the message ids ${mids}`);
  await oddMessage(it, page);
  await page.close();
}

/** @type {(it: import('./lib.mjs').It, page: import('playwright-core').Page) => Promise<void>} */
async function oddMessage(it, page) {
  const body = JSON.stringify({ text: { toString: 1 }, id: crypto.randomUUID() });
  await fetch(`http://${it.args.clients[0]}/publish?subject=/chat/examples`, { method: 'POST', body });
  await page.locator('ol li', { hasText: body }).waitFor();
}
