import { EventEmitter } from 'node:events';
import { Stream, number } from './lib.mjs';

// recordFrames runs in the page, and writes its frames to sessionStorage. Playwright cannot be the judge of a reload,
// because it does not report the last frames that a page gets while the next one is loading.
function recordFrames() {
  const record = (...entry) => {
    const n = Number(sessionStorage.getItem('frames'));
    sessionStorage.setItem(`frame ${n}`, JSON.stringify(entry));
    sessionStorage.setItem('frames', n + 1);
  };
  globalThis.WebSocket = class extends WebSocket {
    #id = Math.random();

    constructor(...args) {
      super(...args);
      this.addEventListener('message', ({ data }) => record(this.#id, 'framereceived', data));
    }

    send(data) {
      record(this.#id, 'framesent', data);
      super.send(data);
    }
  };
}

// recordedStream returns a Stream that has got the frames of recordFrames.
async function recordedStream(page) {
  const entries = await page.evaluate(() => Array.from({ length: sessionStorage.frames }, (_, n) => sessionStorage[`frame ${n}`]));
  const source = new EventEmitter(), stream = new Stream(source), sockets = new Map();
  for (const [id, event, payload] of entries.map((text) => JSON.parse(text))) {
    if (!sockets.has(id)) source.emit('websocket', sockets.set(id, new EventEmitter()).get(id));
    sockets.get(id).emit(event, { payload });
  }
  return stream;
}

// After a reload, the page continues where it was. It misses no record, and shows again what it
// showed before.
export async function run(it) {
  const context = await it.browser();
  const page = await it.page(context);
  const stream = new Stream(page);
  await page.addInitScript(recordFrames);
  await page.goto(it.args.page);
  await stream.more(100);
  await page.getByLabel('Message').fill('before the reload');
  await page.getByLabel('Message').press('Enter');
  const arrived = page.locator('#chat [data-position]', { hasText: 'before the reload' });
  await arrived.waitFor();
  for (let i = 1; i <= 3; i++) {
    const before = stream.sent.length;
    await page.reload();
    await stream.more(50);
    const subs = stream.sent.slice(before).filter((op) => op.op === 'sub' && op.subject === '/prices/*');
    it.check(subs.length === 1 && subs[0].resume?.length === 4, `reload ${i} subscribed with ${JSON.stringify(subs)}`);
  }
  await it.until('the resume to be reported', page, () => document.getElementById('events').textContent.includes('reloaded, resumed on'));
  await arrived.waitFor();
  it.check((await page.locator('#chat').textContent()).split('before the reload').length === 2, 'the message is there more than once');
  (await recordedStream(page)).judge(it, 'over reloads');
  for (const what of ['missed', 'repeated']) it.check(await number(page, what) === 0, `the page says that records were ${what}: ${await number(page, what)}`);
}
