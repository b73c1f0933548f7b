// What a person types into the demo's chat is sent, kept, or dismissed by her.
import { accessible } from './axe.mjs';
import { shows } from './consolelib.mjs';

/** @param {import('./lib.mjs').It} it */
export async function run(it) {
  const page = await it.page(await it.browser());
  let refuses = false;
  const pubs = [];
  await page.routeWebSocket('**/ws', (near) => {
    const far = near.connectToServer();
    near.onMessage((frame) => {
      for (const text of frame.split('\n')) {
        const op = JSON.parse(text);
        if (op.op === 'pub') pubs.push(op);
        if (op.op === 'pub' && refuses) near.send(JSON.stringify({ op: 'error', id: op.id, code: 'forbidden', message: 'not today' }));
        else far.send(text);
      }
    });
  });
  await page.goto(it.args.page);
  const say = async (text) => {
    await page.getByLabel('Message').fill(text);
    await page.getByRole('button', { name: 'Send' }).dblclick();
  };
  const arrives = async (text) => {
    await page.locator('#chat [data-position]', { hasText: text }).waitFor();
    const lines = await page.locator('#chat li', { hasText: text }).allTextContents();
    it.check(lines.join() === `Zoe: ${text}`, `the chat has ${lines}`);
  };
  await shows(it, page, { '#where': /^on node/ });
  await page.getByLabel('Name').fill('Zoe');
  await page.locator('#flight').check();
  await say('from a plane');
  await shows(it, page, { '#where': 'flight mode', '#chat .waiting .meta': 'queued' });

  for (const state of ['hidden', 'visible']) {
    await page.evaluate((value) => {
      Object.defineProperty(document, 'visibilityState', { value, configurable: true });
      Object.defineProperty(document, 'hidden', { value: value === 'hidden', configurable: true });
      document.dispatchEvent(new Event('visibilitychange'));
    }, state);
  }
  await page.evaluate(() => new Promise((resolve) => {
    for (const event of ['connecting', 'live']) globalThis.tidewire.on(event, resolve);
  }));
  it.check(await page.locator('#flight').isChecked() && pubs.length === 0, 'a change of tabs has ended flight mode');
  await shows(it, page, { '#where': 'flight mode', '#chat .waiting .meta': 'queued' });

  await page.getByLabel('Message').fill('half a thought');
  await page.reload();
  await shows(it, page, { '#where': 'flight mode', '#chat .waiting .meta': 'queued' });
  await page.locator('#flight').uncheck();
  await arrives('from a plane');
  const typed = [await page.getByLabel('Name').inputValue(), await page.getByLabel('Message').inputValue()];
  it.check(typed.join() === 'Zoe,half a thought', `after the reload, the form has ${typed}`);

  // In the task that sends it, a message cannot be stored yet.
  const asksToStay = (send) => page.evaluate((sends) => {
    if (sends) document.getElementById('say').requestSubmit();
    return !dispatchEvent(new Event('beforeunload', { cancelable: true }));
  }, send);
  it.check(await asksToStay(true), 'a reload would lose a message that is not stored, without a question');
  await arrives('half a thought');
  it.check(!await asksToStay(false), 'the page asks before a reload, although nothing is unsent');

  refuses = true;
  for (const text of ['try again', 'forget it']) await say(text);
  await shows(it, page, { '#chat .refused': /try again.*not sent.*not today.*\|.*forget it/ });
  await page.reload();
  await shows(it, page, { '#chat .refused': /try again.*not sent.*not today.*\|.*forget it/, '#where': /^on node/ });
  await it.shots(page, 'page-refused');
  await accessible(it, page, 'a refused message');
  refuses = false;
  await page.getByRole('button', { name: 'Dismiss' }).last().click();
  // The second click of a double click hits the button that has taken the place of the first.
  await page.getByRole('button', { name: 'Dismiss' }).first().dispatchEvent('click', { detail: 2 });
  if (!await page.locator('#chat .refused').count()) throw new Error('a double click has dismissed two messages');
  await page.getByRole('button', { name: 'Retry' }).click();
  await arrives('try again');
  const mids = pubs.filter((op) => op.data.text === 'try again').map((op) => op.mid);
  it.check(mids.length === 2 && mids[0] === mids[1], `the attempts have the ids ${mids}`);
  await shows(it, page, { '#chat .refused, #chat .waiting': '' });
}
