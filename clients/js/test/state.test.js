// A client that subscribes with state gets the current state, and then its changes. Whatever the
// nodes do, the application's map is what the topic has.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { covers, fits } from './support/model.js';
import { eventually } from './support/queue.js';
import { Device } from './support/sim/device.js';
import { Network } from './support/sim/network.js';
import { seeds, simulate } from './support/sim/seeds.js';
import { once, stand } from './support/stand.js';

const SUBJECTS = ['/t/*', '/t/a/*', '/t/a/1', '/t/b', '/t/none'];
const KEYS = ['/t/a/1', '/t/a/2', '/t/a/3', '/t/b', '/t/c', '/t/d'];
const PARTITIONS = 3;

// A compacted topic. When it grows, some keys move to another partition, and their old records stay
// where they are.
class Topic {
  log = [];
  epoch = 1;

  constructor(grows) {
    this.grows = grows; // after this many records
  }

  append(pick) {
    const key = pick(KEYS.length);
    const pos = [(key + (this.log.length >= this.grows && key % 2)) % PARTITIONS, this.epoch, this.log.length + 1];
    const value = pick(4) ? { data: this.log.length } : { null: true };
    this.log.push({ op: 'msg', subject: pick(20) ? KEYS[key] : '/t', pos, ts: 1000 + this.log.length, ...value });
  }

  // newest returns the newest record of each key between two positions, in order.
  newest(subject, from, to) {
    const all = new Map();
    for (const r of this.log) {
      if (r.subject === '/t' || !covers(subject, r.subject) || r.pos[2] > to[r.pos[0]]) continue;
      all.delete(r.subject);
      all.set(r.subject, r);
    }
    return [...all.values()].filter((r) => r.pos[2] > from[r.pos[0]]);
  }

  // state returns what an application should have when it has read up to a position.
  state(subject, to, filter) {
    return new Map(this.newest(subject, ZERO, to).filter((r) => !r.null && fits(filter, r)).map((r) => [r.subject, r.data]));
  }

  // told returns what a node sends for a record to a client with a filter.
  told(r, filter) {
    return r.null || fits(filter, r) ? r : { op: 'msg', subject: r.subject, pos: r.pos, ts: r.ts, null: true, left: true };
  }

  get end() {
    return Array(PARTITIONS).fill(this.log.length);
  }
}

const ZERO = Array(PARTITIONS).fill(0);
const vector = (at) => at.map((n, p) => [p, 1, n]);

// sockets returns a WebSocket class. A seed decides what its nodes do with each message.
function sockets(topic, sim, world) {
  const { pick } = sim;
  return class {
    readyState = 0;
    subs = new Map();
    inOrder = sim.fifo('frame');

    constructor(url) {
      world.open.add(this);
      this.inOrder(() => {
        this.readyState = 1;
        this.say({ op: 'welcome', version: 1, node: url, session: 's', heartbeat_ms: 25000, max_frame_bytes: 1 << 20, auth: 'none' });
      });
    }

    say(o) {
      if (world.open.has(this)) this.onmessage?.({ data: JSON.stringify(o) });
    }

    send(frame) {
      for (const line of frame.split('\n')) this.inOrder(() => this.hear(JSON.parse(line)));
    }

    hear({ op, id, subject, state, resume, filter }) {
      if (op === 'ping') this.say({ op: 'pong', id });
      else if (op === 'unsub') this.say(this.subs.delete(subject) ? { op: 'unsubbed', id, subject, reason: 'asked' } : { op: 'error', id, code: 'not_subscribed', message: '' });
      else if (op === 'sub') {
        for (const other of this.subs.keys()) if (covers(other, subject) || covers(subject, other)) world.errors.push(`${subject} while subscribed to ${other}`);
        if (world.isWild && !pick(6)) {
          this.say({ op: 'error', id, code: 'unavailable', message: '', retry_ms: 1 });
          return;
        }
        const from = resume && Array.from(ZERO, (_, p) => resume.find(([q]) => q === p)?.[2] ?? 0);
        const isWhole = !from || from.includes(0) || (world.isWild && !pick(3));
        const at = !state ? from ?? topic.end : isWhole ? ZERO : from;
        const list = !state ? [] : topic.newest(subject, at, topic.end).filter((r) => !isWhole || (!r.null && fits(filter, r)))
          .map((r) => (r.null ? { ...r, ts: 0 } : topic.told(r, filter))); // nodes do not know when a key was deleted
        this.subs.set(subject, { list, state, filter, isWhole, next: !state ? 0 : topic.log.length, at, live: false });
        this.say({
          op: 'subbed', id, subject, at: vector(at), ...(state && { state: true }), ...(filter && { filter: true }),
          ...(from && (isWhole && state ? { recovered: false, gap: 'state' } : { recovered: true })),
        });
      }
    }

    // step sends one message of each subscription.
    step() {
      for (const [subject, sub] of this.subs) {
        const { isWhole, filter } = sub;
        const r = sub.list.shift();
        if (r) this.say(r);
        else if (sub.next < topic.log.length) {
          const next = topic.log[sub.next++];
          if (covers(subject, next.subject) && next.pos[2] > sub.at[next.pos[0]]) this.say(topic.told(next, filter));
        } else if (!sub.live || (filter && !pick(3))) { // repeated when no record has fitted for a while
          sub.live = true;
          this.say({ op: 'live', subject, ...((isWhole || pick(2)) && { at: vector(topic.end) }) });
        }
        if (world.isWild && sub.state && !pick(40)) {
          this.subs.delete(subject);
          this.say({ op: 'unsubbed', subject, reason: 'state' });
        }
      }
    }

    close() {
      this.readyState = 3;
      if (world.open.delete(this)) this.onclose?.({ code: 1006, reason: '' });
    }
  };
}

// follow notes what an application gets that uses the map, single messages, or a slow loop.
function follow(topic, s, filter, how, sim) {
  const f = { s, filter, now: new Map() };
  const take = (m) => {
    // A record that is marked as left exists, and does not fit the filter.
    if ('left' in m) assert.ok(m.left && m.kind === 'null' && topic.log.some((r) => r.subject === m.subject && !r.null && !fits(filter, r)));
    if (m.kind === 'null') f.now.delete(m.subject);
    else f.now.set(m.subject, m.value);
  };
  if (how === 0) {
    s.on('state', (all) => {
      f.now = new Map([...all].map(([subject, m]) => [subject, m.value]));
      // The map is always the whole state at one moment, never a part of it.
      const at = s._feed._table._at;
      assert.deepEqual(sorted(f.now), sorted(topic.state(s.subject, Array.from(ZERO, (_, p) => at.get(p)[2]), filter)));
    });
  } else if (how === 1) s.on('message', take);
  else {
    (async () => {
      for await (const m of s) {
        take(m);
        if (!sim.pick(3)) await sim.sleep(1);
      }
    })().catch((error) => sim.fail(error));
  }
  return f;
}

const sorted = (map) => [...map].sort(([a], [b]) => (a < b ? -1 : 1));

for (const seed of seeds('1-40')) {
  test(`the application has the state of the topic, seed ${seed}`, () => simulate(seed, async (sim) => {
    const { pick } = sim;
    const topic = new Topic(pick(200));
    const urls = ['ws://a/ws', 'ws://b/ws', 'ws://c/ws'];
    const world = { open: new Set(), errors: [], isWild: true };
    const { Tidewire } = new Device(new Network(sim)).open();
    const k = new Tidewire({ nodes: urls, WebSocket: sockets(topic, sim, world), backoffBaseMs: 1, backoffCapMs: 2 });
    const all = [];
    for (let step = 0; step < 150; step++) {
      if (!pick(10) && all.length < 12) {
        const options = { state: true, filter: [undefined, undefined, 'rest=0', 'rest=1'][pick(4)], buffer: pick(2) ? 2 : undefined, conflateMs: pick(4) ? 0 : 3 };
        const how = options.conflateMs ? 1 : pick(3);
        all.push(follow(topic, k.subscribe(SUBJECTS[pick(SUBJECTS.length)], options), options.filter, how, sim));
      }
      if (!pick(20) && all.length) void all.splice(pick(all.length), 1)[0].s.close();
      if (!pick(30)) void k.subscribe('/t/*').on('message', () => {});
      for (let n = pick(4); n > 0; n--) topic.append(pick);
      for (const ws of [...world.open]) {
        if (!pick(25)) ws.close();
        else for (let n = pick(8); n > 0; n--) ws.step();
      }
      if (!pick(2)) await sim.sleep(2 * sim.delay('frame'));
    }
    world.isWild = false;
    const has = ({ s, now, filter }) => JSON.stringify(sorted(now)) === JSON.stringify(sorted(topic.state(s.subject, topic.end, filter)));
    for (let left = 5000; !all.every((f) => f.s.state === 'live' && has(f)); left--) {
      assert.ok(left, 'never: each has the state');
      for (const ws of world.open) ws.step();
      await sim.sleep(1 + sim.delay('frame'));
    }
    assert.deepEqual(world.errors, []);
  }));
}

test('a page shows a list with one listener, and an empty one too', async (t) => {
  const { k, accept } = await stand(t);
  const s = k.subscribe('/orders/7/*', { state: true });
  const shown = [];
  s.on('state', (orders) => shown.push([...orders.values()].map((o) => o.value).join()));
  const c = await accept();
  await c.subbed([[0, 0, 0]], { state: true });
  c.say({ op: 'live', subject: s.subject });
  await eventually('an empty list', () => shown.length === 1);
  c.msg('/orders/7/1', 1, 'new');
  c.msg('/orders/7/2', 2, 'new');
  c.msg('/orders/7/1', 3, 'paid');
  c.say({ op: 'msg', subject: '/orders/7/2', pos: [0, 1, 4], ts: 1, null: true });
  await eventually('each change', () => shown.length === 5);
  assert.deepEqual(shown, ['', 'new', 'new,new', 'paid,new', 'paid']);
  assert.equal(s.vector, undefined); // it is useless without the state that the page had
  assert.throws(() => k.subscribe('/orders/7/1').on('state', () => {}), /with \{ state: true \}/);
});

test('a record that the nodes now decode in another way replaces the old one', async (t) => {
  const { k, accept } = await stand(t);
  const s = k.subscribe('/orders/*', { state: true });
  const got = [];
  s.on('message', (m) => got.push(m.value));
  const c = await accept();
  for (const value of ['envelope', 'row']) {
    await c.subbed([[0, 0, 0]], { state: true, recovered: false });
    c.say({ op: 'msg', subject: '/orders/1', pos: [0, 1, 1], ts: 1, data: 'same' });
    c.say({ op: 'msg', subject: '/orders/2', pos: [0, 1, 2], ts: 2, data: value });
    c.say({ op: 'live', subject: s.subject });
    await eventually(value, () => got.includes(value));
    c.say({ op: 'unsubbed', subject: s.subject, reason: 'state' });
  }
  assert.deepEqual(got, ['same', 'envelope', 'row']);
});

test('a reloaded page asks for the state again, also with storage', async (t) => {
  const kept = new Map();
  const storage = { getItem: (key) => kept.get(key), setItem: (key, v) => kept.set(key, v) };
  const { k, accept } = await stand(t);
  const s = k.subscribe('/orders/1', { state: true, storage, resume: [[0, 1, 5]], history: 3 });
  s.on('message', () => {});
  const c = await accept();
  assert.deepEqual(Object.keys(await c.subbed([[0, 0, 0]], { state: true })).sort(), ['id', 'op', 'state', 'subject']);
  c.msg('/orders/1', 1);
  c.say({ op: 'live', subject: s.subject });
  await once(s, 'live');
  await k.close();
  assert.equal(kept.size, 0);
});

test('a slow loop gets the newest record of each key, and delays nothing', async (t) => {
  const { k, accept } = await stand(t);
  const s = k.subscribe('/orders/*', { state: true, buffer: 4 });
  const loop = s[Symbol.asyncIterator]();
  const first = loop.next();
  const c = await accept();
  await c.subbed([[0, 0, 0]], { state: true });
  for (let i = 1; i <= 20; i++) c.msg(`/orders/${i}`, i, 0);
  c.say({ op: 'live', subject: s.subject });
  const now = new Map([[(await first).value.subject, 0]]);
  for (let i = 21; i <= 2000; i++) c.msg(`/orders/${i % 20}`, i, i);
  await eventually('all has come', () => s._feed._table._at.get(0)[2] === 2000);
  assert.ok(s._queue.length < 60, `${s._queue.length} wait`);
  while (now.size < 21 || [...now.values()].some((v) => v < 1981 && v > 0)) {
    const { value: m } = await loop.next();
    now.set(m.subject, m.value);
  }
  assert.equal(c.conn.ops.items.length, 0);
});
