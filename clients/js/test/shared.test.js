// Subscriptions that can receive the same records share a connection. The application must not
// notice.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import WebSocket from 'ws';
import { Tidewire } from 'tidewire';
import { covers, ModelNode, random, told, Topic } from './support/model.js';
import { eventually } from './support/queue.js';
import { Device } from './support/sim/device.js';
import { Network } from './support/sim/network.js';
import { seeds, simulate } from './support/sim/seeds.js';

const SUBJECTS = ['/t', '/t/a', '/t/b', '/t/x/1', '/t/x/2', '/t/x/*', '/t/*'];
const RECORDS = SUBJECTS.filter((s) => !s.endsWith('*'));

const OPTIONS = { backoffBaseMs: 1, backoffCapMs: 5, maxConnections: 4 };
const client = (node, options) => new Tidewire({ nodes: [node.url], WebSocket, ...OPTIONS, ...options });

// A SimulatedNode has a network of its own, and a tab in which its clients run.
class SimulatedNode extends ModelNode {
  constructor(topic, sim) {
    super(topic, sim.pick);
    this.sim = sim;
    this.network = new Network(sim, this);
    this.tab = new Device(this.network).open();
  }

  client() {
    return new this.tab.Tidewire({ nodes: ['node:1'], ...OPTIONS });
  }

  cut() {
    this.network.cut();
  }

  pace(ws, pump) {
    this.sim.after(1 + 2 * this.sim.delay('frame'), () => {
      if (ws.readyState !== 1) return;
      pump();
      this.pace(ws, pump);
    });
  }
}

// read notes what a subscription gets, by partition, because partitions have no order among each
// other. With `sleep` it is a slow loop.
function read(s, sleep, want = {}) {
  const got = { s, want, positions: [[], [], []], told: [] };
  const take = (m) => got.positions[m.position[0]].push(m.left ? -m.position[2] : m.position[2]);
  s.on('gap', (g) => got.told.push(`gap ${g.reason}`));
  if (sleep) {
    void (async () => {
      for await (const m of s) {
        take(m);
        if (m.position[2] % 3 === 0) await sleep();
      }
    })();
  } else s.on('message', take);
  return got;
}

// These need as many connections as a client may have.
const WANTS = [{}, { filter: 'rest=0' }, { filter: 'rest=0', left: true }, { filter: 'rest=1', left: true }];

for (const seed of seeds('1-24')) {
  const filters = seed % 2 === 0;
  test(`one client gets what separate clients get, ${filters ? 'with filters, ' : ''}seed ${seed}`, () => simulate(seed, async (sim) => {
    const { pick } = sim;
    const topic = new Topic();
    const [one, many] = [new SimulatedNode(topic, sim), new SimulatedNode(topic, sim)];
    const k = one.client();
    const slowOnes = seed % 3 === 0;
    const publish = (n) => {
      for (; n > 0; n--) topic.append(RECORDS[pick(RECORDS.length)]);
    };
    const open = [];
    const all = [];
    let vectors = [undefined];
    let cuts = 0;
    publish(pick(20));
    for (let step = 0; step < 25; step++) {
      const fresh = [];
      for (let n = pick(4); n > 0; n--) {
        const subject = SUBJECTS[pick(SUBJECTS.length)];
        const want = WANTS[filters ? pick(4) : 0];
        const options = { ...want, history: [0, 0, 1, 3, 10, -1][pick(6)], resume: pick(4) ? undefined : vectors[pick(vectors.length)], buffer: slowOnes ? 4 : undefined };
        const own = many.client();
        const sleep = slowOnes && !pick(2) ? () => sim.sleep(1 + sim.delay('frame')) : undefined;
        fresh.push([k, own].map((c) => read(c.subscribe(subject, options), sleep, want)));
        assert.ok(k._links.length <= 4);
      }
      for (let n = pick(3); n > 0 && open.length; n--) {
        const [pair] = open.splice(pick(open.length), 1);
        for (const { s } of pair) void s.close();
      }
      // The start position of each subscription must not depend on timing. Everything else may
      // happen at any time.
      await sim.until('all have a position', () => fresh.flat().every(({ s }) => s.vector));
      open.push(...fresh);
      all.push(...fresh);
      publish(pick(30));
      if (!pick(8)) {
        cuts++;
        one.cut();
      }
      if (!pick(3)) await sim.sleep(10 * sim.delay('frame'));
      if (open.length) vectors = [undefined, ...open.map(([a]) => a.s.vector)];
    }
    const count = ({ positions }) => positions.flat().length;
    await sim.until('all has come', () => open.flat().every((r) => r.s.state === 'live' && isDone(topic, r)) && open.every(([a, b]) => count(a) === count(b)));
    for (const [a, b] of all) {
      for (const p of [0, 1, 2]) {
        // A subscription that was closed early may have got less than the other one.
        const n = open.some(([x]) => x === a) ? Infinity : Math.min(a.positions[p].length, b.positions[p].length);
        assert.deepEqual(a.positions[p].slice(0, n), b.positions[p].slice(0, n), `${a.s.subject}, partition ${p}`);
      }
      assert.deepEqual(a.told, b.told);
    }
    assert.deepEqual(one.errors, []);
    if (!slowOnes && !filters) assert.ok(one.connections <= 1 + cuts, `${one.connections} connections`);
  }));
}

// isDone says whether a reader has the last record of its subject in each partition, or has none
// because it started later.
const isDone = (topic, { s, want, positions }) => topic.partitions.every((log, p) => {
  const last = log.findLast((r) => covers(s.subject, r.subject) && told(r, want));
  return !last || !positions[p].length || Math.abs(positions[p].at(-1)) === last.pos[2];
});

async function model(t, options) {
  const topic = new Topic();
  const node = new ModelNode(topic, random(1));
  await node.start();
  const k = client(node, options);
  t.after(async () => {
    await k.close();
    await node.stop();
  });
  return { topic, node, k };
}

test('twenty parts of a page that show one subject need one connection and one subscription', async (t) => {
  const { topic, node, k } = await model(t);
  for (let i = 0; i < 5; i++) topic.append('/t/a');
  const parts = Array.from({ length: 20 }, () => read(k.subscribe('/t/a', { history: 3 })));
  await eventually('all are live', () => parts.every(({ s }) => s.state === 'live'));
  assert.deepEqual([node.connections, node.subs], [1, 1]);
  for (const { positions } of parts) assert.deepEqual(positions.flat().length, 3);
  // If one part changes a message, the others do not see it.
  const seen = [];
  for (const { s } of parts) s.on('message', (m) => seen.push((m.value = { changed: m.value })));
  topic.append('/t/a');
  await eventually('all have the sixth', () => seen.length === 20);
  assert.ok(seen.every(({ changed }) => changed === 6));
});

test('a later subscription gets its own history, and the others continue', async (t) => {
  const { topic, node, k } = await model(t);
  for (let i = 0; i < 9; i++) topic.append('/t/a');
  const sizes = [0, 1, 4, -1, 2];
  const parts = [];
  for (const history of sizes) {
    parts.push(read(k.subscribe(history === 4 ? '/t/*' : '/t/a', { history })));
    await eventually('live', () => parts.at(-1).s.state === 'live');
  }
  topic.append('/t/a');
  await eventually('all have the tenth', () => parts.every(({ positions }) => positions.flat().at(-1) === 10));
  assert.deepEqual(parts.map(({ positions }) => positions.flat().length - 1), [0, 1, 4, 9, 2]);
  assert.equal(node.connections, 1);
  assert.deepEqual(node.errors, []);
});

test('each subscription gets its own conflation interval', async (t) => {
  const { topic, node, k } = await model(t);
  const all = read(k.subscribe('/t/*'));
  const began = performance.now();
  const slow = read(k.subscribe('/t/*', { conflateMs: 100 }));
  const slower = read(k.subscribe('/t/a', { conflateMs: 250, history: 5 }));
  const when = [];
  slow.s.on('message', (m) => when.push([m.subject, performance.now()]));
  await eventually('live', () => [all, slow, slower].every(({ s }) => s.state === 'live'));
  let n = 0;
  while (n < 2 || performance.now() - began < 1200) {
    topic.append(n++ % 2 ? '/t/a' : '/t/b');
    await new Promise((r) => setTimeout(r, 1));
  }
  const last = (subject) => topic.last.get(subject)[1];
  const has = ({ positions }, subject) => positions.some((p) => p.at(-1) === last(subject));
  await eventually('the newest of each', () => [all, slow].every((r) => has(r, '/t/a') && has(r, '/t/b')) && has(slower, '/t/a'));
  assert.equal(all.positions.flat().length, n);
  assert.equal(node.connections, 1);
  const elapsed = performance.now() - began;
  assert.ok(slow.positions.flat().length <= 2 * (elapsed / 100 + 1) && slower.positions.flat().length <= elapsed / 250 + 2, `${slow.positions.flat().length} and ${slower.positions.flat().length}`);
  for (const [i, [subject, at]] of when.entries()) {
    const before = when.slice(0, i).findLast(([other]) => other === subject);
    assert.ok(!before || at - before[1] >= 98, 'two in one interval'); // timers may fire a millisecond early
  }
  for (const { positions } of [slow, slower]) for (const p of positions) assert.deepEqual(p, [...p].sort((a, b) => a - b));
});

test('a slow loop does not delay others with the same subject', async (t) => {
  const { topic, node, k } = await model(t);
  const fast = read(k.subscribe('/t/a'));
  const s = k.subscribe('/t/a', { buffer: 4 });
  await eventually('live', () => fast.s.state === 'live' && s.state === 'live');
  const got = [];
  const loop = s[Symbol.asyncIterator]();
  for (let i = 1; i <= 50; i++) {
    topic.append('/t/a');
    await eventually(`the fast one has ${i}`, () => fast.positions.flat().at(-1) === i);
    if (i % 10 === 0) got.push((await loop.next()).value.position[2]);
  }
  while (got.length < 50) got.push((await loop.next()).value.position[2]);
  assert.deepEqual(got, Array.from({ length: 50 }, (_, i) => i + 1));
  assert.equal(node.connections, 2); // it continues on its own connection
});

test('many under one pattern', async (t) => {
  const { topic, node, k } = await model(t);
  const rows = Array.from({ length: 200 }, (_, i) => `/t/${i}`);
  for (const row of rows) topic.append(row);
  const all = read(k.subscribe('/t/*', { history: -1 }));
  const each = rows.map((row) => read(k.subscribe(row, { history: 1 })));
  await eventually('all have one', () => each.every(({ positions }) => positions.flat().length === 1) && all.positions.flat().length === 200);
  void all.s.close();
  for (const row of rows) topic.append(row);
  await eventually('all have two', () => each.every(({ positions }) => positions.flat().length === 2));
  assert.equal(node.connections, 1);
  assert.deepEqual(node.errors, []);
});
