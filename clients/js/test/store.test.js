// Tests of the store: stored lists, the outbox, tabs, and the logout.
import 'fake-indexeddb/auto';
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { indexedDBStore } from 'tidewire';
import { useLocks } from './support/locks.js';
import { eventually, once } from './support/stand.js';
import { keysOf, memoryStore, table, visit, watch, written } from './support/table.js';

for (const [name, make] of [['IndexedDB', indexedDBStore], ['four methods', memoryStore]]) {
  test(`${name}: a list is there without a network, and loads only what has changed`, async (t) => {
    const { node, client } = await table(t);
    const store = make();
    for (let i = 0; i < 1000; i++) node.put(`/t/${i}`, { i });
    const first = await visit(client({ store, storeKey: 'anna' }));
    await visit(client({ store, storeKey: 'anna/2' }), '/t/1');
    await eventually('both have left', () => !node.active);
    for (let i = 0; i < 10; i++) node.put(`/t/${i}`, i % 2 ? null : { i: -1 });
    node.isDown = true;
    node.sent = 0;
    const k = client({ store, storeKey: 'anna' });
    const w = watch(k.list('/t/*'));
    await eventually('the stored list', () => w.now.asOf);
    assert.deepEqual(w.now, first.now);
    const stored = w.now.records;
    node.isDown = false;
    await eventually('live', () => w.now.isLive);
    assert.deepEqual([w.now.records.size, w.now.records.get('/t/0').value, node.sent], [995, { i: -1 }, 10]);
    assert.equal(w.now.records.get('/t/10'), stored.get('/t/10'));
    await k.logout();
    assert.equal(w.now.records.size, 0);
    assert.deepEqual(new Set((await store.getAllKeys()).map((key) => key.split('/')[1])), new Set(['anna%2F2']));
  });
}

test('only what was live is stored', async (t) => {
  const { node, client } = await table(t, 1);
  const store = memoryStore();
  for (let i = 0; i < 300; i++) node.put(`/t/${i}`, 0);
  const k = client({ store });
  const list = k.list('/t/*', { filter: '' });
  const w = watch(list);
  await eventually('live', () => w.now.isLive);
  // A publish that sends no frame makes the list subscribe again while a save is due.
  node.holds = true;
  for (let i = 0; i < 300; i++) node.put(`/t/${i}`, 1);
  void list.publish('/t/0', 1);
  await eventually('the second sub', () => node.subs.length === 2);
  node.holds = false;
  await eventually('some changes', () => node.sent > 320);
  node.holds = true;
  await k.close();
  node.holds = false;
  const again = await visit(client({ store }));
  assert.ok([...again.now.records.values()].every((m) => m.value === 1));
});

test('a stored list that is broken or a day old is loaded again', async (t) => {
  const { node, client } = await table(t);
  const store = memoryStore();
  node.put('/t/a', 1);
  await visit(client({ store }));
  const [key] = keysOf(store, 'list');
  const text = store.items.get(key);
  const changed = (fields) => JSON.stringify({ ...JSON.parse(text), ...fields });
  for (const broken of [text.slice(0, -9), 'null', changed({ frames: ['{}'] }), changed({ at: [[0]] }), changed({ next: 1 }), changed({ wholeAt: Date.now() - 25 * 3600_000 })]) {
    store.items.set(key, broken);
    assert.equal((await visit(client({ store }))).keys, 'a');
    assert.equal(node.subs.at(-1).resume, undefined, broken);
  }
  await visit(client({ store }));
  assert.ok(node.subs.at(-1).resume);
});

test('forbidden deletes the stored list, and a missing login does not', async (t) => {
  const { node, client } = await table(t);
  const store = memoryStore();
  node.put('/t/a', 1);
  await visit(client({ store }));
  for (const [code, left] of [['unauthenticated', 1], ['forbidden', 0]]) {
    node.refuse = () => ({ code });
    const k = client({ store });
    const w = watch(k.list('/t/*'));
    await eventually(code, () => w.now.error?.code === code);
    await k.close();
    assert.deepEqual([w.now.records.size, keysOf(store, 'list').length], [left, left]);
  }
});

test('a full store evicts the lists that were used longest ago', async (t) => {
  const { node, client } = await table(t);
  const store = memoryStore();
  let time = Date.now();
  t.mock.method(Date, 'now', () => time++);
  for (const key of 'abc') node.put(`/t/${key}`, 'x'.repeat(1000));
  for (const key of 'abac*') await visit(client({ store, maxStoreBytes: 2900 }), `/t/${key}`);
  assert.deepEqual(keysOf(store, 'list').map((key) => /"\/t\/(.)/.exec(key)[1]).sort(), ['a', 'c']);
});

test('a store that fails is reported, and stops nothing', async (t) => {
  const { node, client } = await table(t);
  const k = client({ store: memoryStore(new Map(), () => Promise.reject(new Error('full'))) });
  const error = once(k, 'error');
  await k.list('/t/*').publish('/t/a', 1);
  assert.deepEqual([written(node), (await error).code], [[1], 'storage']);
  assert.throws(() => client({ store: { getItem() {}, setItem() {} } }), /the store has no removeItem/);
});

test('a store that hangs is reported, but not because the process has stood still', async (t) => {
  const { client } = await table(t);
  const due = [];
  const timers = t.mock.method(globalThis, 'setTimeout', (f) => void due.push(f));
  const standStill = async () => { // after it, each timer that was set fires once
    await new Promise(setImmediate);
    for (const f of due.splice(0)) f();
  };
  let answer;
  const answered = new Promise((resolve) => (answer = resolve));
  const k = client({ store: memoryStore(new Map(), () => answered) });
  const errors = [];
  k.on('error', ({ code }) => errors.push(code));
  k.pause();
  k.list('/t/*').subscribe(() => {});
  await standStill();
  const early = [...errors];
  for (let i = 0; i < 100; i++) await standStill();
  timers.mock.restore();
  answer();
  assert.deepEqual([early, errors[0]], [[], 'storage']);
});

test('publishes outlive their client, and are written once and in order', async (t) => {
  const { node, client } = await table(t);
  const store = memoryStore();
  node.losesAnswers = true;
  const first = client({ store });
  const failures = [1, 2, 3].map((n) => first.publish('/t/a', n).catch((error) => error.code));
  await eventually('the first is written', () => node.pubs.length);
  await first.close();
  assert.deepEqual(await Promise.all(failures), ['uncertain', 'uncertain', 'uncertain']);
  node.losesAnswers = false;
  node.isDown = true;
  const k = client({ store });
  const last = k.publish('/t/a', 4);
  await eventually('pending', () => k.pending.length === 4);
  assert.deepEqual(k.pending.map((p) => p.value), [1, 2, 3, 4]);
  node.isDown = false;
  await last;
  await k.close();
  assert.deepEqual([written(node), k.pending, keysOf(store, 'out')], [[1, 2, 3, 4], [], []]);
});

test('a publish is stored before it is sent, and deleted before the next one is', async (t) => {
  const { node, client } = await table(t);
  const store = memoryStore(new Map(), () => new Promise((resolve) => setTimeout(resolve, 3)));
  const remove = store.removeItem;
  store.removeItem = (key) => new Promise((resolve) => setTimeout(resolve, 30)).then(() => remove(key));
  const stored = [];
  node.refuse = () => void stored.push(keysOf(store, 'out').length);
  const k = client({ store });
  await once(k, 'live');
  await Promise.all([k.publish('/t/a', 1), k.publish('/t/a', 2)]);
  assert.ok(stored[0] > 0 && stored[1] === 1, `${stored}`);
});

test('refusals of stored publishes are reported, and a missing token keeps them', async (t) => {
  const { node, client } = await table(t);
  const store = memoryStore();
  node.auth = 'required';
  const first = client({ store, storeKey: 'anna', token: () => null });
  for (const n of [1, 2, 3]) first.publish('/t/a', n, { mid: `m${n}` }).catch(() => {});
  await once(first, 'paused');
  assert.equal(first.pending.length, 3);
  await first.close();

  node.refuse = ({ op }) => op === 'auth' && { code: 'unauthenticated' };
  await once(client({ store, storeKey: 'anna', token: 'expired' }), 'denied');
  assert.equal(keysOf(store, 'out').length, 3);

  node.refuse = ({ data }) => data < 3 && { code: 'forbidden' };
  const k = client({ store, storeKey: 'anna', token: 'good' });
  const errors = [];
  k.on('error', ({ mid, code }) => errors.push(`${mid} ${code}`));
  await eventually('empty', () => !keysOf(store, 'out').length);
  assert.deepEqual([errors, written(node)], [['m1 forbidden', 'm2 forbidden'], [3]]);
});

test('of the publishes that an earlier release has stored without attempts, only the first of a subject may have been sent', async (t) => {
  const { node, client } = await table(t);
  const store = memoryStore();
  node.losesAnswers = true;
  const first = client({ store });
  for (const [subject, n] of [['/t/a', 1], ['/t/a', 2], ['/t/b', 3]]) first.publish(subject, n, { mid: `m${n}` }).catch(() => {});
  await eventually('sent', () => node.pubs.length === 2);
  await first.close();
  node.losesAnswers = false;
  for (const key of keysOf(store, 'out')) store.items.set(key, JSON.stringify({ op: JSON.parse(store.items.get(key)).op }));
  node.pubs.length = 0;
  client({ store });
  await eventually('empty', () => !keysOf(store, 'out').length);
  const [m1, m2, m3] = ['m1', 'm2', 'm3'].map((mid) => node.pubs.find((op) => op.mid === mid).tried);
  assert.deepEqual([m1[0], m1[1] > 0, m2, m3[0], written(node).sort()], [0, true, undefined, 0, [1, 2, 3]]);
});

test('a publish whose attempt cannot be stored does not stay in the outbox', async (t) => {
  const { node, client } = await table(t);
  const store = memoryStore();
  const { setItem } = store;
  store.setItem = (key, text) => (text.includes('"tried":[') ? Promise.reject(new Error('full')) : setItem(key, text));
  node.losesAnswers = true;
  const k = client({ store });
  k.on('error', () => {});
  k.publish('/t/a', 1).catch(() => {});
  await eventually('sent', () => node.pubs.length);
  assert.deepEqual(keysOf(store, 'out'), []);
});

test('with repeat: false a publish is never sent twice', async (t) => {
  const { node, client } = await table(t);
  const store = memoryStore();
  node.losesAnswers = true;
  const lost = assert.rejects(client().publish('/t/a', 1, { repeat: false }), { code: 'uncertain' });
  await eventually('sent', () => node.pubs.length);
  node.cut();
  await lost;
  const first = client({ store });
  for (const n of [2, 3]) first.publish('/t/a', n, { repeat: false }).catch(() => {});
  await eventually('sent', () => node.pubs.length === 2);
  await first.close();
  node.losesAnswers = false;
  assert.equal((await once(client({ store }), 'error')).code, 'uncertain');
  await eventually('empty', () => !keysOf(store, 'out').length);
  assert.deepEqual(node.pubs.map((op) => op.data), [1, 2, 3]);
});

test("a tab sends another one's publishes only when that is gone", async (t) => {
  const endTabs = useLocks(t);
  const { node, client } = await table(t);
  const store = memoryStore();
  const first = client({ store });
  first.pause();
  first.publish('/t/a', 1).catch(() => {});
  await eventually('stored', () => keysOf(store, 'out').length);
  const second = client({ store });
  await second.publish('/t/b', 2);
  assert.deepEqual([written(node), second.pending.map((p) => p.value)], [[2], [1]]);
  endTabs();
  await eventually('taken over', () => !keysOf(store, 'out').length);
  assert.deepEqual(written(node), [2, 1]);
});

test('without locks, a tab does not send what another one has finished', async (t) => {
  useLocks(t, false);
  const { node, client } = await table(t);
  const store = memoryStore();
  const first = client({ store });
  first.pause();
  const done = first.publish('/t/a', 1);
  await eventually('stored', () => keysOf(store, 'out').length);
  const second = client({ store });
  second.pause();
  await eventually('adopted', () => second.pending.length);
  first.resume();
  await done;
  await first.close();
  second.resume();
  await eventually('dropped', () => !second.pending.length);
  assert.equal(node.pubs.length, 1);
});

test('a logout closes and empties the other tabs', async (t) => {
  const { node, client } = await table(t);
  const store = memoryStore();
  const other = client({ store });
  const w = watch(other.list('/t/*'));
  await other.list('/t/*').publish('/t/a', 1);
  const k = client({ store });
  k.pause();
  k.publish('/t/unsent', 1).catch(() => {});
  await k.logout();
  await assert.rejects(other.list('/t/*').publish('/t/b', 1), { code: 'closed' });
  await other.close();
  assert.deepEqual([w.keys, [...store.items.keys()], node.pubs.length], ['', [], 1]);
});

test('publishes that stay for a token count towards the limits', async (t) => {
  const { node, client } = await table(t);
  node.refuse = ({ op }) => op === 'pub' && { code: 'unauthenticated' };
  for (const limit of [{ maxPublishes: 2 }, { maxPublishBytes: 2500 }]) {
    const store = memoryStore();
    const codes = [];
    for (let reloads = 0; reloads < 2; reloads++) {
      const k = client({ store, ...limit });
      await eventually('the stored ones are refused', () => node.pubs.length === 2 * reloads && !k.pending.length);
      for (let n = 0; n < 3; n++) codes.push(await k.publish('/t/a', 'x'.repeat(1000)).catch((error) => error.code));
      await k.close();
      node.pubs.length = 0;
    }
    assert.deepEqual([codes, keysOf(store, 'out').length], [['uncertain', 'uncertain', ...Array(4).fill('queue_full')], 2]);
  }
});

test('the first publish of each closed tab may have been written', async (t) => {
  useLocks(t);
  const { node, client } = await table(t);
  node.losesAnswers = true;
  // The tabs must not see each other's entries yet, or the later one would wait for the earlier.
  const stores = [memoryStore(), memoryStore()];
  const tabs = stores.map((store) => client({ store }));
  for (const [i, k] of tabs.entries()) for (const n of [1, 2]) k.publish('/t/a', n, { mid: `${'ab'[i]}${n}` }).catch(() => {});
  await eventually('both have sent one', () => node.pubs.length === 2);
  await Promise.all(tabs.map((k) => k.close()));
  const store = memoryStore(new Map(stores.flatMap(({ items }) => [...items])));
  node.refuse = () => ({ code: 'forbidden' });
  const errors = [];
  client({ store }).on('error', ({ mid, code }) => errors.push(`${mid} ${code}`));
  await eventually('all are refused', () => errors.length === 4);
  assert.deepEqual(errors.sort(), ['a1 uncertain', 'a2 forbidden', 'b1 uncertain', 'b2 forbidden']);
});

test('after a refused token, a logout still keeps stored lists from being shown', async (t) => {
  const { node, client } = await table(t);
  const store = memoryStore();
  node.put('/t/a', 1);
  await visit(client({ store, storeKey: 'anna' }));
  node.refuse = ({ op }) => op === 'auth' && { code: 'unauthenticated' };
  const k = client({ store, storeKey: 'anna', token: 'revoked' });
  await once(k, 'denied');
  const { getItem } = store;
  let answer;
  const late = new Promise((resolve) => (answer = resolve));
  let reads = 0;
  store.getItem = (key) => getItem(key).then((text) => (key.includes('/list/') && ++reads ? late.then(() => text) : text));
  const before = watch(k.list('/t/*'));
  await eventually('the list is being read', () => reads);
  const out = k.logout();
  const after = watch(k.list('/t/*'));
  answer();
  await out;
  await eventually('refused', () => after.now.error);
  assert.deepEqual([before.keys, after.keys, [...store.items.keys()]], ['', '', []]);
});

test('a store has at most 500 lists, however small', async (t) => {
  const { client } = await table(t);
  const store = memoryStore();
  for (let i = 0; i < 600; i++) store.items.set(`tidewire//list/${i}`, '{}').set(`tidewire//used/${i}`, `${i} 2`);
  await visit(client({ store }));
  assert.deepEqual([keysOf(store, 'list').length, keysOf(store, 'used').length, store.items.has('tidewire//list/101')], [500, 500, true]);
});
