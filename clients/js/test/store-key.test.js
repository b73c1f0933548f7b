// The app says whose a store is, and what was stored without a key moves to its owner's key. The scenarios 98-* have
// the rules that all clients share.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import WebSocket from 'ws';
import { useLocks } from './support/locks.js';
import { tokenWith } from './support/providers.js';
import { eventually, once } from './support/stand.js';
import { errorsOf, jwt, keysOf, memoryStore, table, unkey, visit, watch } from './support/table.js';

// Each store has a list, a refused publish, a request that was sent, two waiting publishes and a waiting request.
const stores = JSON.parse(readFileSync(new URL('support/stores-of-0.11.0.json', import.meta.url), 'utf8'));
const [OWNED, OPAQUE, OWNERLESS] = ['no key and an owner with a JWT', 'no key and an owner with another token', 'no key and no owner'];
const WHOLE = 'anna | sent,first,second,queued | refused';
const ALL_REFUSED = 'anna | sent | refused,first,second,queued';
const NOTHING = ' |  | ';
const wholeOf = (name) => (name === OWNERLESS ? ALL_REFUSED : WHOLE);

const itemsOf = (name) => new Map(Object.entries(stores[name]));
const keyless = (items) => new Map([...items].filter(([key]) => key.startsWith('tidewire//')));
const failing = () => Promise.reject(new Error('offline'));
const hanging = () => new Promise(() => {});

// device returns a node that is down, and a function that makes a client whose `shows` says what its screen has.
async function device(t, store) {
  const { node, client } = await table(t);
  Object.assign(node, { namesUsers: true, namesClaim: true, isDown: true });
  const open = (options) => {
    const k = client({ store, replies: '/replies/anna', ...options });
    const w = watch(k.list('/t/*'));
    const mids = (publishes) => publishes.map((p) => p.mid).join();
    return Object.assign(k, { errors: errorsOf(k), shows: () => [w.keys, mids(k.pending), mids(k.refused)].join(' | ') });
  };
  return { node, open, client };
}

// opened waits until a client has read its part of the store, which `dismiss` needs.
const opened = (k) => k.dismiss('no such publish');

for (const name of Object.keys(stores)) {
  test(`a store of 0.11.0 with ${name} opens whole for Anna offline, and is then written once if it has an owner or a key`, async (t) => {
    const store = memoryStore(itemsOf(name));
    const { node, open } = await device(t, store);
    for (const token of name === OWNERLESS ? [] : [failing, hanging, () => sleep(400, jwt('ben')), 'ben', jwt('ben')]) {
      const ben = open({ storeKey: 'ben', token });
      await opened(ben);
      await sleep(200);
      assert.equal(ben.shows(), NOTHING);
      await ben.logout().catch((error) => assert.match(error.message, /without a storeKey stays/));
      assert.deepEqual(store.items, itemsOf(name));
    }
    let token = failing;
    const anna = open({ storeKey: 'anna', token: () => token() });
    await eventually('whole', () => anna.shows() === wholeOf(name));
    assert.equal(keyless(store.items).size, 0);

    const replies = [];
    anna.on('reply', ({ request, reply }) => replies.push(`${request.mid} ${reply.value}`));
    for (const mid of ['sent', 'queued']) node.put(`/replies/anna/${mid}`, 'done');
    token = () => jwt('anna');
    node.isDown = false;
    await eventually('ended', () => !anna.pending.length);
    if (name === OWNERLESS) return assert.deepEqual([node.pubs, replies, anna.refused.map((p) => p.value)], [[], ['sent done'], [0, 'first', 'second', 2]]);
    assert.deepEqual(node.pubs.map((op) => op.mid).filter((mid) => mid !== 'queued'), ['first', 'second']);
    assert.deepEqual([node.authors, replies.sort(), anna.errors], [['anna', 'anna', 'anna'], ['queued done', 'sent done'], []]);
  });
}

test('a store of 0.11.0 without a key or an owner stays with an app without a login', async (t) => {
  const { open } = await device(t, memoryStore(itemsOf(OWNERLESS)));
  const k = open({});
  await eventually('whole', () => k.shows() === WHOLE);
});

test('a token and a store need a key, and 0 is one', async (t) => {
  const { client } = await table(t);
  const store = memoryStore();
  for (const storeKey of [undefined, null, '']) assert.throws(() => client({ store, storeKey, token: 'anna' }), /storeKey.*user's id/);
  await visit(client({ store, storeKey: 0, token: 'anna' }));
  assert.match(keysOf(store, 'list')[0], /^tidewire\/0\//);
});

for (const name of [OWNED, OWNERLESS]) {
  test(`${name}: a crash at any call of the move loses nothing, and gives nothing to the next key`, async (t) => {
    const { open, client } = await device(t);
    for (let at = 1, hasMoved = false; !hasMoved; at++) {
      const items = itemsOf(name);
      let calls = 0;
      const dying = client({ store: memoryStore(items, async () => assert.ok(++calls < at)), storeKey: 'anna', token: jwt('anna') });
      await opened(dying).catch(() => {});
      await dying.close();
      hasMoved = !keyless(items).size;
      const store = memoryStore(items);
      // Until the move has begun, a store without an owner is anybody's.
      if (name === OWNED || items.size !== itemsOf(name).size || hasMoved) {
        for (const other of [{ storeKey: 'ben', token: jwt('ben') }, {}]) {
          const k = open({ store, ...other });
          await opened(k).catch(() => {});
          assert.equal(k.shows(), NOTHING, `call ${at}`);
          await k.logout();
        }
      }
      const anna = open({ store, storeKey: 'anna', token: failing });
      await eventually(`whole after call ${at}`, () => anna.shows() === wholeOf(name));
      await anna.close();
      assert.equal(keyless(items).size, 0);
    }
  });
}

test('one failed call of the move loses nothing', async (t) => {
  const { open } = await device(t);
  for (let at = 1; at < 60; at++) {
    let calls = 0;
    const k = open({ store: memoryStore(itemsOf(OWNED), async () => assert.notEqual(++calls, at)), storeKey: 'anna', token: jwt('anna') });
    await eventually(`whole after call ${at}`, () => k.shows() === WHOLE);
    await k.close();
  }
});

test('a publish that cannot be read blocks the move only for a while, and is kept for its owner', async (t) => {
  const store = memoryStore(itemsOf(OWNED));
  const damaged = keysOf(store, 'out').find((key) => store.items.get(key).includes('second'));
  const getItem = (key) => (key === damaged ? Promise.reject(new Error('too long')) : store.getItem(key));
  const { open } = await device(t, store);
  const first = open({ store: { ...store, getItem }, storeKey: 'anna', token: jwt('anna') });
  await sleep(1000);
  assert.equal(first.shows(), NOTHING);
  await eventually('the others', () => first.shows() === WHOLE.replace('second,', ''));
  await first.close();
  const ben = open({ storeKey: 'ben', token: jwt('ben') });
  await opened(ben);
  assert.equal(ben.shows(), NOTHING);
  await ben.logout();
  const second = open({ storeKey: 'anna', token: jwt('anna') });
  await eventually('whole', () => second.shows() === WHOLE);
  assert.equal(keyless(store.items).size, 0);
});

test('a full store gives up its lists to move the publishes', async (t) => {
  const store = memoryStore(itemsOf(OWNED));
  const [list] = keysOf(store, 'list');
  store.items.set(list, store.items.get(list) + ' '.repeat(1000));
  store.room = store.size();
  const { open } = await device(t, store);
  const k = open({ storeKey: 'anna', token: jwt('anna') });
  await eventually('the publishes', () => k.shows() === WHOLE.replace('anna', ''));
});

for (const hasLocks of [true, false]) {
  test(`of two keys that start together, one gets a store without an owner, ${hasLocks ? 'with' : 'without'} locks`, async (t) => {
    useLocks(t, hasLocks);
    const { open } = await device(t, memoryStore(itemsOf(OWNERLESS)));
    const both = ['anna', 'ben'].map((storeKey) => open({ storeKey, token: failing }));
    await eventually('one has all', () => both.map((k) => k.shows()).sort().join() === [NOTHING, ALL_REFUSED].join());
  });
}

test('a key that is in use takes nothing from a client without a login', async (t) => {
  const store = memoryStore(new Map([...itemsOf('a key and an owner'), ...itemsOf(OWNERLESS)]));
  const { open } = await device(t, store);
  const k = open({ storeKey: 'anna', token: jwt('anna') });
  await opened(k);
  await k.logout();
  assert.deepEqual(store.items, itemsOf(OWNERLESS));
});

test("Anna's logout deletes what has not moved yet", async (t) => {
  const store = memoryStore(itemsOf(OWNED));
  const { client } = await device(t, store);
  await client({ store, storeKey: 'anna', token: failing, WebSocket: undefined }).logout();
  assert.equal(store.items.size, 0);
});

test("Anna's key moves nothing while the token is Ben's, nor into a part that he owns", async (t) => {
  const store = memoryStore(itemsOf(OWNED));
  const { open } = await device(t, store);
  for (const token of [jwt('ben'), failing]) {
    const k = open({ storeKey: 'anna', token });
    await opened(k);
    // Ben owns the part only if it has something of his.
    if (token !== failing) k.publish('/t/ben', 1).catch(() => {});
    await k.close();
    assert.deepEqual(keyless(store.items), itemsOf(OWNED));
  }
});

test('a store whose owner is corrupt or of a newer format is left alone', async (t) => {
  for (const text of ['{"form', '{"format":3}']) {
    const store = memoryStore(itemsOf(OWNERLESS));
    store.items.set(keysOf(store, 'session')[0], text);
    const before = new Map(store.items);
    const { open } = await device(t, store);
    const k = open({ storeKey: 'anna', token: jwt('anna') });
    await opened(k);
    await k.logout();
    assert.deepEqual([store.items, k.errors], [before, []]);
  }
});

test('an owner whom no node has named is shown only by an accepted token with all her claims', async (t) => {
  const store = memoryStore(itemsOf(OWNERLESS));
  const { node, open } = await device(t, store);
  const part = memoryStore();
  const first = open({ store: part, storeKey: 'k', token: tokenWith({ sub: 'app', badge: 1 }) });
  await eventually('an owner', () => [...part.items.values()].some((text) => text.includes('badge')));
  await first.close();
  store.items.set(keysOf(store, 'session')[0], [...part.items.values()].find((text) => text.includes('badge')));
  Object.assign(node, { namesUsers: false, namesClaim: false, isDown: false });
  for (const [badge, want] of [[2, ''], [1, 'refused']]) {
    const k = open({ storeKey: `user ${badge}`, token: tokenWith({ sub: 'app', badge, exp: 1 }) });
    await once(k, 'live');
    await opened(k);
    await eventually(`badge ${badge}`, () => k.refused.map((p) => p.mid).join() === want);
  }
});

test("a late move keeps the key's own newer list, and refuses the older publishes", async (t) => {
  const store = memoryStore();
  const { node, open, client } = await device(t, store);
  node.isDown = false;
  node.put('/t/newer', 1);
  await visit(client({ store, storeKey: 'a@example.com', token: 'anna' }));
  node.isDown = true;
  for (const [key, text] of itemsOf(OPAQUE)) store.items.set(key, text);
  const k = open({ storeKey: 'a@example.com', token: 'anna' });
  const acked = k.publish('/t/note', 'third', { mid: 'third' });
  await eventually('only her own part', () => k.shows() === 'newer | third | ' && k.pending[0].isStored);
  const [list] = keysOf(store, 'list');
  const texts = new Set();
  node.refuse = () => void texts.add(store.items.get(list).includes('secret'));
  node.isDown = false;
  await acked;
  assert.deepEqual([node.pubs.filter((op) => op.subject === '/t/note').map((op) => op.mid), [...texts]], [['third'], [false]]);
  await eventually('the refusals', () => k.refused.length === 4);
  assert.deepEqual(k.refused.slice(1).map((p) => [p.value, p.error.code]), [['first', 'uncertain'], ['second', 'uncertain'], [2, 'uncertain']]);
});

test('an open list takes its rows from a late move, and resumes from there', async (t) => {
  const store = memoryStore();
  const { node, open, client } = await device(t, store);
  node.isDown = false;
  node.put('/t/anna', 1);
  await visit(client({ store, storeKey: 'old', token: jwt('anna') }));
  unkey(store.items);
  node.isDown = true;
  const k = open({ storeKey: 'a@example.com', token: () => sleep(600, jwt('anna')) });
  node.holds = true;
  node.isDown = false;
  await eventually('her row', () => k.shows() === 'anna |  | ');
  node.holds = false;
  await eventually('live', () => k.list('/t/*').get().isLive);
  assert.ok(node.subs.at(-1).resume);
});

test('a crash at any call of the move does not change what becomes of the publishes', async (t) => {
  const { open, client } = await device(t);
  const inUse = [...itemsOf('a key and an owner')].filter(([key]) => key.includes('/session/'));
  for (let at = 1, hasMoved = false; !hasMoved; at++) {
    const items = new Map([...inUse, ...itemsOf(OWNED)]);
    let calls = 0;
    const dying = client({ store: memoryStore(items, async () => assert.ok(++calls < at)), storeKey: 'anna', token: jwt('anna') });
    await opened(dying).catch(() => {});
    await dying.close();
    hasMoved = !keyless(items).size;
    const anna = open({ store: memoryStore(items), storeKey: 'anna', token: failing });
    await eventually(`refused after call ${at}`, () => anna.shows() === ALL_REFUSED);
    await anna.close();
  }
});

for (const name of [OWNED, OWNERLESS]) {
  test(`${name}: a move that 0.12.0 has begun completes, also to a key that is not the owner's id`, async (t) => {
    const items = itemsOf(name);
    items.set('tidewire//session/moving', '{"format":2,"user":"17"}');
    items.set('tidewire/17/session/s', [...itemsOf(name).values()].findLast((text) => /^{"format":2(}|,"user")/.test(text)));
    const { open } = await device(t, memoryStore(items));
    const k = open({ storeKey: 17, token: failing });
    await eventually('whole', () => k.shows() === wholeOf(name));
    assert.equal(keyless(items).size, 0);
  });
}

test("a moved publish counts as tried since it was made, by the node's clock", async (t) => {
  const store = memoryStore(itemsOf(OWNED));
  const made = parseInt(keysOf(store, 'out')[0].split('/out/')[1]);
  const { node, open } = await device(t, store);
  const k = open({ storeKey: 'anna', token: jwt('anna') });
  await eventually('whole', () => k.shows() === WHOLE);
  assert.equal(await k.withdraw('second'), false);
  Object.assign(node, { clock: () => Date.now() - 3_600_000, isDown: false });
  await eventually('sent', () => node.mids.has('second'));
  const { tried, sent } = node.pubs.find((op) => op.mid === 'second');
  assert.ok(tried[0] < made - 3_500_000 && tried[1] >= sent, `${tried} for ${made}`);
});

test("a logout that cannot tell whose the keyless data is deletes the key's part, and fails", async (t) => {
  const store = memoryStore(itemsOf(OWNED));
  const { open } = await device(t, store);
  const k = open({ storeKey: 17, token: () => null });
  await opened(k);
  await assert.rejects(k.logout(), { code: 'storage', message: /without a storeKey stays/ });
  assert.deepEqual(store.items, itemsOf(OWNED));
  await open({ storeKey: 'ben', token: jwt('ben') }).logout();
});

// behindProxy returns a WebSocket whose nodes name this user, as after a login by a cookie.
const behindProxy = (user) => class extends WebSocket {
  emit(event, data, ...rest) {
    const isWelcome = event === 'message' && String(data).includes('"welcome"');
    return super.emit(event, isWelcome ? JSON.stringify({ ...JSON.parse(data), user }) : data, ...rest);
  }
};

test("a cookie's user ends the use of a store without a key, and only this client's own publish is sent", async (t) => {
  const store = memoryStore(itemsOf(OWNERLESS));
  const { node, open } = await device(t, store);
  const k = open({ WebSocket: behindProxy('ben') });
  const acked = k.publish('/t/b', 1, { mid: 'his' });
  await eventually('stored', () => k.pending.find((p) => p.mid === 'his')?.isStored && k.shows().startsWith('anna'));
  node.isDown = false;
  await acked;
  await eventually('his own list', () => k.shows() === 'b |  | ');
  await k.logout();
  assert.deepEqual([node.pubs.map((op) => op.mid), k.errors.map((e) => e.code)], [['his'], ['storage']]);
  assert.match(k.errors[0].message, /storeKey.*user's id/);
  const withoutUsage = (items) => [...items].filter(([key]) => !key.includes('/used/'));
  assert.deepEqual(withoutUsage(store.items), withoutUsage(itemsOf(OWNERLESS)));
});

test("after a node has named a cookie's user, a store without a key takes no publish that another key could get", async (t) => {
  const store = memoryStore();
  const { node, open } = await device(t, store);
  node.isDown = false;
  const online = open({ WebSocket: behindProxy('anna') });
  await eventually('her name', () => [...store.items.values()].some((text) => text.includes('"user":"anna"')));
  await online.close();
  node.isDown = true;
  const offline = open({ WebSocket: behindProxy('anna') });
  offline.publish('/t/a', 1, { mid: 'hers' }).catch(() => {});
  await eventually('the error', () => offline.errors.some((e) => /storeKey/.test(e.message)));
  await offline.close();
  assert.deepEqual(keysOf(store, 'out'), []);
  const ben = open({ storeKey: 'ben', WebSocket: behindProxy('ben') });
  await opened(ben);
  assert.equal(ben.shows(), NOTHING);
});

test("with a key, a cookie's user has a store", async (t) => {
  const store = memoryStore(itemsOf(OPAQUE));
  const { node, open } = await device(t, store);
  node.isDown = false;
  const k = open({ storeKey: 'a@example.com', WebSocket: behindProxy('anna') });
  await once(k, 'live');
  await eventually('her notes', () => node.mids.has('second'));
  assert.deepEqual(k.errors, []);
});
