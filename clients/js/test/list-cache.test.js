// These tests cover the list cache: the size of writes, fallback rows, eviction, and recovery from errors.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Device } from './support/sim/device.js';
import { seeds, simulate } from './support/sim/seeds.js';
import { SimulatedTableNode } from './support/sim/table-node.js';
import { eventually } from './support/stand.js';
import { errorsOf, keysOf, memoryStore, table, visit, watch } from './support/table.js';

const STORE_IDLE_MS = 20_000; // After this virtual time, the slowest store has done its work.

const values = (w) => [...w.now.records.values()].map((m) => m.value);

// offline returns what a list shows without a network. The client has read all that it will when it is closed.
async function offline(client, store, subject = '/t/*', options = {}) {
  const k = client({ store });
  k.pause();
  const w = watch(k.list(subject, options));
  for (let turns = 0; turns < 3; turns++) await new Promise((resolve) => setTimeout(resolve)); // the store needs only microtasks
  await k.close();
  return w;
}

for (const seed of seeds('1-8')) {
  test(`seed ${seed}: whatever tabs write and the store drops, it has a true state that resumes`, () => simulate(seed, async (sim) => {
    const { pick } = sim;
    const node = new SimulatedTableNode(sim);
    const open = (device) => {
      const tab = device.open();
      const k = new tab.Tidewire({ nodes: [node.url], store: tab.store });
      return { tab, k, w: watch(k.list('/t/*')) };
    };
    const device = new Device(node.network, { hasLocks: seed % 2 === 1 });
    let isFaulty = true;
    device.storeFault = () => (isFaulty && !pick(6) ? 'fail' : undefined);
    const tabs = [open(device), open(device)];
    const states = new Set(['']);
    for (let step = 0; step < 25; step++) {
      isFaulty = step < 24;
      for (let n = step ? 1 + pick(1 + pick(9)) : 99; n; n--) node.put(`/t/${pick(60)}`, pick(5) ? node.ts : null);
      const state = node.rows({ subject: '/t/*' }).map((r) => r.data).join();
      states.add(state);
      const active = pick(3) ? [tabs[pick(2)]] : tabs;
      for (const { k } of active) k.resume();
      await sim.until('live', () => active.every(({ k, w }) => k.node && w.now.isLive && values(w).join() === state));
      for (const { k } of tabs) k.pause();
      await sim.sleep(isFaulty && pick(2) ? 20 * sim.delay('store') : STORE_IDLE_MS);
      if (isFaulty && !pick(5)) device.items.delete([...keysOf(device, 'list'), ...keysOf(device, 'more')][pick(4)]);

      // Another device starts with a copy of the store, first without a network.
      const { tab, k, w } = open(Object.assign(new Device(node.network), { items: new Map(device.items) }));
      k.pause();
      await sim.sleep(STORE_IDLE_MS);
      assert.ok(isFaulty ? states.has(values(w).join()) : values(w).join() === state, `step ${step}`);
      k.resume();
      await sim.until('live', () => w.now.isLive);
      assert.equal(values(w).join(), state, `step ${step}`);
      tab.kill();
    }
  }));
}

// The list was left after `subbed`, so it still expected a whole state. When it then started from the rows that another
// tab had stored, the node sent only the changes, and these replaced all rows.
test('a list that was left before it was live keeps the rows that another tab has stored since', async (t) => {
  const { node, client } = await table(t);
  const store = memoryStore();
  node.put('/t/a', 1);
  node.holds = true;
  const k = client({ store });
  const first = watch(k.list('/t/*'));
  await eventually('the sub', () => node.active);
  await k.publish('/other/x', 1); // The answer comes after `subbed`.
  first.stop();
  await eventually('the unsub', () => !node.active);
  node.holds = false;
  await visit(client({ store }));
  node.put('/t/b', 1);
  assert.equal((await visit(k)).keys, 'a,b');
  assert.ok(node.subs.at(-1).resume);
});

test('a long list is stored in chunks, and a change writes little', async (t) => {
  const { node, client } = await table(t);
  const store = memoryStore();
  for (let i = 0; i < 700; i++) node.put(`/t/${i}`, '😀'.repeat(1000));
  await visit(client({ store }));
  assert.ok([...store.items.values()].every((text) => Buffer.byteLength(text) < 2e6 && text.isWellFormed()));
  const before = store.bytes;
  node.put('/t/0', 'new');
  await visit(client({ store }));
  assert.ok(store.bytes - before < 1000, `${store.bytes - before}`);
  const w = await offline(client, store);
  assert.deepEqual([w.now.records.size, values(w)[0]], [700, 'new']);
  for (let i = 1; i < 700; i++) node.put(`/t/${i}`, null);
  await visit(client({ store }));
  assert.deepEqual(keysOf(store, 'more'), []);
});

test('a store of format 1 opens whole, wherever its first use is cut short', async (t) => {
  const { node, client } = await table(t);
  const frames = ['a', 'b', 'c'].map((key) => JSON.stringify(node.put(`/t/${key}`, 1)));
  const list = JSON.stringify({ at: node.heads().map((n, p) => [p, 1, n]), asOf: Date.now(), wholeAt: Date.now(), frames });
  const items = new Map([['session/s', '1'], ['list/["/t/*",{"order":"key"}]', list], ['used/["/t/*",{"order":"key"}]', `1 ${list.length}`]].map(([key, text]) => [`tidewire//${key}`, text]));
  const moments = [];
  node.put('/t/a', 2);
  await visit(client({ store: memoryStore(items, async () => moments.push(new Map(items))) }));
  assert.ok(node.subs[0].resume);
  const seen = new Set();
  for (const moment of moments) seen.add(values(await offline(client, memoryStore(moment))).join());
  assert.deepEqual([...seen], ['1,1,1', '2,1,1']);
});

test('offline, a stored list serves a key, a prefix, another order and a limit, but no filter', async (t) => {
  const { node, client } = await table(t);
  const store = memoryStore();
  let time = Date.now();
  t.mock.method(Date, 'now', () => time++);
  node.put('/t/a/1', 'old');
  await visit(client({ store }), '/t/a/1');
  for (const key of ['t/a/1', 't/a/2', 't/b/3', 'u/1', 'u/2', 'u/3']) node.put(`/${key}`, { n: 1 });
  await visit(client({ store }));
  await visit(client({ store }), '/u/*', { limit: 2 });
  for (const [subject, options, want] of [
    ['/t/a/2', {}, '2'], ['/t/a/*', {}, '1,2'], ['/t/*', { order: '-key' }, '3,2,1'], ['/t/*', { limit: 2 }, '1,2…'], ['/t/none', {}, ''],
    ['/t/*', { filter: 'n=1' }, undefined], ['/u/2', {}, '2'], ['/u/3', {}, undefined], ['/u/*', { order: '-key' }, undefined], ['/u/*', { limit: 5 }, '1,2…'],
  ]) {
    const w = await offline(client, store, subject, options);
    assert.equal(w.now.asOf && w.keys + (w.now.hasMore ? '…' : ''), want, `${subject} ${JSON.stringify(options)}`);
  }
  assert.deepEqual([values(await offline(client, store, '/t/a/1')), keysOf(store, 'list').length], [[{ n: 1 }], 3]);
});

for (const limit of ['maxStoreBytes', 'room']) {
  test(`searches do not push out the daily list when the store is at its ${limit}`, async (t) => {
    const { node, client } = await table(t);
    const store = Object.assign(memoryStore(), { [limit]: 4500 });
    const options = { store, maxStoreBytes: store.maxStoreBytes };
    for (let n = 0; n < 9; n++) node.put(`/t/${n}`, { n, text: 'x'.repeat(1000) });
    for (const n of [0, 0, 1, 2, 3, 4, 5, 6, 7, 8]) await visit(client(options), '/t/*', { filter: `n=${n}` });
    assert.deepEqual(keysOf(store, 'list').map((key) => /n=(.)/.exec(key)[1]), ['0', '7', '8']);
  });
}

test('forbidden deletes all copies that overlap, and forget those that it covers', async (t) => {
  const { node, client } = await table(t);
  const store = memoryStore();
  const left = () => keysOf(store, 'list').map((key) => /"(.*?)"/.exec(key)[1]);
  node.put('/t/a/1', { n: 1 });
  for (const list of [['/t/*'], ['/t/a/*', { filter: 'n=1' }], ['/t/a/1'], ['/t/b/*'], ['/t/b/1'], ['/u/*']]) await visit(client({ store }), ...list);
  const k = client({ store });
  const seen = watch(k.list('/t/a/1'));
  await eventually('live', () => seen.now.isLive);
  seen.stop();
  node.refuse = ({ subject }) => subject === '/t/a/*' && { code: 'forbidden' };
  const w = watch(k.list('/t/a/*'));
  await eventually('refused', () => w.now.error);
  assert.deepEqual([left(), k.list('/t/a/1').get().records.size], [['/t/b/*', '/t/b/1', '/u/*'], 0]);
  const open = watch(k.list('/t/b/*'));
  await eventually('live', () => open.now.isLive);
  await k.list('/t/b/*').forget();
  await k.close();
  assert.deepEqual(left(), ['/u/*']);
});

test('a refused list keeps its error, and asks again with a fresh token', async (t) => {
  const { node, client } = await table(t);
  node.put('/t/a', 1);
  let tokens = 0;
  node.refuse = ({ op }) => op === 'sub' && tokens < 3 && { code: 'forbidden' };
  const w = watch(client({ token: () => `token ${++tokens}` }).list('/t/*'));
  await eventually('live', () => w.now.isLive);
  assert.deepEqual(w.seen.map((s) => s.error?.code ?? s.records.size), [0, 'forbidden', 1]);
});

test('a refused second connection reaches its subscription', async (t) => {
  const { node, client } = await table(t);
  node.maxConnections = 1;
  const k = client();
  const w = watch(k.list('/t/*'));
  await eventually('live', () => w.now.isLive);
  const s = k.subscribe('/t/*', { state: true });
  const errors = errorsOf(s);
  await eventually('refused', () => errors[0]?.code === 'limit');
  node.maxConnections = 2;
  await eventually('live', () => s.state === 'live');
});

test('a stored row that has crashed the UI waits for the cluster the next time', async (t) => {
  const { node, client } = await table(t);
  const store = memoryStore();
  node.put('/t/a', 'bad');
  await visit(client({ store }));
  node.put('/t/a', 'good');
  node.holds = true;
  const first = client({ store });
  await new Promise((resolve) => {
    const stop = first.list('/t/*').subscribe(({ asOf }) => asOf && resolve(stop()));
  });
  await first.close();
  assert.deepEqual(values(await offline(client, memoryStore(new Map(store.items)))), ['bad']);
  node.holds = false;
  const { seen } = await visit(client({ store }));
  assert.ok(seen.every((s) => s.records.get('/t/a')?.value !== 'bad'));
  assert.equal((await visit(client({ store }))).seen[1].isLive, false, 'and after that it is shown at once again');
});

test('a list with a limit fills itself, also after a page has failed', async (t) => {
  const { node, client } = await table(t);
  for (let n = 100; n < 400; n++) node.put(`/t/${n}`, { open: n % 50 === 49 });
  let pages = 0;
  node.refuse = ({ op }) => op === 'page' && ++pages === 2 && { code: 'bad_request' };
  const w = watch(client().list('/t/*', { filter: 'open=true', limit: 2 }));
  await eventually('full', () => w.keys === '149,199' && !w.now.error);
  node.put('/t/149', { open: false });
  await eventually('full again', () => w.keys === '199,249');
});

test('a list starts again with about its limit', async (t) => {
  const { node, client } = await table(t);
  const store = memoryStore();
  const options = { order: '-changed', limit: 2 };
  const write = () => Array.from({ length: 20 }, (_, n) => node.put(`/t/${n}`, n));
  write();
  await visit(client({ store }), '/t/*', options);
  write();
  const first = client({ store });
  const grown = watch(first.list('/t/*', options));
  await eventually('live', () => grown.now.isLive);
  assert.ok(grown.seen.every((s) => s.records.size <= 2));
  write();
  await eventually('longer', () => grown.now.records.size === 20);
  await first.close();
  const k = client({ store });
  k.pause();
  const w = watch(k.list('/t/*', options));
  await eventually('stored', () => w.keys === '19,18');
  await k.list('/t/*', options).more();
  k.resume();
  await eventually('live', () => w.now.isLive);
  assert.deepEqual([w.keys, w.now.hasMore], ['19,18,17,16', true]);
});

test('searches evict neither a list without a filter nor an open one', async (t) => {
  const { node, client } = await table(t);
  const store = memoryStore();
  for (let n = 0; n < 6; n++) node.put(`/t/${n}`, { n, text: 'x'.repeat(1000) });
  let time = Date.now();
  t.mock.method(Date, 'now', () => time++);
  await visit(client({ store }), '/t/0');
  const k = client({ store, maxStoreBytes: 4500 });
  const left = () => keysOf(store, 'list').map((key) => /\d/.exec(key)[0]).join();
  for (const n of [1, 2, 3, 4]) {
    const w = watch(k.list('/t/*', { filter: `n=${n}` }));
    await eventually('live', () => w.now.isLive);
    if (n > 1) w.stop();
    await eventually('saved', () => left().includes(n));
  }
  assert.equal(left(), '0,1,4');
});

test('a list that is live keeps its copy when a wider one is forbidden', async (t) => {
  const { node, client } = await table(t);
  const store = memoryStore();
  await visit(client({ store }), '/t/a');
  node.refuse = ({ subject }) => subject === '/t/*' && { code: 'forbidden' };
  const k = client({ store });
  const own = watch(k.list('/t/a'));
  await eventually('live', () => own.now.isLive);
  const all = watch(k.list('/t/*'));
  await eventually('refused', () => all.now.error);
  assert.equal(keysOf(store, 'list').length, 1);
});

test('rows that a screen has survived offline are shown at once the next time', async (t) => {
  const { node, client } = await table(t);
  const store = memoryStore();
  node.put('/t/a', 1);
  await visit(client({ store }));
  await offline(client, store);
  assert.equal((await visit(client({ store }))).seen[1].isLive, false);
});
