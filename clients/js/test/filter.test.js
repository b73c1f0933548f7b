// This file tests what the scenarios and the tests with a model do not cover about filters.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import WebSocket from 'ws';
import { Tidewire } from 'tidewire';
import { ModelNode, random, Topic } from './support/model.js';
import { eventually, stand } from './support/stand.js';

test('a record that no longer fits the filter looks different from a deleted one', async (t) => {
  const { k, accept } = await stand(t);
  const s = k.subscribe('/a/*', { filter: 'state=open', left: true });
  const got = [];
  s.on('message', (m) => got.push(m));
  const n = await accept();
  await n.subbed([[0, 1, 0]], { filter: true });
  n.say({ op: 'msg', subject: '/a/1', pos: [0, 1, 1], ts: 1, null: true, left: true });
  n.say({ op: 'msg', subject: '/a/2', pos: [0, 1, 2], ts: 1, null: true });
  await eventually('both', () => got.length === 2);
  const gone = { timestamp: 1, headers: {}, kind: 'null', value: null };
  assert.deepStrictEqual(got, [{ subject: '/a/1', position: [0, 1, 1], ...gone, left: true }, { subject: '/a/2', position: [0, 1, 2], ...gone }]);
});

test('while no record fits, the vector advances, in the storage too, but not past what a loop has read', async (t) => {
  const { k, accept } = await stand(t);
  const kept = new Map();
  const storage = { getItem: (key) => kept.get(key), setItem: (key, v) => kept.set(key, v) };
  const s = k.subscribe('/a/*', { filter: 'state=open', storage });
  let lives = 0;
  s.on('live', () => lives++);
  const loop = s[Symbol.asyncIterator]();
  const n = await accept();
  await n.subbed([[0, 1, 0]], { filter: true });
  const live = (seqno) => n.say({ op: 'live', subject: '/a/*', at: [[0, 1, seqno]] });
  n.msg('/a/1', 5);
  live(7);
  assert.equal((await loop.next()).value.value, 5);
  live(50);
  await eventually('the client knows', () => s._places.get(0)[2] === 50);
  assert.deepEqual(s.vector, [[0, 1, 5]]);
  void loop.next();
  await eventually('it is live', () => lives === 1);
  live(90);
  await eventually('it is kept', () => [...kept.values()][0] === '[[0,1,90]]');
  assert.deepEqual(s.vector, [[0, 1, 90]]);
  assert.equal(lives, 1);
});

test('a slow loop with state learns which records no longer fit, even if they were waiting in its buffer', async (t) => {
  const { k, accept } = await stand(t);
  const s = k.subscribe('/a/*', { state: true, filter: 'state=open', buffer: 2 });
  const loop = s[Symbol.asyncIterator]();
  const first = loop.next();
  const n = await accept();
  await n.subbed([[0, 0, 0]], { state: true, filter: true });
  for (const i of [1, 2, 3]) n.msg(`/a/${i}`, i);
  n.say({ op: 'live', subject: '/a/*' });
  await first;
  for (let i = 0; i < 2; i++) await loop.next();
  n.say({ op: 'msg', subject: '/a/1', pos: [0, 1, 4], ts: 1, null: true, left: true });
  n.say({ op: 'msg', subject: '/a/2', pos: [0, 1, 5], ts: 1, null: true });
  for (let i = 6; i < 20; i++) n.msg('/a/4', i);
  await eventually('all has come', () => s._feed._table._at.get(0)[2] === 19);
  const heard = new Map();
  while (heard.size < 3) {
    const { value: m } = await loop.next();
    heard.set(m.subject, m.left ?? m.kind);
  }
  assert.deepEqual([...heard].sort(), [['/a/1', true], ['/a/2', 'null'], ['/a/4', 'json']]);
});

test('each filter on a topic needs a connection, and slow loops give theirs up for it', async (t) => {
  const topic = new Topic();
  const node = new ModelNode(topic, random(1));
  await node.start();
  const k = new Tidewire({ nodes: [node.url], WebSocket, maxConnections: 2 });
  t.after(async () => {
    await k.close();
    await node.stop();
  });
  const [a, b] = [k.subscribe('/t/a'), k.subscribe('/t/a', { buffer: 4 })];
  const [fast, slow] = [[], []];
  a.on('message', (m) => fast.push(m.value));
  const loop = b[Symbol.asyncIterator]();
  await eventually('live', () => a.state === 'live' && b.state === 'live');
  for (let i = 0; i < 21; i++) topic.append('/t/a');
  await eventually('the fast one has all', () => fast.length === 21);
  while (slow.length < 6) slow.push((await loop.next()).value.value);
  assert.equal(k._links.length, 2); // the slow loop continues on its own connection
  const some = [];
  const s = k.subscribe('/t/*', { filter: 'rest=0', history: -1 });
  s.on('message', (m) => some.push(m.value));
  assert.equal(k._links.length, 2);
  while (slow.length < 21) slow.push((await loop.next()).value.value);
  await eventually('all that fit', () => some.length === 7);
  assert.deepEqual(slow, fast);
  assert.throws(() => k.subscribe('/t/b', { filter: 'rest=1' }), (e) => e.code === 'connections' && /maxConnections/.test(e.message));
  k.subscribe('/other', { filter: 'rest=1' });
  await s.close();
  k.subscribe('/t/b', { filter: 'rest=1' });
  assert.equal(k._links.length, 2);
});

for (const [maxConnections, want] of [[undefined, 4], [6, 6]]) {
  test(`slow loops have ${want} connections if maxConnections is ${maxConnections}`, async (t) => {
    const topic = new Topic();
    const node = new ModelNode(topic, random(1));
    await node.start();
    const k = new Tidewire({ nodes: [node.url], WebSocket, maxConnections });
    t.after(async () => {
      await k.close();
      await node.stop();
    });
    const fast = k.subscribe('/t/a');
    let got = 0;
    fast.on('message', () => got++);
    const slow = Array.from({ length: 8 }, () => k.subscribe('/t/a', { buffer: 4 }));
    await eventually('live', () => [fast, ...slow].every((s) => s.state === 'live'));
    for (let i = 0; i < 10; i++) topic.append('/t/a');
    await eventually('the fast one has all', () => got === 10);
    for (const s of slow) {
      const loop = s[Symbol.asyncIterator]();
      for (let i = 0; i < 10; i++) await loop.next();
    }
    assert.equal(k._links.length, want);
  });
}
