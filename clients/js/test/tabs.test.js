// Tabs that share a store know of each other's publishes, and a page that is left does not wait for its store.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { useLocks } from './support/locks.js';
import { eventually, once } from './support/stand.js';
import { jwt, keysOf, memoryStore, table, written } from './support/table.js';

const valuesOf = (k) => k.pending.map((p) => p.value).join();

async function tabs(t, store = memoryStore()) {
  const { node, client } = await table(t);
  const open = async (options) => {
    const k = client({ store, storeKey: 'anna', replies: '/replies/anna', ...options });
    await once(k, 'live');
    await k.dismiss('no such publish'); // This call waits until the store has been read.
    return k;
  };
  return { node, store, open };
}

for (const hasLocks of [true, false]) {
  const locks = hasLocks ? 'with locks' : 'without locks';

  test(`${locks}, a tab lists the publishes of another, and sends them once that is closed`, async (t) => {
    useLocks(t, hasLocks);
    const { node, open } = await tabs(t);
    const [idle, k] = [await open(), await open()];
    let shown;
    idle.on('pending', () => (shown = valuesOf(idle)));
    await k.pause();
    for (const n of [1, 2]) k.publish('/t/a', n).catch(() => {});
    await eventually('listed', () => shown === '1,2');
    await sleep(100);
    assert.deepEqual([node.pubs, idle.pending.map((p) => p.isStored)], [[], [true, true]]);
    await k.close();
    await eventually('sent', () => shown === '');
    assert.deepEqual(node.pubs.map((op) => op.data), [1, 2]);
  });

  test(`${locks}, an idle tab does not read the store while another one publishes`, async (t) => {
    useLocks(t, hasLocks);
    const { store, open } = await tabs(t);
    let calls = 0;
    const [idle, k] = [await open({ store: memoryStore(store.items, async () => calls++) }), await open()];
    const shown = new Set();
    idle.on('pending', () => shown.add(valuesOf(idle)));
    await sleep(100);
    calls = 0;
    for (const n of [1, 2, 3]) await k.publish('/t/a', n);
    await sleep(100);
    assert.deepEqual([calls, ['1', '2', '3'].every((n) => shown.has(n)), idle.pending], [0, true, []]);
  });

  test(`${locks}, a tab lists nothing of a different store with the same name`, async (t) => {
    useLocks(t, hasLocks);
    const { open } = await tabs(t);
    const [other, k] = [await open({ store: memoryStore() }), await open()];
    await k.pause();
    k.publish('/t/a', 1).catch(() => {});
    await eventually('stored', () => k.pending[0].isStored);
    await sleep(100);
    assert.deepEqual(other.pending, []);
  });

  test(`${locks}, a tab follows another one's request to its end, beside one that goes on`, async (t) => {
    useLocks(t, hasLocks);
    const { node, open } = await tabs(t);
    const [idle, k] = [await open(), await open()];
    const states = () => idle.pending.map((p) => `${p.mid} ${p.state}`).join();
    k.request('/commands/1', 1, { mid: 'a' }).catch(() => {});
    const replied = k.request('/commands/1', 2, { mid: 'b' });
    await eventually('sent', () => states() === 'a sent,b sent');
    node.put('/replies/anna/b', 'done');
    await replied;
    await eventually('one has ended', () => states() === 'a sent');
    await idle.dismiss('a');
    await eventually('given up', () => !states() && !k.pending.length);
    assert.equal(node.pubs.length, 2);
  });

  test(`${locks}, a tab can withdraw what another one has published`, async (t) => {
    useLocks(t, hasLocks);
    const { node, open } = await tabs(t);
    const [idle, k] = [await open(), await open()];
    await k.pause();
    const aborted = assert.rejects(k.publish('/t/a', 1, { mid: 'a' }), { code: 'aborted' });
    await eventually('listed', () => idle.pending.length);
    assert.equal(await idle.withdraw('a'), true);
    await aborted;
    assert.deepEqual([node.pubs, idle.pending], [[], []]);
  });

  test(`${locks}, no other tab sends what a slow logout deletes`, async (t) => {
    useLocks(t, hasLocks);
    const { node, store, open } = await tabs(t);
    let delayMs = 0;
    const [idle, k] = [await open(), await open({ store: memoryStore(store.items, () => sleep(delayMs)) })];
    await k.pause();
    k.publish('/t/a', 1).catch(() => {});
    await eventually('listed', () => idle.pending.length);
    delayMs = 30;
    await k.logout();
    assert.deepEqual([node.pubs, idle.pending, store.items.size], [[], [], 0]);
  });
}

// page makes this process a page, whose store answers no call once the page is left. The calls that it has got by then
// take effect, as those of IndexedDB do.
async function page(t, options, ofNode) {
  const target = new EventTarget();
  const globals = { document: Object.assign(new EventTarget(), { visibilityState: 'visible' }) };
  for (const name of ['addEventListener', 'removeEventListener']) globals[name] = target[name].bind(target);
  useLocks(t);
  const store = memoryStore();
  let back;
  const stalling = Object.fromEntries(['getItem', 'setItem', 'removeItem', 'getAllKeys'].map((name) => [name, async (...args) => {
    const result = await store[name](...args);
    await back?.promise;
    return result;
  }]));
  t.after(() => back?.resolve());
  const { node, open } = await tabs(t, store);
  Object.assign(node, ofNode);
  Object.assign(globalThis, globals);
  t.after(() => Object.keys(globals).forEach((name) => delete globalThis[name]));
  const k = await open({ store: stalling, ...options });
  const leave = () => {
    back = Promise.withResolvers();
    target.dispatchEvent(new Event('pagehide'));
  };
  const comeBack = () => {
    back.resolve();
    target.dispatchEvent(new Event('pageshow'));
  };
  return { node, store, open, k, leave, comeBack };
}

test('a page that is left sends its publishes in order, and the next page knows of these attempts', async (t) => {
  const { node, store, open, k, leave } = await page(t);
  const publish = (subject, n) => void k.publish(subject, n).catch(() => {});
  publish('/t/click', 1);
  publish('/t/click', 2);
  node.losesAnswers = true;
  leave();
  publish('/t/pagehide', 3);
  publish('/t/pagehide', 4);
  await eventually('written', () => written(node).join() === '1,2,3,4');
  node.losesAnswers = false;
  // Another key keeps the next page apart from the locks and messages of the first, which would have ended with it.
  await open({ store: memoryStore(new Map(Array.from(store.items, ([key, text]) => [key.replace('/anna/', '/next/'), text]))), storeKey: 'next' });
  await eventually('all are retried', () => node.pubs.length === 8);
  assert.deepEqual([written(node), node.pubs.slice(4).map((op) => op.tried?.length)], [[1, 2, 3, 4], [2, 2, 2, 2]]);
});

test('a page that comes back from the cache has written each publish once, and empties its store', async (t) => {
  const { node, store, k, leave, comeBack } = await page(t);
  const acked = [1, 2].map((n) => k.publish('/t/a', n));
  leave();
  await acked[0];
  comeBack();
  await acked[1];
  await eventually('empty', () => !keysOf(store, 'out').length);
  assert.deepEqual(node.pubs.map((op) => op.data), [1, 2]);
});

test('a publish in pagehide asks for no lock, which would keep the page out of the cache', async (t) => {
  const { node, store, k, leave, comeBack } = await page(t);
  const request = t.mock.method(navigator.locks, 'request');
  leave();
  const acked = k.publish('/t/a', 1);
  await eventually('sent and stored', () => node.pubs.length && keysOf(store, 'out').length);
  assert.equal(request.mock.callCount(), 0);
  comeBack();
  await acked;
  await eventually('empty', () => !keysOf(store, 'out').length);
});

for (const [when, clockStepMs] of [['later', 1000], ['in the same millisecond', 0], ['after the clock was set back', -1000]]) {
  test(`a page that is left does not overtake another tab's publish, ${when}`, async (t) => {
    t.mock.timers.enable({ apis: ['Date'], now: Date.now() });
    // An acknowledgement would have the other tab delete that entry before the test has counted it.
    const { node, store, open, k, leave } = await page(t, {}, { losesAnswers: true });
    const other = await open();
    await other.pause();
    // The second key of a tab sorts after another tab's first one of the same millisecond.
    for (const subject of ['/t/c', '/t/a']) other.publish(subject, 1).catch(() => {});
    await eventually('listed', () => k.pending.length === 2);
    t.mock.timers.setTime(Date.now() + clockStepMs);
    leave();
    for (const subject of ['/t/a', '/t/b']) k.publish(subject, 2).catch(() => {});
    await eventually('sent and stored', () => node.pubs.length && keysOf(store, 'out').length === 4);
    assert.deepEqual(node.pubs.filter((op) => op.data === 2).map((op) => op.subject), ['/t/b']);
    assert.deepEqual(k.pending.filter((p) => p.subject === '/t/a').map((p) => p.value), [1, 2]);
  });
}

test('a page that is left does not overtake a publish that was put off among those in flight', async (t) => {
  const { node, k, leave, comeBack } = await page(t, {}, { hasPipelining: true });
  node.refuse = ({ data }) => (data === 2 ? { code: 'rate_limited', retry_ms: 60_000 } : undefined);
  const [ws] = node.server.clients;
  const send = ws.send.bind(ws);
  ws.send = (frame) => frame.includes('skipped') || send(frame); // The third publish stays in flight.
  for (const n of [1, 2, 3]) k.publish('/t/a', n).catch(() => {});
  await eventually('sent', () => node.pubs.length === 3);
  await sleep(100);
  leave();
  k.publish('/t/a', 4).catch(() => {});
  await sleep(100);
  comeBack();
  assert.deepEqual(written(node), [1]);
});

test("a page that is left sends no publish of Anna's without her token", async (t) => {
  let token = jwt('anna');
  const { node, store, k, leave } = await page(t, { token: () => token });
  token = null;
  node.cut();
  await once(k, 'live');
  leave();
  k.publish('/t/a', 1).catch(() => {});
  await eventually('stored', () => keysOf(store, 'out').length);
  await sleep(100);
  assert.deepEqual(node.pubs, []);
});
