// Tests of k.list: snapshots, sharing, filters, pages, and waiting for a publish.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { filter } from 'tidewire';
import { eventually, stand } from './support/stand.js';
import { table, watch } from './support/table.js';

const live = (w) => eventually('live', () => w.now.isLive);
const shows = (w, keys) => eventually(`the keys ${keys}`, () => w.keys === keys);

test('snapshots never change, and unchanged rows keep their identity', async (t) => {
  const { node, client } = await table(t);
  for (const key of ['b', '😀', '\uffee', 'a', '10', '9']) node.put(`/t/${key}`, { key });
  const list = client().list('/t/*');
  const w = watch(list);
  assert.deepEqual(w.seen, [{ records: new Map(), isLive: false, asOf: undefined, hasMore: false, error: undefined }]);
  await live(w);
  const first = w.now;
  assert.equal(w.seen.length, 2, 'no snapshot has half a state');
  assert.equal(w.keys, '10,9,a,b,\uffee,😀', 'in the order of the bytes');
  assert.equal(list.get(), first);
  assert.ok(Object.isFrozen(first) && first.asOf > 0);
  node.put('/t/a', { key: 'changed' });
  node.put('/t/9', null);
  await eventually('both', () => w.now.records.size === 5 && w.now.records.get('/t/a').value.key === 'changed');
  assert.deepEqual([first.records.size, first.records.get('/t/a').value.key], [6, 'a']);
  assert.equal(w.now.records.get('/t/b'), first.records.get('/t/b'));

  const { records } = w.now;
  node.put('/other/x', 1);
  node.forgotten = node.ts;
  node.isDown = true;
  node.cut();
  await eventually('not live', () => !w.now.isLive);
  assert.equal(w.now.error, undefined);
  node.isDown = false;
  await live(w);
  assert.equal(node.sent, 6 + 2 + 5, 'the whole state came again');
  assert.equal(w.now.records, records);
});

test('equal lists share one subscription, from the first listener to the last', async (t) => {
  const { node, client } = await table(t);
  node.put('/t/a', 1);
  const k = client();
  const list = k.list('/t/*', { filter: '' });
  assert.equal(k.list('/t/*', { order: 'key' }), list);
  for (let i = 0; i < 100; i++) k.list(`/t/${i}`); // the client forgets the first list
  const [a, b] = [watch(list), watch(k.list('/t/*'))];
  await live(a);
  assert.equal(b.now, a.now);
  a.stop();
  a.stop();
  node.put('/t/b', 1);
  await shows(b, 'a,b');
  assert.equal(a.keys, 'a');
  b.stop();
  const c = watch(list); // as React's StrictMode does
  node.put('/t/c', 1);
  await shows(c, 'a,b,c');
  assert.equal(node.subs.length, 1);
  c.stop();
  await eventually('the unsub', () => !node.active);
  node.put('/t/d', 1);
  const again = watch(list);
  assert.deepEqual([again.keys, again.now.isLive], ['a,b,c', false]);
  await shows(again, 'a,b,c,d');
  assert.equal(node.sent, 4);
});

test('2,000 changes at once are a few snapshots', async (t) => {
  const { node, client } = await table(t, 1); // a few records each millisecond
  const w = watch(client().list('/t/*'));
  await live(w);
  const began = performance.now();
  for (let i = 0; i < 2000; i++) node.put(`/t/${i}`, i);
  await eventually('all', () => w.now.records.size === 2000);
  t.diagnostic(`${w.seen.length - 2} snapshots`);
  assert.ok(w.seen.length <= 10 + (performance.now() - began) / 50, `${w.seen.length} snapshots`);
});

test('what a listener throws, freezes or changes harms nobody', async (t) => {
  const { node, client } = await table(t);
  const thrown = [];
  const later = queueMicrotask;
  t.mock.method(globalThis, 'queueMicrotask', (f) => later(() => {
    try {
      f();
    } catch (error) {
      thrown.push(error.message);
    }
  }));
  const list = client().list('/t/*');
  list.subscribe(({ records }) => {
    for (const m of records.values()) if (!Object.isFrozen(m)) Object.freeze(Object.freeze(m).position.fill(999));
    for (const name of ['set', 'delete', 'clear']) if (records.size) records[name] ??= null;
    Object.freeze(records);
    throw new Error('mine');
  });
  const w = watch(list);
  for (const keys of ['a', 'a,b', 'a,b,c', 'a,b,c,d']) {
    node.put(`/t/${keys.at(-1)}`, 1);
    await shows(w, keys);
  }
  assert.deepEqual([node.subs.length, [...new Set(thrown)]], [1, ['mine']]);
});

test('any number of filters, beside details and subscriptions', async (t) => {
  const { node, client } = await table(t);
  const k = client();
  const names = Array.from({ length: 12 }, (_, i) => `s${i}`);
  for (const state of names) node.put(`/t/${state}`, { state });
  const columns = names.map((state) => watch(k.list('/t/*', { filter: filter({ state }) })));
  const details = names.map((state) => watch(k.list(`/t/${state}`)));
  let all;
  k.subscribe('/t/*', { state: true }).on('state', (map) => (all = map));
  for (const [i, name] of names.entries()) await Promise.all([shows(columns[i], name), shows(details[i], name)]);
  node.put('/t/s0', { state: 's1' });
  await Promise.all([shows(columns[0], ''), shows(columns[1], 's0,s1'), eventually('all', () => all?.get('/t/s0').value.state === 's1')]);
  assert.deepEqual([node.server.clients.size, node.errors], [14, []]);
  for (const w of [...columns, ...details]) w.stop();
  await eventually('connections are closed', () => node.server.clients.size === 1); // the subscription's
});

test('records of the filter before do not reach the next list', async (t) => {
  const { k, accept } = await stand(t);
  const n = await accept();
  const open = async (name, seqno) => {
    const w = watch(k.list('/t/*', { filter: name }));
    if (seqno > 1) await n.hear('unsub');
    n.msg('/t/late', seqno * 10); // was under way
    await n.subbed([[0, 1, 0]], { state: true, filter: true });
    n.say({ op: 'live', subject: '/t/*' });
    await live(w);
    assert.equal(w.keys, '');
    w.stop();
    await null;
  };
  for (const [i, name] of ['a', 'b', 'a'].entries()) await open(name, i + 1);
});

test('a refusal reaches the list that it concerns', async (t) => {
  const { node, client } = await table(t);
  node.put('/t/a', { n: 1 });
  node.maxConnections = 2;
  node.refuse = ({ filter }) => ({ 'n=2': { code: 'bad_request' }, 'n=3': { code: 'unavailable', retry_ms: 5 } })[filter];
  const k = client();
  const good = watch(k.list('/t/*'));
  await live(good);
  const bad = watch(k.list('/t/*', { filter: 'n=2' }));
  await eventually('refused', () => bad.now.error?.code === 'bad_request');
  const busy = watch(k.list('/t/*', { filter: 'n=3' }));
  await eventually('put off', () => busy.now.error?.code === 'unavailable');
  const third = watch(k.list('/t/*', { filter: 'n=1' }));
  await eventually('no connection', () => third.now.error?.code === 'limit');
  assert.ok(good.seen.every((s) => !s.error) && good.now.isLive);
  node.maxConnections = Infinity;
  node.refuse = () => {};
  k.resume();
  for (const w of [bad, busy, third]) await eventually('all is well', () => w.now.isLive && !w.now.error);

  const few = client({ maxConnections: 1 });
  const [, second] = [watch(few.list('/t/*')), watch(few.list('/t/a'))];
  await eventually('too many', () => second.now.error?.code === 'connections');
});

test('more loads the next page, and changes beyond it wait for theirs', async (t) => {
  const { node, client } = await table(t);
  node.knowsWithin = false;
  for (const key of 'bcdefgh') node.put(`/t/${key}`, { text: '"}{\\' });
  node.refuse = ({ op, token }) => op === 'page' && token !== 'Bearer secret' && { code: 'unauthenticated' };
  const list = client({ token: 'secret' }).list('/t/*', { limit: 2, order: '-key' });
  const w = watch(list);
  await live(w);
  assert.deepEqual([w.keys, w.now.hasMore], ['h,g', true]);
  node.put('/t/a', 1);
  node.put('/t/i', 1);
  await shows(w, 'i,h,g');
  await Promise.all([list.more(), list.more()]);
  assert.equal(w.keys, 'i,h,g,f,e');
  assert.equal(w.now.records.get('/t/e').json, JSON.stringify({ text: '"}{\\' }));

  node.onPage = async () => { // the page is older than these changes
    node.put('/t/d', null);
    node.put('/t/c', 'newer');
    node.put('/t/j', 1);
    await eventually('they have arrived', () => w.keys.startsWith('j') && node.sent === 7);
  };
  await list.more();
  assert.deepEqual([w.keys, w.now.records.get('/t/c').value], ['j,i,h,g,f,e,c', 'newer']);

  node.onPage = async () => {};
  const { logs, ts } = node;
  node.put('/t/b', null);
  await eventually('it has arrived', () => node.sent === 8);
  node.put('/t/j', null);
  await shows(w, 'i,h,g,f,e,c');
  let behind = logs.length;
  node.lag = () => (behind-- > 0 ? ts : 0); // the first answer is from a node that is behind
  await list.more();
  assert.deepEqual([w.keys, w.now.hasMore], ['i,h,g,f,e,c,a', false]);
});

test('a list gets only the changes within its pages, and misses none while it loads another', async (t) => {
  const { node, client } = await table(t);
  for (const key of 'abcdefg') node.put(`/t/${key}`, 1);
  const list = client().list('/t/*', { limit: 2 });
  const w = watch(list);
  await live(w);
  const sinceLive = w.seen.length;
  node.onPage = async () => { // the page is older than these changes, and the list's vector passes them
    for (const key of 'efg') node.put(`/t/${key}`, 2);
    node.put('/t/d', null);
    node.put('/t/a', 2); // in the same partition as d
    await eventually('it has arrived', () => w.now.records.get('/t/a').value === 2);
  };
  await list.more();
  await shows(w, 'a,b,c');
  node.put('/t/c', null);
  await shows(w, 'a,b');
  assert.deepEqual(node.subs.map((op) => [op.within, op.next, op.continues]), [[true, undefined, undefined], [true, 'k64', true]]);
  assert.equal(node.sent, 6); // a and b; a; a again and d; c
  assert.ok(w.seen.slice(sinceLive).every((snapshot) => snapshot.isLive));
});

test('a page that fails is the error of the list, until the next one', async (t) => {
  const { node, client } = await table(t);
  for (const key of 'abcdefghi') node.put(`/t/${key}`, { n: Number('ai'.includes(key)) });
  const list = client().list('/t/*', { limit: 1, filter: 'n=1' });
  const w = watch(list);
  node.refuse = ({ op }) => op === 'page' && { code: 'forbidden' };
  await list.more();
  assert.deepEqual([w.keys, w.now.isLive, w.now.error.code], ['a', true, 'forbidden']);
  node.refuse = () => {};
  await list.more(); // two pages are empty
  assert.deepEqual([w.keys, w.now.error], ['a,i', undefined]);
});

test('publish resolves when the list shows the result', async (t) => {
  const { node, client } = await table(t);
  const k = client();
  const list = k.list('/t/*', { filter: 'state=open' });
  const w = watch(list);
  await live(w);
  node.holds = true;
  let shown;
  const done = list.publish('/t/a', { state: 'open' }).then(() => (shown = w.keys));
  await k.publish('/other/x', 1); // its answer comes later
  await new Promise((resolve) => setTimeout(resolve, 20));
  node.holds = false;
  await done;
  assert.equal(shown, 'a');
  await list.publish('/t/b', { state: 'paid' }); // no frame comes for it
  await list.publish('/t/a', null);
  assert.equal(w.keys, '');
  assert.ok(w.seen.slice(1).every((s) => s.isLive));
  await assert.rejects(list.publish('/other/x', 1), /not in the list/);

  node.holds = true;
  const last = list.publish('/t/c', { state: 'open' });
  await eventually('acked', () => node.mids.size === 5 && !k.pending.length);
  await k.close();
  await last;
});

test('publish resolves for a duplicate that is too old to have a position', async (t) => {
  const { node, client } = await table(t);
  node.mids.set('old', { ...node.put('/t/a', { state: 'open' }), isTooOld: true });
  const list = client().list('/t/*');
  await live(watch(list));
  const { duplicate, position } = await list.publish('/t/a', { state: 'open' }, { mid: 'old' });
  assert.deepEqual([duplicate, position], [true, undefined]);
});

test('filter quotes what people type', () => {
  for (const [conditions, text] of [
    [{ name: 'Smith, John' }, 'name="Smith, John"'],
    [{ name: 'a|b",x=*\\' }, 'name="a|b\\",x=*\\\\"'],
    [{ state: ['open', 'paid'], total: { gt: 100, lte: 200n }, paid: false }, 'state="open"|"paid",total>"100",total<="200",paid="false"'],
    [{ 'who.city': { startsWith: 'Be' }, 'first name': '' }, 'who.city^="Be","first name"=""'],
    [{ a: undefined, b: { startsWith: '' }, c: { gt: '' }, d: { not: [] } }, ''],
    [{ a: null, b: { not: null }, c: { not: [1, 2] }, d: [] }, '!a,b,c!="1"|"2",d,!d'],
    [{ at: { gte: new Date(0) } }, 'at>="1970-01-01T00:00:00.000Z"'],
  ]) assert.equal(filter(conditions), text);
  assert.throws(() => filter({ a: { contains: 'x' } }), /use one of/);
});

test('a late listener of a subscription gets the state', async (t) => {
  const { node, client } = await table(t);
  node.put('/t/a', 1);
  const s = client().subscribe('/t/*', { state: true });
  const next = () => new Promise((resolve) => s.on('state', (all) => resolve(all.size)));
  assert.deepEqual([await next(), await next()], [1, 1]);
});

// A node closes a connection with 4009 if it gets more than one bad request a second for long.
test('lists whose refusal counts as a bad request ask again one at a time', async (t) => {
  const { node, client } = await table(t);
  const times = { bad: [], team: [] };
  node.refuse = ({ op, subject }) => op === 'sub' && times[subject.split('/')[1]].push(performance.now()) && { code: subject.startsWith('/bad') ? 'bad_subject' : 'forbidden' };
  const k = client();
  for (let i = 0; i < 40; i++) for (const topic of ['bad', 'team']) watch(k.list(`/${topic}/${i}/*`));
  await eventually('each forbidden list has asked twice more', () => times.team.length >= 120);
  const mayAsk = 41 + (performance.now() - times.bad[0]) / 2000;
  assert.ok(times.bad.length > 40 && times.bad.length <= mayAsk, `${times.bad.length}`);
});
