// A publish that waits is either written, or reported as refused with its content.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { useLocks } from './support/locks.js';
import { eventually, once } from './support/stand.js';
import { errorsOf, keysOf, memoryStore, table, visit, watch, written } from './support/table.js';

const outcome = (promise) => promise.then(() => 'acked', (error) => error.code);
const stored = (k, count = 1) => eventually('stored', () => k.pending.filter((p) => p.isStored).length === count);

function paused(client, options) {
  const k = client(options);
  k.pause();
  return k;
}

test('a refused publish stays until it is dismissed or published again', async (t) => {
  const { node, client } = await table(t);
  const store = memoryStore();
  node.refuse = ({ op }) => op === 'pub' && { code: 'forbidden' };
  const first = client({ store });
  for (const mid of 'ab') await assert.rejects(first.publish('/t/a', { mid }, { mid, headers: { h: '1' } }), { code: 'forbidden', subject: '/t/a', value: { mid } });
  node.refuse = () => undefined;
  const k = client({ store });
  await eventually('loaded', () => k.refused.length === 2);
  assert.deepEqual(k.refused.map((r) => [r.subject, r.value.mid, r.headers.h, r.error.code]), [['/t/a', 'a', '1', 'forbidden'], ['/t/a', 'b', '1', 'forbidden']]);
  await k.dismiss('a');
  await k.publish('/t/a', 2, { mid: 'b' });
  assert.deepEqual([k.refused, first.refused, keysOf(store, 'back'), written(node)], [[], [], [], [2]]);
});

test('one mid for several subjects is several publishes', async (t) => {
  const { node, client } = await table(t);
  node.refuse = ({ subject }) => subject === '/t/a' && { code: 'forbidden' };
  const k = client({ store: memoryStore() });
  await assert.rejects(k.publish('/t/a', 1, { mid: 'm' }), { code: 'forbidden' });
  await k.publish('/t/b', 2, { mid: 'm' });
  assert.deepEqual(k.refused.map((r) => r.subject), ['/t/a']);

  const offline = paused(client, { store: memoryStore() });
  for (const subject of ['/t/b', '/t/c']) void outcome(offline.publish(subject, 3, { mid: 'n' }));
  assert.deepEqual([await offline.withdraw('n'), offline.pending], [true, []]);
});

test('an app that dismisses nothing can still publish', async (t) => {
  const { node, client } = await table(t);
  const store = memoryStore();
  node.refuse = ({ data }) => data < 4 && { code: 'forbidden' };
  const k = client({ store, maxPublishes: 2 });
  const errors = errorsOf(k);
  for (const n of [1, 2, 3, 4]) await outcome(k.publish('/t/a', n));
  assert.deepEqual([k.refused.map((r) => r.value), errors.map((e) => e.value), keysOf(store, 'back').length, written(node)], [[2, 3], [1], 2, [4]]);
});

for (const store of [undefined, memoryStore()]) {
  test(`withdraw takes back only what cannot have been written, ${store ? 'with' : 'without'} a store`, async (t) => {
    const { node, client } = await table(t);
    node.losesAnswers = true;
    const k = client({ store });
    const outcomes = [1, 2, 3].map((n) => outcome(k.publish('/t/a', n, { mid: `m${n}` })));
    await eventually('sent', () => node.pubs.length);
    assert.deepEqual([await k.withdraw('m1'), await k.withdraw('m2'), await k.withdraw('m9')], [false, true, false]);
    node.losesAnswers = false;
    node.cut();
    assert.deepEqual([await Promise.all(outcomes), written(node)], [['acked', 'aborted', 'acked'], [1, 3]]);
  });
}

test('a publish expires without a network, and after a reload', async (t) => {
  const { node, client } = await table(t);
  const store = memoryStore();
  const first = paused(client, { store });
  assert.equal(await outcome(first.publish('/t/a', 1, { expiresMs: 1 })), 'expired');
  void outcome(first.publish('/t/a', 2, { expiresMs: 3600_000 }));
  void outcome(first.publish('/t/a', 3, { expiresMs: Infinity }));
  await first.close();
  const later = Date.now() + 7200_000;
  t.mock.method(Date, 'now', () => later);
  const k = client({ store });
  await eventually('the last one', () => node.pubs.length);
  assert.deepEqual([k.refused.map((r) => [r.value, r.error.code]), written(node)], [[[1, 'expired'], [2, 'expired']], [3]]);
});

test('a full store evicts lists for a publish, and otherwise says that it is not stored', async (t) => {
  const { node, client } = await table(t);
  const store = memoryStore();
  for (const key of 'aab') {
    node.put(`/t/${key}`, 'x'.repeat(1000));
    await visit(client({ store }), `/t/${key}`);
  }
  store.room = store.size() + 100;
  const k = paused(client, { store });
  const errors = errorsOf(k);
  void outcome(k.publish('/t/note', 'y'.repeat(500)));
  await stored(k);
  assert.deepEqual([errors, keysOf(store, 'list').map((key) => key.includes('/t/a'))], [[], [true]]);
  void outcome(k.publish('/t/long', 'y'.repeat(9000), { mid: 'long' }));
  await eventually('the warning', () => errors.length);
  assert.deepEqual([errors[0].code, errors[0].mid, errors[0].value.length, k.pending[1].isStored], ['storage', 'long', 9000, false]);
  store.room = Infinity;
  await stored(k, 2);
});

test('a store that was wiped gets the waiting and the refused publishes again', async (t) => {
  const { node, client } = await table(t);
  const store = memoryStore();
  const first = paused(client, { store });
  await outcome(first.publish('/t/a', 0, { expiresMs: 1 }));
  void outcome(first.publish('/t/a', 1));
  await stored(first);
  store.items.clear();
  void outcome(first.publish('/t/b', 2));
  await eventually('stored again', () => keysOf(store, 'out').length === 2 && keysOf(store, 'back').length);
  store.items.clear();
  await first.close();
  const k = client({ store });
  await eventually('sent', () => written(node).length === 2 && k.refused.length);
});

test('an entry that cannot be read stays, and one that cannot be read yet is not overtaken', async (t) => {
  const { node, client } = await table(t);
  const store = memoryStore();
  const first = paused(client, { store });
  void outcome(first.publish('/t/a', 1));
  await first.close();
  const [key] = keysOf(store, 'out');
  store.items.set('tidewire//out/0/x', '{"op":');
  const { getItem } = store;
  let isBroken = true;
  store.getItem = (name) => (isBroken && name === key ? Promise.reject(new Error('busy')) : getItem(name));
  const k = client({ store });
  const done = k.publish('/t/a', 2);
  await once(k, 'live');
  await stored(k);
  await new Promise(setImmediate);
  isBroken = false;
  await done;
  await k.close();
  assert.deepEqual([written(node), keysOf(store, 'out')], [[1, 2], ['tidewire//out/0/x']]);
});

test('a store that fails altogether holds up no publish, and its own are sent when it is back', async (t) => {
  const { node, client } = await table(t);
  const store = memoryStore();
  const first = paused(client, { store });
  void outcome(first.publish('/t/a', 1));
  await first.close();
  let isBroken = true;
  const failing = (name) => (...args) => (isBroken ? Promise.reject(new Error('gone')) : store[name](...args));
  const k = client({ store: Object.fromEntries(['getItem', 'setItem', 'removeItem', 'getAllKeys'].map((name) => [name, failing(name)])) });
  const warned = [];
  k.on('error', ({ code, mid, value }) => mid && warned.push([code, value, written(node).length]));
  await k.publish('/t/a', 2);
  isBroken = false;
  await eventually('sent', () => written(node).length === 2);
  assert.deepEqual([written(node), warned], [[2, 1], [['storage', 2, 0]]]);
});

for (const hasLocks of [true, false]) {
  test(`edits keep their order across tabs, ${hasLocks ? 'with' : 'without'} locks`, async (t) => {
    useLocks(t, hasLocks);
    const { node, client } = await table(t);
    const store = memoryStore();
    const tabs = [paused(client, { store }), paused(client, { store })];
    const outcomes = [];
    for (const n of [0, 1, 2, 3]) {
      outcomes.push(outcome(tabs[n % 2].publish('/t/a', n)));
      await eventually('stored', () => keysOf(store, 'out').length > n);
    }
    node.refuse = ({ data }) => data === 2 && { code: 'forbidden' };
    tabs[1].resume();
    assert.deepEqual([await Promise.all(outcomes), written(node), tabs[0].pending], [['acked', 'acked', 'forbidden', 'acked'], [0, 1, 3], []]);
    await eventually('both have the refused one', () => tabs.every((k) => k.refused.length === 1));
  });
}

test('pause sends what waits, but not what comes later, and not for ever', async (t) => {
  const { node, client } = await table(t);
  const k = client({ store: memoryStore() });
  for (const n of [1, 2]) void outcome(k.publish('/t/a', n));
  k.pause();
  void outcome(k.publish('/t/b', 3));
  await once(k, 'paused');
  assert.deepEqual([written(node), k.state, k.node], [[1, 2], 'paused', undefined]);
  node.losesAnswers = true;
  k.resume();
  k.pause();
  await once(k, 'paused');
  assert.deepEqual([k.pending.length, k.node], [1, undefined]);
});

test('an edit keeps the digits and headers that it does not change', async (t) => {
  const { client } = await table(t);
  const k = paused(client, {});
  const big = '9007199254740993';
  const edit = (json, change, headers = {}) => {
    const value = JSON.parse(json);
    change(value);
    return k.publish('/t/a', value, { edits: { json, headers } });
  };
  for (const [json, change, want] of [
    [`{"id":${big},"s":"a\\" 1.50","p":4.50,"e":1E400,"n":1}`, (o) => o.n++, `{"id":${big},"s":"a\\" 1.50","p":4.50,"e":1E400,"n":2}`],
    [`{"o":{"id":${big},"n":1}}`, (o) => delete o.o.n, `{"o":{"id":${big}}}`],
    [`{"a":[1,{"id":${big},"n":1}]}`, (o) => o.a.reverse()[0].n++, `{"a":[{"id":${big},"n":2},1]}`],
    [`{"a":[${big},9007199254740992]}`, (o) => o.a.push(3n), `{"a":[${big},9007199254740992,3]}`],
    [`{"__proto__":${big},"constructor":{"name":"x"},"toJSON":1.0}`, (o) => (o.d = new Date(0)), `{"__proto__":${big},"constructor":{"name":"x"},"toJSON":1.0,"d":"1970-01-01T00:00:00.000Z"}`],
  ]) {
    void outcome(edit(json, change, { region: 'eu', 'tidewire-mid': 'old' }));
    assert.deepEqual([k.pending.at(-1).json, k.pending.at(-1).headers], [want, { region: 'eu' }]);
  }
  await assert.rejects(edit(`{"a":[${big},9007199254740992]}`, (o) => o.a.shift()), /several numbers round to/);
  await assert.rejects(edit('{}', () => {}, { raw: new Uint8Array(1) }), /"raw" is not text/);
});

test('a publish that was refused just before a kill is not sent again', async (t) => {
  const { node, client } = await table(t);
  const store = memoryStore();
  store.removeItem = () => {};
  node.refuse = () => ({ code: 'forbidden' });
  await outcome(client({ store }).publish('/t/a', 1));
  node.refuse = () => undefined;
  const k = client({ store: memoryStore(new Map(store.items)) });
  await k.publish('/t/a', 2);
  assert.deepEqual([written(node), k.refused.length], [[2], 1]);
});

test('publishes keep their order when the clock is set back', async (t) => {
  const { node, client } = await table(t);
  const store = memoryStore();
  let time = Date.now();
  t.mock.method(Date, 'now', () => time);
  for (const n of [1, 2]) {
    const k = paused(client, { store });
    void outcome(k.publish('/t/a', n));
    await k.close();
    time -= 3600_000;
  }
  await client({ store }).publish('/t/a', 3);
  assert.deepEqual(written(node), [1, 2, 3]);
});

test('a tab cannot withdraw what another one has sent', async (t) => {
  useLocks(t, false);
  const { node, client } = await table(t);
  const store = memoryStore();
  node.losesAnswers = true;
  const k = paused(client, { store });
  void outcome(k.publish('/t/a', 1, { mid: 'm' }));
  await stored(k);
  client({ store });
  await eventually('sent', () => node.pubs.length);
  assert.equal(await k.withdraw('m'), false);
});

test('through pauses and breaks each edit is written once, and no tab shows an older one again', async (t) => {
  const { node, client } = await table(t);
  const store = memoryStore();
  const [k, other] = [client({ store }), client({ store })];
  const lists = [k, other].map((tab) => watch(tab.list('/t/*')));
  const all = [...Array(30).keys()];
  for (const n of all) {
    void outcome(k.publish('/t/a', n));
    [() => k.pause(), () => node.cut(), () => k.resume()][n % 3]();
    await new Promise((resolve) => setTimeout(resolve, n % 7));
  }
  await eventually('the last one', () => lists.every((w) => w.now.records.get('/t/a')?.value === 29));
  assert.deepEqual(written(node), all);
  for (const { seen } of lists) {
    const values = seen.map((s) => s.records.get('/t/a')?.value ?? -1);
    assert.deepEqual(values, values.toSorted((a, b) => a - b));
  }
});
