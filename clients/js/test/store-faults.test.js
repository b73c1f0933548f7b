// These tests cover stores that hang, are slow or fail for a while, and the cost of many publishes and lists.
import 'fake-indexeddb/auto';
import { createCollection } from '@tanstack/db';
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { indexedDBStore } from 'tidewire';
import { tidewireCollectionOptions } from 'tidewire/tanstack-db';
import { eventually, once } from './support/stand.js';
import { errorsOf, keysOf, memoryStore, table, visit, watch, written } from './support/table.js';

const never = () => new Promise(() => {});

// hurry makes the timers of these durations fire at once.
function hurry(t, ...durations) {
  const { setTimeout } = globalThis;
  t.mock.method(globalThis, 'setTimeout', (f, ms) => setTimeout(f, durations.includes(ms) ? 1 : ms));
}

// offlineWith returns a paused client with a publish of each value.
function offlineWith(client, store, values) {
  const k = client({ store });
  k.pause();
  for (const value of values) k.publish('/t/a', value).catch(() => {});
  return k;
}

test('a database whose first opening never ends, as in Safari, is opened again', async (t) => {
  const { client } = await table(t);
  t.mock.method(indexedDB, 'open', () => ({}), { times: 1 });
  const k = offlineWith(client, indexedDBStore('hanging'), [1]);
  await eventually('stored', () => k.pending[0].isStored);
});

test('a database without its table is made anew, unless it has those of the app', async (t) => {
  const { client } = await table(t);
  const open = (name, upgrade) => new Promise((resolve) => {
    const request = indexedDB.open(name);
    request.onupgradeneeded = () => upgrade?.(request.result);
    request.onsuccess = () => {
      resolve([...request.result.objectStoreNames]);
      request.result.close();
    };
  });
  await open('empty');
  const k = offlineWith(client, indexedDBStore('empty'), [1]);
  await eventually('stored', () => k.pending[0].isStored);
  await open('app', (db) => db.createObjectStore('photos'));
  await assert.rejects(indexedDBStore('app').getAllKeys());
  assert.deepEqual(await open('app'), ['photos']);
});

test('a read that never ends holds up nothing for good', async (t) => {
  const { node, client } = await table(t);
  hurry(t, 250);
  for (const [n, method] of ['getAllKeys', 'getItem'].entries()) {
    const store = memoryStore();
    await offlineWith(client, store, [n]).close();
    t.mock.method(store, method, never, { times: 1 });
    client({ store });
    await eventually('sent', () => written(node).includes(n));
  }
});

test('a store that works through a long queue is not taken for dead', async (t) => {
  const { client } = await table(t);
  hurry(t, 250);
  let queue = Promise.resolve();
  const store = memoryStore(new Map(), () => (queue = queue.then(() => new Promise((resolve) => setTimeout(resolve, 1)))));
  const k = offlineWith(client, store, Array(60).keys());
  const errors = errorsOf(k);
  await eventually('stored', () => errors.length || k.pending.every((p) => p.isStored));
  assert.equal(errors.length, 0);
});

test('a publish that the store takes but cannot read back, as on Android, blocks nothing', async (t) => {
  const { node, client } = await table(t);
  const store = memoryStore();
  const { getItem } = store;
  store.getItem = (key) => (store.items.get(key)?.length > 2e6 ? Promise.reject(new Error('row too big')) : getItem(key));
  const k = offlineWith(client, store, ['x'.repeat(2.1e6), 2]);
  k.resume();
  await eventually('the next one', () => written(node).length);
  assert.deepEqual(k.refused.map((r) => [r.error.code, r.isStored]), [['too_large', false]]);
});

test('offline, a list appears when its store works again', async (t) => {
  const { node, client } = await table(t);
  let isBroken = false;
  const store = memoryStore(new Map(), async () => assert.ok(!isBroken));
  node.put('/t/a', 1);
  await visit(client({ store }));
  isBroken = true;
  const k = offlineWith(client, store, []);
  const w = watch(k.list('/t/*'));
  await once(k, 'error');
  await new Promise(setImmediate);
  isBroken = false;
  await eventually('the rows', () => w.keys === 'a');
});

test('a forbidden list shows no copy that the store has failed to delete, which goes later', async (t) => {
  const { node, client } = await table(t);
  const store = memoryStore();
  node.put('/t/a', 1);
  await visit(client({ store }));
  const broken = t.mock.method(store, 'removeItem', () => Promise.reject(new Error('busy')));
  node.refuse = () => ({ code: 'forbidden' });
  const w = watch(client({ store }).list('/t/a'));
  await eventually('refused', () => w.now.error);
  broken.mock.restore();
  await eventually('deleted', () => !keysOf(store, 'list').length);
  assert.equal(w.keys, '');
});

test('the app hears of a token function that hangs', async (t) => {
  const { client } = await table(t);
  const { setTimeout } = globalThis;
  t.mock.method(globalThis, 'setTimeout', (f, ms) => setTimeout(f, ms > 30_000 ? 1 : ms)); // The timer is for what is left of the minute.
  let reason;
  client({ token: never }).on('connecting', ({ error }) => (reason = error.message));
  await eventually('told', () => /give it a timeout/.test(reason));
});

test('a logout whose store hangs says so, and reaches the other tabs', async (t) => {
  const { client } = await table(t);
  hurry(t, 250);
  let isHanging = false;
  const store = memoryStore(new Map(), async () => isHanging && never());
  const [k, other] = [client({ store }), client({ store })];
  await other.publish('/t/a', 1);
  isHanging = true;
  let code;
  k.logout().catch((error) => (code = error.code));
  await eventually('both', () => code === 'storage' && other.state === 'closed');
});

test('a logout empties a store whose owner is garbled, over a lost connection', async (t) => {
  const { client } = await table(t);
  const store = memoryStore();
  const k = offlineWith(client, store, [1]);
  await k.close();
  store.items.set(keysOf(store, 'session')[0], '{"form');
  t.mock.method(store, 'getAllKeys', () => Promise.reject(new Error('closing')), { times: 1 });
  await k.logout();
  assert.equal(store.items.size, 0);
});

test('a waiting publish is written, at whichever call its store is wiped', async (t) => {
  const { node, client } = await table(t);
  node.namesUsers = true;
  const lost = [];
  for (let at = 1; at < 40; at++) {
    const items = new Map();
    await offlineWith((options) => client({ ...options, storeKey: 'anna' }), memoryStore(items), [at]).close();
    let calls = 0;
    const k = client({ store: memoryStore(items, async () => ++calls === at && items.clear()), storeKey: 'anna', token: 'anna' });
    let wasShown = false;
    k.on('pending', () => (wasShown ||= k.pending[0]?.value === at));
    await k.publish('/t/a', 0).catch(() => lost.push(at));
    await k.close();
    if (wasShown && !written(node).includes(at)) lost.push(at);
  }
  assert.deepEqual(lost, []);
});

test('lists that are open together share what they read', async (t) => {
  const { client } = await table(t);
  const store = memoryStore();
  const [keys, reads] = ['getAllKeys', 'getItem'].map((method) => t.mock.method(store, method).mock);
  for (let n = 0; n < 50; n++) store.items.set(`tidewire//list/${n}`, '{}').set(`tidewire//used/${n}`, `${n} 2`);
  const { setTimeout } = globalThis;
  t.mock.method(globalThis, 'setTimeout', (f, ms) => setTimeout(f, ms === 1000 || ms === 2000 ? 1e6 : ms)); // they save at the close
  const k = client({ store });
  const lists = Array.from({ length: 50 }, (_, n) => watch(k.list(`/t/${n}`)));
  await eventually('live', () => lists.every((w) => w.now.isLive));
  await k.close();
  assert.equal(keysOf(store, 'list').length, 100);
  assert.ok(keys.callCount() < 20 && reads.callCount() < 1000, `${keys.callCount()} listings, ${reads.callCount()} reads`);
});

test('in TanStack DB a waiting publish costs one row, and a withdrawn one gives it back', async (t) => {
  const { node, client } = await table(t);
  for (let id = 0; id < 500; id++) node.put(`/t/${id}`, { id });
  const k = client({ store: memoryStore() });
  const list = k.list('/t/*');
  let looks = 0;
  const rows = createCollection(tidewireCollectionOptions({ list, getKey: ({ id }) => ++looks && id }));
  t.after(() => rows.cleanup());
  await rows.preload();
  k.pause();
  looks = 0;
  for (let id = 480; id < 520; id++) list.publish(`/t/${id}`, id === 480 ? null : { id, isNew: true }).catch(() => {});
  await eventually('stored', () => k.pending.every((p) => p.isStored));
  assert.deepEqual([rows.size, rows.get(481).isNew], [519, true]);
  for (const { mid } of k.pending) await k.withdraw(mid);
  assert.deepEqual([rows.size, rows.get(481).isNew], [500, undefined]);
  assert.ok(looks < 2000, `${looks} rows were looked at`);
});

test('a logout reaches a tab from before the store was wiped, but not the client of another store', async (t) => {
  const { client } = await table(t);
  const store = memoryStore();
  const [old, apart] = [client({ store }), client({ store: memoryStore() })];
  for (const k of [old, apart]) await k.publish('/t/a', 1);
  store.items.clear();
  await client({ store }).logout();
  await eventually('closed', () => old.state === 'closed');
  await apart.publish('/t/a', 2);
});

test('IndexedDB flushes what the user has typed to the disk, but not the lists', async (t) => {
  const { node, client } = await table(t);
  const flushed = new Map();
  const { put } = globalThis.IDBObjectStore.prototype;
  t.mock.method(globalThis.IDBObjectStore.prototype, 'put', function (value, key) {
    flushed.set(key.split('/')[2], this.transaction.durability);
    return put.call(this, value, key);
  });
  node.refuse = ({ op }) => op === 'pub' && { code: 'forbidden' };
  const k = client({ store: indexedDBStore('flushed') });
  await assert.rejects(k.publish('/t/a', 1), { code: 'forbidden' });
  await visit(k);
  assert.deepEqual(['session', 'out', 'back', 'list'].map((part) => flushed.get(part)), ['strict', 'strict', 'strict', 'default']);
});

test('lists leave room in AsyncStorage, which has 6 MB for all of an Android app', async (t) => {
  const { node, client } = await table(t);
  for (const key of 'abc') for (const n of [1, 2, 3]) node.put(`/t/${key}/${n}`, 'x'.repeat(500_000));
  const [usual, asyncStorage] = [memoryStore(), Object.assign(memoryStore(), { multiGet() {} })];
  for (const store of [usual, asyncStorage]) for (const key of 'abc') await visit(client({ store }), `/t/${key}/*`);
  assert.deepEqual([usual, asyncStorage].map((store) => Math.round(store.size() / 1.5e6)), [3, 2]);
});

test('a refused list does not throw in a TanStack DB without markError', async (t) => {
  const { node, client } = await table(t);
  node.refuse = ({ op }) => op === 'sub' && { code: 'forbidden' };
  const list = client().list('/t/*');
  const w = watch(list);
  await eventually('refused', () => w.now.error);
  const shown = [];
  // The listener is called from here, so that what it throws fails this test.
  const subscribe = (listener) => {
    shown.push(w.now.error.code);
    listener(w.now);
    return () => {};
  };
  tidewireCollectionOptions({ list: { ...list, subscribe }, getKey: (o) => o.id }).sync.sync({})();
  assert.deepEqual(shown, ['forbidden']);
});

// The write of the first publish was slower than that of the second. A tab that looked into the store in between found
// only the second, and sent it.
test('the store never has a publish without the earlier ones of its subject', async (t) => {
  const { client } = await table(t);
  const store = memoryStore();
  const { setItem } = store;
  const order = [];
  store.setItem = async (key, text) => {
    const value = key.includes('/out/') && JSON.parse(JSON.parse(text).op).data;
    if (value === 1) await new Promise(setImmediate); // All other calls need only microtasks.
    await setItem(key, text);
    if (value) order.push(value);
  };
  await offlineWith(client, store, [1, 2]).close();
  assert.deepEqual(order, [1, 2]);
});

// The entry counted as not stored because the read after its write had failed, so it was sent without a record of that
// attempt. The next client found it, and said that it had certainly not been written.
test('a publish whose entry cannot be updated or deleted is not sent, even if the read after its first write has failed', async (t) => {
  const { node, client } = await table(t);
  let isBroken = false;
  const store = memoryStore(new Map(), async () => assert.ok(!isBroken, 'a fault'));
  const { setItem } = store;
  store.setItem = (key, text) => setItem(key, text).then(() => (isBroken ||= key.includes('/out/')));
  const first = client({ store });
  const errors = errorsOf(first);
  await once(first, 'live');
  first.publish('/t/a', 1, { mid: 'm' }).catch(() => {});
  await eventually('the fault', () => errors.length);
  await first.publish('/t/b', 2); // The store cannot take this one, so it is sent.
  await first.close();
  isBroken = false;
  const next = client({ store });
  next.pause();
  assert.deepEqual([await next.withdraw('m'), written(node)], [true, [2]]);
});
