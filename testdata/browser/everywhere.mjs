// What must work in Chromium, Firefox and WebKit: the app of examples/my-orders-react, event streams that are cut, and the store.
import { readFileSync } from 'node:fs';
import { device } from './device.mjs';
import { engine, until } from './engines.mjs';
import { DATE, passWithLongWait, setForeignCookies, underFaults } from './examplelib.mjs';
import { underOtherApps } from './otherapps.mjs';
import { relay } from './relay.mjs';

export async function run(it) {
  const browser = await engine(it);
  const network = await relay(it, it.args.ports.page, it.args.app);
  await until('the app to be served', async () => (await fetch(network.url)).ok);
  await myOrders(it, browser, network);
  await cutEvents(it, browser);
  await streamOfTheDocs(it, browser);
  await device(it, browser);
  await otherApps(it, browser);
}

// The other apps get an origin of their own, because the first one keeps the worker with the usual wait.
async function otherApps(it, browser) {
  const network = await relay(it, it.args.ports.otherApps, it.args.app, passWithLongWait);
  const worker = await (await fetch(`${network.url}/worker.js`)).text();
  it.check(worker.includes('WAIT_MS = 60e3'), "the worker's wait was not found in its script");
  network.down();
  await underOtherApps(browser, network);
}

// The user has the orders 10 to 21. Number 12 is a "lamp, red", the others are books. Number 3 is a "Tent", and
// number 2 has no fields that are text.
async function myOrders(it, { goto, run, shot }, page) {
  const { engine: user, ports } = it.args;
  const node = await relay(it, ports.node, it.args.node);
  const read = () => ({
    status: document.querySelector('[role=status]')?.textContent.split(',')[0],
    rows: [...document.querySelectorAll('li')].map((li) => li.firstChild.textContent + (li.className ? '?' : '')),
    error: document.querySelector('[role=alert]')?.textContent,
  });
  const shows = async (status, rows) => {
    const want = JSON.stringify({ status, rows, error: '' });
    await until(want, async () => {
      const got = JSON.stringify(await run(read));
      if (got !== want) throw new Error(got);
      return true;
    });
  };
  const click = (selector) => run((selector) => document.querySelector(selector).click(), selector);
  const type = (text) => run((text) => {
    const input = document.querySelector('input');
    Object.getOwnPropertyDescriptor(HTMLInputElement.prototype, 'value').set.call(input, text);
    input.dispatchEvent(new Event('input', { bubbles: true }));
  }, text);
  const stored = () => run(() => new Promise((resolve) => {
    indexedDB.open('tidewire').onsuccess = ({ target: { result: db } }) => {
      db.transaction('items').objectStore('items').getAllKeys().onsuccess = ({ target }) => resolve(target.result);
      db.close();
    };
  }));
  const says = (text) => until(text, () => run((text) => document.body.textContent.includes(text), text));
  const isQueued = () => says('cancellation queued');
  const cancel = (item) => run((item) => [...document.querySelectorAll('li')].find((li) => li.textContent.includes(item)).querySelector('button').click(), item);
  const goOnline = async () => {
    await node.up();
    await run(() => void dispatchEvent(new Event('online')));
  };
  const openTab = async () => {
    await run(() => void document.body.append(Object.assign(document.createElement('iframe'), { src: '/' })));
    await until('the second tab', () => run(() => !!frames[0].document.querySelector('li')));
  };
  const orders = Array.from({ length: 12 }, (_, i) => `#${21 - i} ${i === 9 ? 'lamp, red' : `book ${21 - i}`}: new`);
  orders.push('#3 Tent: new', '#2 {"toString":1}: ?');

  await goto(page.url);
  await until('the login', () => run(() => !!document.querySelector('form') && !!navigator.serviceWorker.controller));
  // The worker has not served this page from its copy. One that the browser has restarted thinks so of every page.
  page.down();
  const script = await run(() => fetch('/app.js', { cache: 'no-store' }).then(({ status }) => status, String));
  it.check(script === 200, `a stored file for a page that the worker does not know: ${script}`);
  await page.up();
  await run(setForeignCookies);
  await type(user);
  await click('form button');
  await shows('live', orders.slice(0, 5));
  await click('#more');
  await shows('live', orders.slice(0, 10));

  await run(() => new MutationObserver(() => (window.wasEmpty ||= !document.querySelector('li'))).observe(document.body, { childList: true, subtree: true }));
  await type('lamp, r');
  await shows('live', ['#12 lamp, red: new']);
  await type('');
  await shows('live', orders.slice(0, 10));
  it.check(!await run(() => window.wasEmpty), 'the list was empty while the filter changed');

  // The Go test checks that only the first of these clicks sends a request.
  await run(() => {
    const buttons = document.querySelectorAll('li button');
    buttons[0].click();
    buttons[0].click();
    buttons[6].dispatchEvent(new MouseEvent('click', { bubbles: true, detail: 2 }));
  });
  orders[0] = '#21 book 21: cancelled';
  await shows('live', orders.slice(0, 10));

  page.down();
  node.down();
  await shows('offline', orders.slice(0, 10));
  await click('li button');
  orders[1] = '#20 book 20: new?';
  await shows('offline', orders.slice(0, 10));
  await isQueued();
  it.check((await stored()).some((key) => key.includes('/out/')), 'a queued cancellation is not stored');
  await run(() => void (window.isOld = true));
  await goto(`${page.url}/?again`);
  await shows('offline', orders.slice(0, 10));
  it.check(!await run(() => window.isOld), 'the page was not loaded again');
  it.check(DATE.test(await run(() => document.querySelector('[role=status]').textContent)), 'the age of the list has no date');
  await shot('my-orders-offline');
  await type('lamp');
  await shows('offline', ['#12 lamp, red: new']);
  await says('Only the orders on this device were searched.');
  await shot('my-orders-offline-search');
  await underFaults(page, async (fault) => {
    await goto(`${page.url}/?${encodeURIComponent(fault)}`);
    await shows('offline', orders.slice(0, 10));
  });

  // A frame is a second tab with the same store. Without a network both show the publish, because either may send it.
  await run(() => void document.body.append(Object.assign(document.createElement('iframe'), { src: '/' })));
  await until('the second tab', () => run(() => frames[0].document.querySelectorAll('li').length === 10));
  await until('the publish in the second tab', () => run(() => !!frames[0].document.querySelector('.unsaved')));

  await page.up();
  await node.up();
  await run(() => [window, frames[0]].forEach((tab) => tab.dispatchEvent(new Event('online'))));
  orders[1] = '#20 book 20: cancelled';
  await shows('live', orders.slice(0, 10));
  await until('the second tab to have it', () => run(() => frames[0].document.body.textContent.includes('book 20: cancelled')));
  await click('#more');
  await shows('live', orders);
  for (const [text, row] of [['Lamp', orders[9]], ['tent', orders[12]], ['lamp ', orders[9]]]) {
    await type(text);
    await shows('live', [row]);
  }
  await type('');
  await shows('live', orders);

  // A cancellation that was made long ago is handed back.
  await run(() => {
    const { now } = Date;
    Date.now = () => now() - 2 * 86_400_000;
    document.querySelector('li button').click();
    Date.now = now;
  });
  const refusal = () => run(() => document.querySelector('.refused')?.textContent);
  await until('the refusal', refusal);
  await shows('live', orders);
  await goto(`${page.url}/?refused`);
  await until('the refusal after a reload', async () => /^#19 book 19 was not cancelled/.test(await refusal()));
  await shot('my-orders-refused');
  await click('.refused button');
  await until('no refusal', async () => !await refusal());

  // The shop sends an order while its cancellation waits. The refusal shows in both tabs, and after a reload.
  await says('live');
  await openTab();
  node.down();
  await says('offline');
  await cancel('book 18');
  await isQueued();
  await fetch(`${it.args.shipping}?key=${user}/18`);
  await goOnline();
  const tooLate = '#18 book 18 was not cancelled: it has already been sent';
  await says(tooLate);
  await until('the refusal in the second tab', () => run((text) => frames[0].document.body.textContent.includes(text), tooLate));
  await goto(`${page.url}/?sent`);
  await says(tooLate);
  await says('book 18: sent');
  await shot('my-orders-sent');
  await click('.refused button');
  await until('no refusal', async () => !await refusal());

  // The backend forgets the session, as at a restart. What waits is sent after the next login.
  node.down();
  await says('offline');
  await cancel('book 17');
  await isQueued();
  await run(() => fetch('/logout', { method: 'POST' }).then(() => {}));
  await node.up();
  await goto(`${page.url}/?ended`);
  await says(`Your session has ended. Log in as ${user} to send your cancellations.`);
  it.check(!await run(() => document.querySelector('li, [role=status]')?.textContent), 'an ended session shows orders or a connection');
  await shot('my-orders-ended');
  await click('form button');
  await says('book 17: cancelled');
  await until('nothing to wait', () => run(() => !document.querySelector('.unsaved')));

  // A logout asks first, even if the cancellation waits in another tab. Then it ends that tab too.
  await openTab();
  node.down();
  await says('offline');
  await run(() => frames[0].document.querySelector('li button').click());
  await until('the cancellation in the second tab', () => run(() => frames[0].document.body.textContent.includes('cancellation queued')));
  await until('this tab to hear of it', () => run(() => document.body.textContent.includes('cancellation queued')));
  await run(() => void (window.confirm = (question) => !(window.question = question)));
  await click('#logout');
  await until('the question', () => run(() => window.question));
  it.check((await stored()).some((key) => key.includes('/out/')), 'a logout that was declined has deleted the cancellation');
  // The page would take its frame away when it loads again, so the frame logs out, and the page is the other tab.
  await run(() => {
    frames[0].confirm = () => true;
    frames[0].document.querySelector('#logout').click();
  });
  await until('the login', () => run(() => !!document.querySelector('form') && !document.querySelector('#logout')));
  it.check(!await run(() => localStorage.length), 'the logout leaves items in localStorage');
  await until('an empty store', async () => !(await stored()).length);
}

const publish = (it, subject, n) => until('a publish', async () => (await fetch(`http://${it.args.open}/publish?subject=${subject}`, {
  method: 'POST', body: JSON.stringify({ n }), headers: { 'Idempotency-Key': `${subject} ${n}` },
})).ok);

// Three streams are cut within their second record: in its data, after its data, and in its id.
async function cutEvents(it, { run }) {
  const subject = `/chat/${it.args.engine}/cut`;
  const MARK = '"n":2';
  const places = [(text) => text.indexOf(MARK), (text) => text.indexOf('\n', text.indexOf(MARK)) + 1, (text) => text.indexOf('\n\n', text.indexOf(MARK)) - 4];
  let cuts = 0;
  const relays = await Promise.all(places.map((place, i) => {
    let isCut = false;
    return relay(it, it.args.ports.cuts[i], it.args.open, (piece, client, node) => {
      const text = piece.toString('latin1');
      if (isCut || !text.includes(MARK)) return true;
      isCut = true;
      cuts++;
      client.write(piece.subarray(0, place(text)));
      node.removeAllListeners('data');
      setTimeout(() => node.destroy(), 500); // so that the browser reads the piece before the end
      return false;
    });
  }));
  await run((urls) => {
    window.streams = urls.map((url) => {
      const stream = { got: [], source: new EventSource(url) };
      stream.source.addEventListener('live', () => (stream.isLive = true));
      stream.source.addEventListener('msg', ({ data }) => stream.got.push(/^\{.*"data":\{"n":(\d)\}.*\}$/.exec(data)?.[1] ?? data));
      return stream;
    });
  }, relays.map(({ url }) => `${url}/sse?subject=${subject}`));
  await until('three streams', () => run(() => window.streams.every((s) => s.isLive)));
  for (const n of [1, 2, 3]) {
    await publish(it, subject, n);
    await until(`record ${n}`, () => (n === 2 ? cuts === 3 : run((n) => window.streams.every((s) => s.got.includes(`${n}`)), n)));
  }
  const got = await run(() => window.streams.map((s) => (s.source.close(), s.got.join())));
  it.check(got.every((text) => text === '1,2,3'), `streams that were cut got ${got.join(' | ')}`);
}

// The code of docs/clients.md continues a stream of another origin after its node was out of reach.
async function streamOfTheDocs(it, { run }) {
  const subject = `/chat/${it.args.engine}/docs`;
  const node = await relay(it, it.args.ports.docs, it.args.open);
  const [code] = /^let place = '';$.*?^follow\(\);$/ms.exec(readFileSync(new URL('../../docs/clients.md', import.meta.url), 'utf8'));
  await run((code) => {
    Object.assign(window, { got: [], attempts: 0 });
    class Counted extends EventSource {
      constructor(url) {
        super(url);
        window.attempts++;
        this.addEventListener('live', () => (window.isLive = true));
      }
    }
    new Function('show', 'EventSource', code)((m) => window.got.push(m.data.n), Counted);
  }, code.replace('https://example.com/sse?subject=/prices/*', `${node.url}/sse?subject=${subject}`).replace('5000', '200'));
  await until('the stream', () => run(() => window.isLive));
  node.down();
  await publish(it, subject, 1);
  await until('an attempt that fails', () => run(() => window.attempts > 2));
  await node.up();
  await publish(it, subject, 2);
  await until('the second record', () => run(() => window.got.includes(2)));
  const got = await run(() => window.got.join());
  it.check(got === '1,2', `the stream of the docs got ${got}`);
}
