// The scenarios cover stale lists. These tests cover what only this client has.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { eventually, once, stand } from './support/stand.js';

const HOUR = 3_600_000;

test('subscriptions with state say that they are stale, also one that joins later', async (t) => {
  const { k, accept } = await stand(t);
  const board = k.subscribe('/prices/*', { state: true });
  const shown = [];
  board.on('state', (all) => shown.push([all.get('/prices/a').value, board.isLive]));
  const stale = once(board, 'stale');
  const c = await accept();
  await c.subbed([[0, 0, 0]], { state: true });
  const before = Date.now();
  c.msg('/prices/a', 1, 'first');
  c.say({ op: 'stale', subject: board.subject, behind_ms: HOUR });
  c.say({ op: 'live', subject: board.subject });
  const { asOf } = await stale;
  assert.ok(asOf >= before - HOUR && asOf <= Date.now() - HOUR);
  await eventually('the state', () => shown.length === 1);

  const detail = k.subscribe('/prices/a', { state: true });
  assert.deepEqual(await once(detail, 'stale'), { asOf });
  assert.deepEqual([detail.state, detail.isLive], ['live', false]);
  c.say({ op: 'fresh', subject: board.subject });
  await Promise.all([once(board, 'fresh'), once(detail, 'fresh')]);
  c.msg('/prices/a', 2, 'second');
  await eventually('the change', () => shown.length === 2);
  assert.deepEqual(shown, [['first', false], ['second', true]]);

  c.say({ op: 'hb', elapsed_ms: HOUR, timeout_ms: 1 });
  await once(detail, 'stale');
  assert.equal(board.isLive, false);
});

test('the publish of a stale list resolves when the list shows it', async (t) => {
  const { k, accept } = await stand(t);
  const list = k.list('/prices/*');
  t.after(list.subscribe(() => {}));
  const c = await accept();
  await c.subbed([[0, 0, 0]], { state: true });
  c.say({ op: 'stale', subject: '/prices/*', behind_ms: HOUR });
  c.say({ op: 'live', subject: '/prices/*' });
  const published = list.publish('/prices/a', 'mine');
  const { id } = await c.hear('pub');
  c.msg('/prices/a', 1, 'mine');
  c.say({ op: 'acked', id, partition: 0, offset: 0, pos: [0, 1, 1] });
  await published;
  assert.deepEqual([list.get().records.size, list.get().isLive], [1, false]);
});

test('at maxConnections a chart shares the subscription of a conflated board', async (t) => {
  const { k, accept } = await stand(t, { maxConnections: 1 });
  k.subscribe('/prices/*', { state: true, conflateMs: 3000 });
  k.subscribe('/prices/a', { state: true });
  const sub = await (await accept()).hear('sub');
  assert.deepEqual([sub.subject, sub.conflate_ms], ['/prices/*', undefined]);
});

/** Returns a live list after this heartbeat, and a function that advances a clock while no timer fires. */
async function liveList(t, heartbeat) {
  const { k, accept } = await stand(t, { connectTimeoutMs: HOUR });
  const list = k.list('/prices/*');
  const shown = [];
  t.after(list.subscribe((snapshot) => shown.push(snapshot)));
  const c = await accept();
  await c.subbed([[0, 0, 0]], { state: true });
  c.say({ op: 'hb', ...heartbeat });
  c.say({ op: 'live', subject: '/prices/*' });
  await eventually('a live list', () => shown.at(-1).isLive);
  const advance = (clock) => {
    const real = clock.now.bind(clock);
    t.mock.method(clock, 'now', () => real() + HOUR);
  };
  return { k, c, list, shown, advance };
}

const BUSY = { elapsed_ms: HOUR, timeout_ms: 600_000 };

test('frames that have waited for a frozen process are not shown as live', async (t) => {
  const { c, shown, advance } = await liveList(t, BUSY);
  advance(performance);
  c.msg('/prices/a', 1, 'old');
  c.say({ op: 'hb' });
  await eventually('the row', () => shown.at(-1).records.size);
  assert.equal(shown.find(({ records }) => records.size).isLive, false);
});

test('get is stale straight after a freeze, returns one object, and calls no listener', async (t) => {
  const { list, shown, advance } = await liveList(t, BUSY);
  advance(performance);
  const snapshot = list.get();
  assert.deepEqual([snapshot.isLive, shown.at(-1).isLive], [false, true]);
  assert.equal(list.get(), snapshot);
  await eventually('the listener', () => shown.includes(snapshot));
});

test('a busy list is stale after a sleep, until the next heartbeat', async (t) => {
  const { c, shown, advance } = await liveList(t, BUSY);
  advance(Date);
  await eventually('a stale list', () => !shown.at(-1).isLive);
  assert.ok(shown.at(-1).asOf <= Date.now() - HOUR);
  c.say({ op: 'hb', ...BUSY });
  await eventually('a live list', () => shown.at(-1).isLive);
});

test('an idle list is stale during a probe only after a sleep', async (t) => {
  const { k, list, advance } = await liveList(t, {});
  k.resume();
  assert.equal(list.get().isLive, true);
  advance(Date);
  k.resume();
  assert.equal(list.get().isLive, false);
  assert.ok(list.get().asOf <= Date.now() - HOUR);
  await eventually('a live list', () => list.get().isLive);
});
