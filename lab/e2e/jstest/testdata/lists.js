// Follows lists of the topic orders on real nodes, while it changes them, loads pages, cuts connections and reloads. It
// fails if a list differs from what was published. At the end it prints the bytes of a first and a second start.
//
// node lists.js '["127.0.0.1:8080"]'
import assert from 'node:assert/strict';
import { isDeepStrictEqual } from 'node:util';
import WebSocket from 'ws';
import { filter, subject, Tidewire } from 'tidewire';

const nodes = JSON.parse(process.argv[2]);
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
async function until(what, isTrue) {
  for (let left = 9000; !isTrue(); left--) {
    if (!left) assert.fail(what());
    await sleep(10);
  }
}
let seed = 1;
const pick = (n) => (seed = (seed * 48271) % 2147483647) % n;

const sockets = new Set();
let bytes = 0;
class Watched extends WebSocket {
  constructor(...args) {
    super(...args);
    sockets.add(this);
    this.on('close', () => sockets.delete(this));
    this.on('message', (frame) => (bytes += frame.length));
  }
}
const items = new Map();
const store = { getItem: (key) => items.get(key), setItem: (key, text) => items.set(key, text), removeItem: (key) => items.delete(key), getAllKeys: () => [...items.keys()] };
const open = () => new Tidewire({ nodes, WebSocket: Watched, store, backoffBaseMs: 5, backoffCapMs: 100 });

const writer = new Tidewire({ nodes, WebSocket });
const table = new Map(); // by key; the latest change last
async function put(key, value) {
  table.delete(key);
  if (value) table.set(key, value);
  await writer.publish(subject('orders', key), value, { ack: 'replicated' });
}

const NAMES = ['Smith, John', 'O"Neil|\\', 'x=1*'];
const change = () => put(`m/${['a', 'é', '%', '😀', '\uffee'][pick(5)]}${pick(12)}`, pick(5) ? { name: NAMES[pick(3)], n: seed } : null);
const LISTS = [{ limit: 4 }, { limit: 5, order: '-key' }, { limit: 3, order: '-key', name: 0 }, { limit: 4, order: '-changed' }, { limit: 2, order: '-changed', name: 1 }, { name: 2 }];

function follow(k, { name, ...options }) {
  const list = k.list('/orders/m/*', { ...options, filter: filter({ name: NAMES[name] }) });
  list.subscribe(() => {});
  const got = () => [...list.get().records.values()].map((m) => [m.subject, m.value]);
  const want = () => {
    const rows = [...table].filter(([, value]) => name === undefined || value.name === NAMES[name]);
    if (options.order !== '-changed') rows.sort(([a], [b]) => Buffer.compare(Buffer.from(a), Buffer.from(b)));
    if (options.order) rows.reverse();
    return rows.map(([key, value]) => [subject('orders', key), value]).slice(0, list.get().hasMore ? got().length : Infinity);
  };
  return { list, check: () => until(() => JSON.stringify({ name, options, error: list.get().error?.message, got: got(), want: want() }), () => list.get().isLive && isDeepStrictEqual(got(), want())) };
}

// Each change has a later millisecond, so the order of changes is the same in all partitions together.
const changes = async (n) => {
  for (let i = 0; i < n; i++) await change().then(() => sleep(2));
};
await changes(80);
let k = open();
let lists = LISTS.map((options) => follow(k, options));
for (let round = 0; round < 12; round++) {
  const changing = changes(8);
  for (const { list } of lists) if (!pick(3)) void list.more();
  await sleep(pick(30));
  for (const socket of sockets) if (!pick(3)) socket.terminate();
  if (round % 4 === 3) {
    await k.close();
    k = open();
    lists = LISTS.map((options) => follow(k, options));
  }
  await changing;
  for (const l of lists) await l.check();
}
for (const l of lists) {
  while (l.list.get().hasMore) await l.list.more().then(() => assert.ifError(l.list.get().error));
  await l.check();
}

// A publish resolves when the list has it, also if no frame comes for it.
const { list } = lists.at(-1);
for (const name of [0, 0, 2, 1]) {
  await list.publish('/orders/m/own', { name: NAMES[name] });
  assert.equal(list.get().records.has('/orders/m/own'), name === 2);
}
await k.logout();

async function visit() {
  bytes = 0;
  const k = open();
  const list = k.list('/orders/big/*');
  list.subscribe(() => {});
  await until(() => 'the large list', () => list.get().isLive && [...list.get().records.values()].filter((m) => isDeepStrictEqual(m.value, table.get(m.subject.slice(8)))).length === 1000);
  await k.close();
  return bytes;
}
const order = (i, state) => put(`big/${i}`, { item: `item ${i}`, state, total: i * 1.5 });
for (let i = 0; i < 1000; i += 100) await Promise.all(Array.from({ length: 100 }, (_, j) => order(i + j, 'new')));
const first = await visit();
for (let i = 0; i < 10; i++) await order(i * 100, 'paid');
console.log(JSON.stringify({ first, second: await visit() }));
await writer.close();
