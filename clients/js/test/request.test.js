// A request gets its reply once. The scenarios have the frames; these tests have stores, tabs and users.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Tidewire } from 'tidewire';
import { useLocks } from './support/locks.js';
import { eventually, once } from './support/stand.js';
import { errorsOf, jwt, keysOf, memoryStore, table, written } from './support/table.js';

const DAY_MS = 86_400_000;
const outcome = (promise) => promise.then((reply) => reply.value, (error) => error.code);
const states = (k) => k.pending.map((p) => `${p.mid} ${p.state}`).join();
const entries = (store) => ['out', 'wait', 'back'].filter((part) => keysOf(store, part).length).join();

async function desk(t) {
  const { node, client } = await table(t);
  const store = memoryStore();
  const told = [];
  const open = (options) => client({ store, storeKey: 'anna', replies: '/replies/anna', ...options });
  const listen = (k) => k.on('reply', ({ request, reply, error }) => told.push(`${request.mid} ${reply?.value ?? error.code}`));
  const ask = (k, mid, options) => outcome(k.request('/commands/7', { mid }, { mid, ...options }));
  const answer = (mid) => node.put(`/replies/anna/${mid}`, 'done');
  // left leaves a request in the store that is sent.
  const left = async (mid, options) => {
    const k = open(options);
    const asked = ask(k, mid);
    await eventually('sent', () => states(k).endsWith(`${mid} sent`));
    await k.close();
    await eventually('closed', () => !node.server.clients.size);
    assert.equal(await asked, 'uncertain');
  };
  return { node, store, told, open, listen, ask, answer, left };
}

test('a request needs a subject of replies', async (t) => {
  const { open } = await desk(t);
  await assert.rejects(open({ replies: undefined }).request('/commands/7', 1), /option replies/);
  await assert.rejects(open().request('/commands/7', 1, { replyMs: 0 }), /replyMs/);
  for (const replies of ['replies', '/replies/', '/replies/anna/*']) assert.throws(() => new Tidewire({ nodes: ['a:1'], replies }), /pass a subject/);
});

test('a request that is sent is stored where earlier releases do not look, until somebody listens', async (t) => {
  const { node, store, told, open, listen, answer, left } = await desk(t);
  await left('a');
  assert.equal(entries(store), 'wait');
  answer('a');
  const k = open();
  await k.publish('/commands/7', 'later');
  assert.deepEqual([states(k), node.subs.length], ['a sent', 2]);
  listen(k);
  await eventually('deleted', () => !entries(store));
  assert.deepEqual([told, node.pubs.length], [['a done'], 2]);
});

test('a request under both names is not sent again', async (t) => {
  const { node, store, told, open, listen, answer, left } = await desk(t);
  await left('a');
  const [key] = keysOf(store, 'wait');
  store.items.set(key.replace('/wait/', '/out/'), JSON.stringify({ ...JSON.parse(store.items.get(key)), until: undefined }));
  answer('a');
  listen(open());
  await eventually('deleted', () => !entries(store));
  assert.deepEqual([told, node.pubs.length], [['a done'], 1]);
});

test('replyMs counts from the write, and a late start still finds the reply', async (t) => {
  const { told, open, listen, ask, answer, left } = await desk(t);
  await left('a');
  await left('b');
  const offline = open();
  offline.pause();
  void ask(offline, 'c');
  await offline.close();
  answer('a');
  const { now } = Date;
  t.mock.method(Date, 'now', () => now() + 2 * DAY_MS);
  const k = open();
  listen(k);
  await eventually('told', () => told.length === 2 && states(k) === 'c sent');
  answer('c');
  await eventually('told', () => told.length === 3);
  assert.deepEqual([told.sort(), k.refused.map((r) => r.mid)], [['a done', 'b uncertain', 'c done'], ['b']]);
});

test('an app that never listens does not fill its outbox', async (t) => {
  const { store, open, left } = await desk(t);
  await left('a');
  const { now } = Date;
  t.mock.method(Date, 'now', () => now() + 9 * DAY_MS);
  open();
  await eventually('deleted', () => !entries(store));
});

test('an abandoned request that was never acknowledged is reported when it is deleted', async (t) => {
  const { node, store, open, ask, left } = await desk(t);
  await left('acked');
  node.refuse = ({ op }) => {
    node.holds ||= op === 'pub'; // The check for the reply must not end before the client is closed.
    return op === 'pub' && { code: 'uncertain' };
  };
  const first = open();
  const asked = ask(first, 'lost');
  await eventually('stored', () => keysOf(store, 'wait').length === 2);
  await first.close();
  await asked;
  const { now } = Date;
  t.mock.method(Date, 'now', () => now() + 9 * DAY_MS);
  const errors = errorsOf(open());
  await eventually('deleted', () => !entries(store));
  assert.deepEqual(errors.map(({ code, mid, value }) => [code, mid, value]), [['uncertain', 'lost', { mid: 'lost' }]]);
});

test('a signal ends the waiting; a request that is sent cannot be withdrawn, does not expire and holds up no pause', async (t) => {
  const { store, open, ask, answer } = await desk(t);
  const k = open();
  const control = new AbortController();
  const asked = [ask(k, 'a', { signal: control.signal }), ask(k, 'b', { expiresMs: DAY_MS / 2 })];
  await eventually('sent', () => states(k) === 'a sent,b sent');
  assert.equal(await k.withdraw('a'), false);
  let isPaused = false;
  k.on('paused', () => (isPaused = true));
  k.pause();
  assert.ok(isPaused);
  const { now } = Date;
  t.mock.method(Date, 'now', () => now() + 0.75 * DAY_MS);
  control.abort();
  assert.equal(await outcome(k.publish('/t/1', 1, { expiresMs: 1, mid: 'c' })), 'expired'); // so the client has looked for what has expired
  await k.dismiss('c');
  answer('b');
  k.resume();
  assert.deepEqual(await Promise.all(asked), ['uncertain', 'done']);
  await eventually('deleted', () => !entries(store));
});

test('requests count in maxPublishes, and take turns if the cluster refuses a pattern', async (t) => {
  const { node, open, ask, answer } = await desk(t);
  node.refuse = ({ subject }) => subject === '/replies/anna/*' && { code: 'forbidden' };
  const k = open({ store: undefined, maxPublishes: 70 });
  const asked = Array.from({ length: 70 }, (_, i) => ask(k, `m${i}`));
  await eventually('sent', () => k.pending.every((p) => p.state === 'sent'));
  assert.equal(await ask(k, 'more'), 'queue_full');
  await eventually('a check of each', () => new Set(node.subs.map((s) => s.subject)).size === 70);
  const now = performance.now.bind(performance);
  t.mock.method(performance, 'now', () => now() + 5000);
  answer('m0');
  assert.equal(await asked[0], 'done');
  assert.ok(node.active <= 64, `${node.active}`);
});

test('a reply costs the same work behind any number of unanswered requests', async (t) => {
  const { node, open, ask, answer } = await desk(t);
  t.mock.method(performance, 'now', () => 1); // No watch ever gets old enough to give way.
  const k = open({ store: undefined });
  const slow = [];
  const checks = (from) => new Set(node.subs.slice(from).map((s) => s.subject)).size;
  for (const count of [0, 200, 900]) {
    const start = node.subs.length;
    const added = count - slow.length;
    while (slow.length < count) slow.push(outcome(k.request(`/commands/${slow.length}`, 1, { mid: `m${slow.length}` })));
    await eventually('a check of each', () => checks(start) >= added);
    // Once the pattern is live, each request is checked again. That is over when round trips bring no new check.
    if (count) await eventually('the pattern', () => node.active === 65);
    for (let seen = -1; seen !== node.subs.length;) {
      seen = node.subs.length;
      for (let i = 0; i < 20; i++) await k.publish('/t/1', 1);
    }
    const before = node.subs.length;
    const quick = ask(k, `quick${count}`);
    answer(`quick${count}`);
    assert.equal(await quick, 'done');
    assert.ok(node.subs.length - before <= 4, `${node.subs.length - before} subscriptions behind ${count}`);
    assert.ok(node.active <= 65, `${node.active}`);
  }
  const before = node.subs.length;
  for (const i of [0, 450, 899]) {
    answer(`m${i}`);
    assert.equal(await slow[i], 'done');
  }
  assert.ok(node.subs.length - before <= 12, `${node.subs.length - before} subscriptions for old requests`);
});

test('a request that has expired after an attempt without an answer is never shown as sent, and ends', async (t) => {
  const { node, open, answer } = await desk(t);
  const k = open();
  const shown = new Set();
  k.on('pending', () => k.pending.forEach((p) => shown.add(p.state)));
  node.losesAnswers = true;
  const asked = ['a', 'b'].map((mid) => outcome(k.request(`/commands/${mid}`, 1, { mid, expiresMs: DAY_MS / 2 })));
  await eventually('attempts', () => node.pubs.length === 2);
  const { now } = Date;
  t.mock.method(Date, 'now', () => now() + 0.75 * DAY_MS);
  answer('b');
  node.cut();
  assert.deepEqual([await Promise.all(asked), [...shown]], [['uncertain', 'done'], ['queued']]);
});

test('dismiss gives up a request from before a reload, but not one that is just being made again', async (t) => {
  const { store, open, ask, answer, left } = await desk(t);
  await left('a');
  const k = open();
  await k.dismiss('a');
  assert.deepEqual([k.pending, entries(store)], [[], '']);
  k.pause();
  const asked = ask(k, 'a');
  await k.dismiss('a');
  answer('a');
  k.resume();
  assert.equal(await asked, 'done');
});

test('a request with after waits for the reply over a reload, without a listener', async (t) => {
  const { node, told, open, listen, ask, answer } = await desk(t);
  const first = open();
  first.pause();
  void outcome(first.request('/commands/new', 1, { mid: 'create' }));
  void ask(first, 'comment', { after: 'create' });
  await first.close();
  const k = open();
  await eventually('sent', () => states(k) === 'create sent,comment queued');
  await k.pause(); // No reply comes, so the pause gives up.
  assert.equal(states(k), 'create sent,comment queued');
  k.resume();
  await k.publish('/t/1', 1);
  assert.deepEqual(node.pubs.map((p) => p.subject), ['/commands/new', '/t/1']);
  answer('create');
  await eventually('sent', () => states(k) === 'create sent,comment sent');
  answer('comment');
  listen(k);
  await eventually('told', () => told.length === 2);
});

test('a request with after waits for one of another tab, even if that is paused', async (t) => {
  useLocks(t);
  const { node, told, open, listen, ask, answer } = await desk(t);
  const [first, second] = [open(), open()];
  listen(second);
  first.pause();
  const created = outcome(first.request('/commands/new', 1, { mid: 'create' }));
  await eventually('stored', () => first.pending[0].isStored);
  const commented = ask(second, 'comment', { after: 'create' });
  await eventually('sent', () => states(second) === 'create sent,comment queued');
  await second.publish('/t/1', 1);
  assert.deepEqual(node.pubs.map((p) => p.subject), ['/commands/new', '/t/1']);
  answer('comment');
  answer('create');
  assert.equal(await commented, 'done');
  first.resume();
  assert.equal(await created, 'done');
  await eventually('over', () => !second.pending.length);
  assert.deepEqual(told, []);
});

test('one null token does not end a request that is sent', async (t) => {
  const { node, open, ask, answer } = await desk(t);
  let token = 'opaque';
  const k = open({ store: undefined, token: () => token });
  const asked = ask(k, 'a');
  await eventually('sent', () => states(k) === 'a sent');
  token = null;
  node.refuse = ({ op }) => op === 'sub' && !token && { code: 'unauthenticated' };
  node.cut();
  await once(k.subscribe('/other/1'), 'denied');
  token = 'opaque';
  answer('a');
  const now = performance.now.bind(performance);
  t.mock.method(performance, 'now', () => now() + 5000);
  node.cut();
  assert.equal(await asked, 'done');
});

test('only the tab that has asked is told, even if another one has sent the request', async (t) => {
  useLocks(t);
  const { node, store, told, open, listen, ask, answer } = await desk(t);
  const [first, second] = [open(), open()];
  listen(second);
  first.pause();
  const asked = ask(first, 'a');
  await eventually('stored', () => first.pending[0].isStored);
  answer('a');
  await second.publish('/commands/7', 2);
  await second.list('/other/*').publish('/other/1', 1); // a watch would have its answer by now
  assert.deepEqual([told, states(first), node.subs.filter((s) => s.subject.endsWith('/a')).length], [[], 'a sent', 1]);
  first.resume();
  assert.equal(await asked, 'done');
  await eventually('over', () => !entries(store) && !second.pending.length);
  assert.deepEqual([told, written(node).slice(1, 3)], [[], [{ mid: 'a' }, 2]]);
});

test('one of the other tabs is told when the tab that has asked is closed', async (t) => {
  useLocks(t);
  const { store, told, open, listen, ask, answer } = await desk(t);
  const first = open();
  void ask(first, 'a');
  await eventually('sent', () => entries(store) === 'wait');
  const others = [open(), open()];
  others.forEach(listen);
  await Promise.all(others.map((k) => k.publish('/t/1', 1)));
  assert.deepEqual(others.map(states), ['a sent', 'a sent']);
  await first.close();
  answer('a');
  await eventually('deleted', () => !entries(store));
  await Promise.all(others.map((k) => k.close()));
  assert.deepEqual(told, ['a done']);
});

test('a tab that was open before sends the dependent request of a closed one', async (t) => {
  useLocks(t);
  const { store, told, open, listen, ask, answer } = await desk(t);
  const [first, second] = [open(), open()];
  listen(second);
  await second.publish('/t/1', 1);
  void ask(first, 'create');
  void ask(first, 'comment', { after: 'create' });
  await eventually('stored', () => states(first) === 'create sent,comment queued' && first.pending[1].isStored);
  await first.close();
  answer('create');
  answer('comment');
  await eventually('told', () => told.length === 2 && !entries(store));
  assert.deepEqual(told.sort(), ['comment done', 'create done']);
});

test('without locks the caller gets its reply although another tab has got it first', async (t) => {
  useLocks(t, false);
  const { store, told, open, listen, ask, answer } = await desk(t);
  const first = open();
  const asked = ask(first, 'a');
  await eventually('sent', () => entries(store) === 'wait');
  first.pause();
  answer('a');
  listen(open());
  await eventually('deleted', () => told.length && !entries(store));
  first.resume();
  assert.equal(await asked, 'done');
});

test("Anna's reply waits for Anna, and her logout deletes the request", async (t) => {
  const { node, store, told, open, listen, answer, left } = await desk(t);
  await left('a', { token: jwt('anna') });
  await left('b', { token: jwt('anna') });
  answer('a');
  let user = 'ben';
  const watches = node.subs.length;
  const k = open({ token: () => jwt(user) });
  listen(k);
  await once(k, 'live');
  await assert.rejects(k.publish('/t/1', 1), { code: 'other_user' });
  assert.deepEqual([told, k.pending, node.subs.length], [[], [], watches]);
  user = 'anna';
  k.resume();
  await eventually('told', () => told.length);
  await k.logout();
  assert.deepEqual([told, store.items.size], [['a done'], 0]);
});

test('a reply waits for the login', async (t) => {
  const { node, told, open, listen, answer, left } = await desk(t);
  await left('a', { token: jwt('anna') });
  answer('a');
  let token = null;
  let asked = 0;
  node.refuse = ({ op }) => op === 'sub' && !token && ++asked && { code: 'unauthenticated' };
  const k = open({ token: () => token });
  listen(k);
  await eventually('refused', () => asked);
  await once(k.subscribe('/other/1'), 'denied');
  assert.deepEqual([told, states(k)], [[], 'a sent']);
  token = jwt('anna');
  node.cut();
  await eventually('told', () => told.length);
  assert.deepEqual(told, ['a done']);
});

// The model of the outbox found this: the check was refused before the store had the request, which was then refused.
test('a request that is made before the login waits for it, also in a slow store', async (t) => {
  const { node, open, ask, answer } = await desk(t);
  let token = null;
  let isRefused = false;
  node.refuse = ({ op }) => op === 'sub' && !token && { code: 'unauthenticated' };
  const k = open({ token: () => token, store: memoryStore(new Map(), () => eventually('refused', () => isRefused)) });
  await once(k, 'live');
  const asked = ask(k, 'a');
  await once(k.subscribe('/other/1'), 'denied');
  isRefused = true;
  await eventually('stored', () => k.pending[0]?.isStored ?? true);
  token = jwt('anna');
  answer('a');
  node.cut();
  assert.equal(await asked, 'done');
});
