// The users of a device take turns at a store without a storeKey, so it shows nothing until the client knows who asks.
import assert from 'node:assert/strict';
import { createServer } from 'node:net';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import WebSocket from 'ws';
import { Tidewire } from 'tidewire';
import { eventually, once } from './support/stand.js';
import { jwt, keysOf, memoryStore, table, visit, watch } from './support/table.js';

const GUESS_MS = 500; // A store with a storeKey takes the user for its owner after 300 ms.
const opaque = (user) => user;

// device has a store with Anna's list, a waiting publish of hers and a refused one.
async function device(t, options) {
  const { node, client } = await table(t);
  node.namesUsers = true;
  const store = memoryStore();
  node.put('/t/anna', 'secret');
  await visit(client({ store, ...options }));
  const k = client({ store, ...options });
  node.refuse = (op) => op.op === 'pub' && { code: 'forbidden' };
  await assert.rejects(k.publish('/t/refused', 0));
  k.pause();
  k.publish('/t/note', 1).catch(() => {});
  await k.close();
  node.pubs = [];
  node.refuse = (op, user) => op.op === 'sub' && user !== 'anna' && { code: 'forbidden' };
  return { node, store, client: (more) => client({ store, ...options, ...more }) };
}

// screen notes all that a client ever shows. No list is stored for /t/anna, so its row can only be a fallback.
function screen(k) {
  const shown = new Set();
  const lists = { list: k.list('/t/*'), fallback: k.list('/t/anna') };
  for (const [name, list] of Object.entries(lists)) list.subscribe(({ records }) => records.has('/t/anna') && shown.add(name));
  k.on('pending', () => k.pending.some((p) => p.subject === '/t/note') && shown.add('pending'));
  k.on('refused', () => k.refused.length && shown.add('refused'));
  lists.list.onPending((pending) => pending.some((p) => p.subject === '/t/note') && shown.add('pending'));
  return () => [...shown].sort().join();
}
const ALL = 'fallback,list,pending,refused';

function slowToken() {
  const slow = {};
  const answer = new Promise((resolve, reject) => Object.assign(slow, { resolve, reject }));
  return Object.assign(slow, { token: () => answer });
}

// delayed returns a WebSocket whose messages wait for `release`, as those of a slow node.
function delayed() {
  const { token: released, resolve: release } = slowToken();
  class Delayed extends WebSocket {
    send(text) {
      void released().then(() => super.send(text));
    }
  }
  return { WebSocket: Delayed, release };
}

// deadNode returns the address of a node that closes each connection.
async function deadNode(t) {
  const server = createServer((socket) => socket.destroy());
  await new Promise((resolve) => server.listen(0, '127.0.0.1', resolve));
  t.after(() => server.close());
  return `127.0.0.1:${server.address().port}`;
}

for (const [kind, tokenOf] of [['JWT', jwt], ['opaque token', opaque]]) {
  test(`Ben sees nothing of Anna while his ${kind} is slow, nor afterwards`, async (t) => {
    const { node, client } = await device(t, { token: tokenOf('anna') });
    const slow = slowToken();
    const k = client({ token: slow.token });
    const shown = screen(k);
    await sleep(1000 + GUESS_MS); // Fallback rows come after a second.
    slow.resolve(tokenOf('ben'));
    await eventually('his list is refused', () => k.list('/t/*').get().error);
    assert.deepEqual([shown(), node.pubs], ['', []]);
  });

  test(`Anna gets everything without a network, once her slow ${kind} has come`, async (t) => {
    const { node, client } = await device(t, { token: tokenOf('anna') });
    node.isDown = true;
    const slow = slowToken();
    const shown = screen(client({ token: slow.token }));
    await sleep(GUESS_MS);
    assert.equal(shown(), '');
    slow.resolve(tokenOf('anna'));
    await eventually('shown', () => shown() === ALL);
  });

  test(`with a storeKey nothing waits for a slow ${kind}`, async (t) => {
    const { client } = await device(t, { token: tokenOf('anna'), storeKey: 'anna' });
    const shown = screen(client({ token: slowToken().token }));
    await eventually('shown', () => shown() === ALL);
  });

  test(`Anna's new publish is stored while her ${kind} is slow, and is sent after her stored one`, async (t) => {
    const { node, client } = await device(t, { token: tokenOf('anna') });
    const slow = slowToken();
    const k = client({ token: slow.token });
    const acked = k.publish('/t/note', 2);
    await eventually('stored', () => k.pending.some((p) => p.value === 2 && p.isStored));
    assert.equal(k.pending.length, 1);
    slow.resolve(tokenOf('anna'));
    await acked;
    assert.deepEqual(node.pubs.map((op) => op.data), [1, 2]);
  });
}

test("Anna's JWT needs no node, even in a pause", async (t) => {
  const { client } = await device(t, { token: jwt('anna') });
  const k = client({ token: () => sleep(GUESS_MS, jwt('anna')) });
  k.pause();
  const shown = screen(k);
  await eventually('shown', () => shown() === ALL);
});

for (const [what, end] of [['failed', (slow) => slow.reject(new Error('offline'))], ['given no token', (slow) => slow.resolve(null)]]) {
  test(`the store shows once the token function has ${what}`, async (t) => {
    const { client } = await device(t, { token: jwt('anna') });
    const slow = slowToken();
    const k = client({ token: slow.token });
    k.pause();
    const shown = screen(k);
    await sleep(GUESS_MS);
    assert.equal(shown(), '');
    end(slow);
    await eventually('shown', () => shown() === ALL);
  });
}

test('a token function that hangs shows nothing, causes no error of the store, and does not delay close', async (t) => {
  const { client } = await device(t, { token: jwt('anna') });
  const { setTimeout } = globalThis;
  // The minute of the token function and the five seconds of the store pass in a tenth of a second.
  t.mock.method(globalThis, 'setTimeout', (f, ms, ...rest) => setTimeout(f, ms > 50_000 ? 100 : ms === 250 ? 25 : ms, ...rest));
  const k = client({ token: slowToken().token });
  const errors = [];
  k.on('error', (error) => errors.push(error));
  const shown = screen(k);
  assert.match((await once(k, 'connecting')).error.message, /has not returned for a minute/);
  await sleep(2 * GUESS_MS);
  await k.close();
  assert.deepEqual([shown(), errors], ['', []]);
});

for (const [user, want] of [['ben', ''], ['anna', ALL]]) {
  test(`the opaque token of ${user} waits for a slow node, although the first node is down`, async (t) => {
    const { node, client } = await device(t, { token: 'anna' });
    const { WebSocket, release } = delayed();
    const nodes = [await deadNode(t), node.url];
    // A client begins at a random node, so it takes several to try both orders.
    const clients = Array.from({ length: want ? 1 : 8 }, () => client({ token: user, nodes, WebSocket }));
    const screens = clients.map(screen);
    await sleep(GUESS_MS);
    clients[0].networkChanged(); // This ends an attempt, but says nothing about its node.
    await sleep(GUESS_MS);
    assert.deepEqual(screens.map((shown) => shown()).filter(Boolean), []);
    release();
    await eventually('answered', () => clients.every((k) => k.list('/t/*').get().error ?? k.list('/t/*').get().isLive));
    await eventually('shown', () => screens.every((shown) => shown() === want));
  });
}

test('a node that fails twice does not stand for another', async (t) => {
  const { node, client } = await device(t, { token: 'anna' });
  const k = client({ token: 'ben', nodes: [await deadNode(t), node.url], inOrder: true, WebSocket: delayed().WebSocket });
  const shown = screen(k);
  await sleep(3 * GUESS_MS); // The attempt at the slow node is then old enough to be given up.
  k.networkChanged();
  await sleep(3 * GUESS_MS);
  assert.equal(shown(), '');
});

test('a change of the network is no failed attempt', async (t) => {
  const { client } = await device(t, { token: 'anna' });
  const k = client({ token: 'ben', WebSocket: delayed().WebSocket });
  const shown = screen(k);
  await sleep(100);
  k.networkChanged();
  await sleep(GUESS_MS);
  assert.equal(shown(), '');
});

test('with a storeKey an opaque token does not wait for a node', async (t) => {
  const { client } = await device(t, { token: 'anna', storeKey: 'anna' });
  const shown = screen(client({ WebSocket: delayed().WebSocket }));
  await eventually('shown', () => shown() === ALL);
});

test('an opaque token that the node refuses shows nothing', async (t) => {
  const { node, client } = await device(t, { token: 'anna' });
  node.refuse = (op) => op.op === 'auth' && { code: 'unauthenticated' };
  const fixed = client({ token: 'ben' });
  const screens = [fixed, client({ token: () => 'ben', nodes: [node.url, await deadNode(t)] })].map(screen);
  await eventually('the list says why', () => fixed.list('/t/*').get().error?.code === 'unauthenticated');
  await sleep(GUESS_MS);
  assert.deepEqual(screens.map((shown) => shown()), ['', '']);
});

test('a client without a token waits for a node, because a proxy may add one', async (t) => {
  const { node, client } = await device(t, { token: 'anna' });
  class BehindProxy extends WebSocket {
    emit(event, data, ...rest) {
      if (event !== 'message' || !String(data).includes('"welcome"')) return super.emit(event, data, ...rest);
      return void sleep(GUESS_MS).then(() => super.emit(event, JSON.stringify({ ...JSON.parse(data), user: 'ben' }), false));
    }
  }
  const ben = client({ token: undefined, WebSocket: BehindProxy });
  const his = screen(ben);
  await eventually('his list is refused', () => ben.list('/t/*').get().error);
  node.isDown = true;
  const hers = screen(client({ token: undefined }));
  await eventually('shown without a network', () => hers() === ALL);
  assert.equal(his(), '');
});

test('a store that has never had a user does not wait for a node', async (t) => {
  const { node, client } = await table(t);
  const store = memoryStore();
  node.put('/t/a', 1);
  await visit(client({ store }));
  const k = client({ store });
  k.pause();
  const w = watch(k.list('/t/*'));
  await eventually('shown', () => w.keys === 'a');
});

test("Ben's tab does not take over what Anna's tab leaves, while his token is slow", async (t) => {
  const { node, store, client } = await device(t, { token: jwt('anna') });
  node.isDown = true;
  const ben = client({ token: slowToken().token });
  const shown = screen(ben);
  await sleep(GUESS_MS);
  const anna = client();
  await assert.rejects(anna.publish('/t/late', 2, { expiresMs: 1 }), { code: 'expired' }); // Her tab tells the others.
  await anna.close();
  await sleep(GUESS_MS);
  assert.deepEqual([shown(), keysOf(store, 'back').length], ['', 2]);
});

test('a list starts a client that connects only when it is used', async (t) => {
  const { node, store } = await device(t, { token: 'anna' });
  const before = globalThis.WebSocket;
  globalThis.WebSocket = WebSocket;
  const k = new Tidewire({ nodes: [node.url], store, token: 'anna' });
  t.after(() => k.close().then(() => (globalThis.WebSocket = before)));
  const w = watch(k.list('/t/*'));
  await eventually('live', () => w.now.isLive);
  assert.ok(node.subs.at(-1).resume);
});
