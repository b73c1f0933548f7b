// Moves the rows of a sorted mapping on a real node, over a network that stalls or breaks after nulls. It fails if a
// snapshot of a list, or a collection of TanStack DB, has a row twice or loses one. It prints how many snapshots it saw.
//
// node moves.js 127.0.0.1:8080
import assert from 'node:assert/strict';
import { createCollection } from '@tanstack/db';
import WebSocket from 'ws';
import { Tidewire } from 'tidewire';
import { tidewireCollectionOptions } from 'tidewire/tanstack-db';

const nodes = [process.argv[2]];
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
let seed = 1;
const pick = (n) => (seed = (seed * 48271) % 2147483647) % n;

const faults = [];
async function until(what, isTrue) {
  for (let left = 9000; !isTrue(); left--) {
    if (!left) assert.fail(`${what()} ${faults}`);
    await sleep(10);
  }
}

let gate; // frames wait for this promise
let afterNull = () => {};
class Slow extends WebSocket {
  turn = Promise.resolve();
  isCut = false;

  emit(name, ...args) {
    if (name !== 'message') return super.emit(name, ...args);
    this.turn = this.turn.then(async () => {
      await gate;
      if (this.isCut) return;
      super.emit(name, ...args);
      if (String(args[0]).includes('"null":true')) await afterNull(this);
    });
    return true;
  }

  cut() {
    this.isCut = true;
    this.terminate();
  }
}

const writer = new Tidewire({ nodes, WebSocket });
const clients = [writer];
const tickets = new Map();
async function put(id, priority, teams = ['a', 'b']) {
  tickets.set(id, { id, priority, teams });
  await writer.publish(`/tickets/t/${id}`, tickets.get(id), { ack: 'replicated' });
}

const ROWS = 9;
const wanted = () => [...tickets.values()].filter((t) => t.teams.includes('a')).sort((x, y) => (y.priority ?? -1) - (x.priority ?? -1) || x.id - y.id);
let snapshots = 0;
let least = ROWS; // how many rows a whole list has at least

function follow(options, subject = '/queue/a/*') {
  clients.push(new Tidewire({ nodes, WebSocket: Slow, backoffBaseMs: 5, backoffCapMs: 50 }));
  const list = clients.at(-1).list(subject, options);
  const rows = () => [...list.get().records.values()].map((m) => m.value);
  list.subscribe(({ asOf, hasMore }) => {
    const ids = rows().map((t) => t.id);
    snapshots++;
    if (subject !== '/queue/a/*') return;
    if (new Set(ids).size < ids.length) faults.push(`${JSON.stringify(options)} has a row twice: ${ids}`);
    if (asOf && !hasMore && !options.limit && ids.length < least) faults.push(`${JSON.stringify(options)} lacks a row: ${ids}`);
  });
  const isRight = () => list.get().isLive && JSON.stringify(rows()) === JSON.stringify(wanted().slice(0, list.get().hasMore ? rows().length : ROWS));
  return { list, check: () => until(() => JSON.stringify({ options, got: rows(), want: wanted() }), isRight) };
}

for (let id = 1; id <= ROWS; id++) await put(id, 10 * id);
const lists = [{}, { conflateMs: 40 }, { filter: 'id>0' }, { limit: 3 }].map((options) => follow(options));
const checkAll = () => Promise.all(lists.map((l) => l.check()));
const collection = createCollection(tidewireCollectionOptions({ list: lists[0].list, getKey: (t) => t.id }));
await collection.preload();
collection.subscribeChanges((changes) => {
  if (least === ROWS && changes.some(({ type }) => type === 'delete')) faults.push('TanStack DB has deleted a row');
}, { includeInitialState: true });
await checkAll();

// The second page overtakes the null of the first row, which has moved there.
const paged = lists.at(-1).list;
let open;
gate = new Promise((resolve) => (open = resolve));
await put(ROWS, 55);
await paged.more();
assert.ok([...paged.get().records.values()].some((m) => m.value.priority === 55), 'the page has the moved row');
open();
await checkAll();

// Snapshots fall between null and record, and so do breaks of the connection.
afterNull = (socket) => (pick(6) ? sleep(pick(60)) : socket.cut());
for (let round = 0; round < 8; round++) {
  await Promise.all([0, 1, 2].map(async (third) => {
    const id = 1 + 3 * third + pick(3);
    for (let moves = 1 + pick(2); moves; moves--) await put(id, pick(5) ? pick(120) : null);
  }));
  await checkAll();
}
assert.deepEqual(collection.toArray.map((t) => [t.id, t.priority]).sort(), wanted().map((t) => [t.id, t.priority]).sort());

// A row that leaves for good does not wait for another frame.
afterNull = () => {};
least = ROWS - 2;
await put(1, 7, ['b']);
await checkAll();
tickets.delete(2);
await writer.publish('/tickets/t/2', null);
await checkAll();

// Where a row has several subjects, all of them stay.
const both = follow({}, '/queue/*').list;
await until(() => `${both.get().records.size} subjects of both teams`, () => both.get().records.size === 2 * (ROWS - 2) + 1);

assert.deepEqual(faults, []);
await collection.cleanup();
for (const k of clients) await k.close();
console.log(snapshots);
