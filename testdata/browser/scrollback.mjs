import { Stream } from './lib.mjs';

const numbers = async (page) => ((await page.locator('#chat').textContent()).match(/(?<=old )\d+/g) ?? []).join();
const from = (first) => Array.from({ length: 71 - first }, (_, i) => first + i).join();

// The chat opens with its last 20 of the 70 messages that the test has written. Its button brings the earlier ones,
// each once and in order, also after a reload.
export async function run(it) {
  const context = await it.browser();
  const first = await it.page(context);
  await first.goto(it.args.page);
  await it.until('the last message', first, () => document.getElementById('chat').textContent.includes('old 70.'));

  const page = await it.page(context);
  const stream = new Stream(page);
  const button = page.getByRole('button', { name: 'Show earlier messages' });
  const shows = async (oldest) => {
    await it.until(`message ${oldest}`, page, (n) => [n, 70].every((i) => document.getElementById('chat').textContent.includes(`old ${i}.`)), oldest);
    it.check(await numbers(page) === from(oldest), `the chat has ${await numbers(page)}, not ${oldest} to 70`);
  };
  await page.goto(it.args.page);
  await shows(51);
  const sub = stream.sent.find((op) => op.op === 'sub' && op.subject === '/chat/general');
  it.check(sub?.last === 20 && !sub.history, `the chat subscribed with ${JSON.stringify(sub)}`);

  await button.click();
  await shows(31);
  const isInView = await page.locator('#chat li', { hasText: 'old 51.' }).evaluate((li) => {
    const [line, box] = [li, document.getElementById('chat-log')].map((e) => e.getBoundingClientRect());
    return line.top >= box.top && line.bottom <= box.bottom;
  });
  it.check(isInView, 'the line that was the first has left the view');

  await page.locator('#flight').check();
  await button.click();
  it.check(await page.locator('#earlier-note').textContent() === 'Earlier messages need a connection.', 'flight mode gets no note');
  await it.shots(page, 'page-earlier-in-flight');
  await page.locator('#flight').uncheck();

  // The page restores its lines, and scrolling back continues before them.
  await page.reload();
  await shows(31);
  await page.locator('#where', { hasText: 'on node' }).waitFor();
  while (await button.isVisible()) {
    const lines = await page.locator('#chat li').count();
    await button.click();
    await page.waitForFunction((n) => document.getElementById('chat').childElementCount > n || document.getElementById('earlier').hidden, lines);
  }
  await shows(1);
  const note = await page.locator('#earlier-note').textContent();
  it.check(note === 'This is the start of the chat.', `the chat ends with "${note}"`);
}
