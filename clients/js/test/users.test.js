// A store and a waiting publish belong to one user.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { eventually, once, stand } from './support/stand.js';
import { errorsOf, jwt, keysOf, memoryStore, table as anyTable, visit, watch } from './support/table.js';

// These tests are about an app that gives all its users the same key, so that only the safeguard keeps them apart.
async function table(t) {
  const { node, client } = await anyTable(t);
  return { node, client: (options) => client({ storeKey: 'k', ...options }) };
}

// annasStore has a list and a waiting publish.
async function annasStore(node, client, options) {
  const store = memoryStore();
  node.put('/t/anna', 'secret');
  await visit(client({ store, ...options }));
  const k = client({ store, ...options });
  k.pause();
  k.publish('/t/note', 1).catch(() => {});
  await k.close();
  return store;
}

for (const [name, tokenOf, namesUsers] of [['JWTs', jwt, true], ['JWTs and nodes that name nobody', jwt, false], ['opaque tokens', (user) => user, true]]) {
  test(`${name}: with Ben's token Anna's store is untouched, until she is back`, async (t) => {
    const { node, client } = await table(t);
    node.namesUsers = namesUsers;
    let user = 'anna';
    const options = { token: () => tokenOf(user), storeKey: 'anna' };
    const store = await annasStore(node, client, options);
    user = 'ben';
    node.refuse = ({ op }) => op === 'sub' && user === 'ben' && { code: 'forbidden' };
    const k = client({ store, ...options });
    const errors = errorsOf(k);
    const w = watch(k.list('/t/*'));
    await eventually('refused', () => w.now.error);
    await assert.rejects(k.publish('/t/b', 2), { code: 'other_user', value: 2 });
    await assert.rejects(k.list('/t/*').forget(), { code: 'storage' });
    assert.deepEqual([errors.map((e) => [e.code, e.value]), w.keys, k.pending, node.pubs], [[['other_user', undefined], ['other_user', 2]], '', [], []]);
    assert.deepEqual([keysOf(store, 'list').length, keysOf(store, 'out').length], [1, 1]);
    if (tokenOf === jwt) assert.ok(w.seen.every((s) => !s.records.size));
    user = 'anna';
    k.resume();
    await eventually('her note', () => w.keys === 'anna,note');
    assert.deepEqual(node.authors, ['anna']);
  });
}

test("Ben neither sees Anna's store without a network, nor deletes it by a logout", async (t) => {
  const { node, client } = await table(t);
  const store = await annasStore(node, client, { token: jwt('änna') });
  const before = new Map(store.items);
  node.isDown = true;
  const k = client({ store, token: async () => jwt('ben') });
  const w = watch(k.list('/t/*'));
  await Promise.all([once(k, 'error'), once(k, 'connecting')]);
  await k.logout();
  await client({ store, token: jwt('ben') }).logout();
  assert.deepEqual([w.seen.filter((s) => s.records.size), store.items], [[], before]);
});

test("Anna's publish does not go without her name", async (t) => {
  const { node, client } = await table(t);
  const store = await annasStore(node, client, { token: jwt('anna') });
  let calls = 0;
  const k = client({ store, token: () => (++calls > 5 ? jwt('anna') : null) });
  await eventually('sent', () => {
    if (k.state === 'live' && k.pending.length && calls <= 5) node.cut();
    return node.authors.length;
  });
  assert.deepEqual(node.authors, ['anna']);
});

test('without a store, a waiting publish is refused when the user changes', async (t) => {
  for (const [next, code] of [[jwt('ben'), 'other_user'], [null, 'unauthenticated']]) {
    const { node, client } = await table(t);
    let token = jwt('anna');
    const k = client({ token: () => token });
    await once(k, 'live');
    k.pause();
    const refused = assert.rejects(k.publish('/t/a', 1), { code, value: 1 });
    token = next;
    k.resume();
    await refused;
    await k.publish('/t/a', 2);
    assert.deepEqual(node.pubs.map((op) => op.data), [2]);
  }
});

test('a token function that throws at once is asked again', async (t) => {
  const { client } = await table(t);
  let calls = 0;
  const k = client({ token: () => (calls++ ? 'good' : assert.fail('not ready')) });
  await eventually('live', () => k.state === 'live');
});

test('a store of a newer format is left alone', async (t) => {
  const { node, client } = await table(t);
  const store = await annasStore(node, client, {});
  store.items.set(keysOf(store, 'session')[0], '{"format":3}');
  const before = new Map(store.items);
  const k = client({ store });
  const errors = errorsOf(k);
  await visit(k);
  assert.match(errors[0].message, /format 3: update the app/);
  assert.deepEqual([store.items, node.pubs], [before, []]);
});

for (const owner of ['nobody', 'ben']) {
  test(`a store of ${owner} that has failed for Anna does not give her publish to Ben`, async (t) => {
    const { node, client } = await table(t);
    let user = 'ben';
    const store = memoryStore(new Map(), async () => assert.equal(user, 'ben'));
    if (owner === 'ben') await visit(client({ store, token: jwt('ben') }));
    let next = 'anna';
    user = next;
    const k = client({ store, token: () => jwt((user = next)) });
    await once(k, 'live');
    k.pause();
    const ended = k.publish('/t/a', 1).catch((error) => error);
    await once(k, 'error');
    next = 'ben';
    k.resume();
    const { code, value } = await ended;
    const his = await k.publish('/t/a', 2).then(() => 'acked', (error) => error.code);
    assert.deepEqual([node.pubs.map((op) => op.data), his], owner === 'ben' ? [[2], 'acked'] : [[], 'other_user']);
    assert.deepEqual([code, value], ['other_user', 1]);
  });
}

test('a store goes to its first user, even if it has failed to note that', async (t) => {
  const { node, client } = await table(t);
  const { items } = await annasStore(node, client, {});
  let user = 'anna';
  let next = user;
  const k = client({ store: memoryStore(items, async () => assert.equal(user, 'ben')), token: () => jwt((user = next)) });
  await once(k, 'live');
  next = 'ben';
  node.cut();
  await once(k, 'live');
  await assert.rejects(k.publish('/t/note', 2), { code: 'other_user' });
  assert.deepEqual(node.pubs, []);
});

test("with a broken store Anna's publish does not go without her name either", async (t) => {
  const { client } = await table(t);
  let token = jwt('anna');
  const k = client({ store: memoryStore(new Map(), () => Promise.reject(new Error('broken'))), token: () => token });
  await once(k, 'live');
  k.pause();
  const refused = assert.rejects(k.publish('/t/a', 1), { code: 'unauthenticated', value: 1 });
  token = null;
  k.resume();
  await refused;
});

test("Anna's logout ends neither Ben's tab, nor the client that is made while it runs", async (t) => {
  const { node, client } = await table(t);
  const store = await annasStore(node, client, { token: jwt('anna') });
  const ben = client({ store, token: jwt('ben') });
  await once(ben, 'error');
  const out = client({ store, token: jwt('anna') }).logout();
  const next = client({ store });
  next.pause();
  const w = watch(next.list('/t/*'));
  await out;
  assert.deepEqual([ben.state === 'closed', next.state, next.pending, w.keys], [false, 'paused', [], '']);
});

test("Ben sees neither Anna's rows nor those that are on their way into her list", async (t) => {
  const { node, client } = await table(t);
  node.put('/t/old', 1);
  let user = 'anna';
  const k = client({ token: () => jwt(user) });
  const list = k.list('/t/*');
  const w = watch(list);
  let shown;
  list.onPending((pending) => (shown = pending.length));
  await eventually('live', () => w.now.isLive);
  node.holds = true;
  void list.publish('/t/a', 1);
  await eventually('written', () => !k.pending.length);
  assert.equal(shown, 1);
  user = 'ben';
  node.cut();
  await once(k, 'error');
  assert.deepEqual([shown, w.keys], [0, '']);
});

test("a late answer to Anna's token does not turn Ben back into her", async (t) => {
  let user = 'anna';
  const { k, accept } = await stand(t, { token: () => jwt(user) });
  const errors = errorsOf(k);
  const first = await accept();
  const { id } = await first.hear('auth');
  user = 'ben';
  for (const filter of ['a=1', 'a=2']) k.subscribe('/t/*', { filter });
  await once(k, 'error');
  first.say({ op: 'authed', id, user: 'anna' });
  await Promise.race([once(k, 'live'), once(k, 'connecting')]);
  assert.deepEqual([k.state, errors.length], ['connecting', 1]);
});

test('a renewal does not change the user of a connection', async (t) => {
  let user = 'anna';
  const { accept } = await stand(t, { token: () => user });
  const first = await accept();
  first.say({ op: 'authed', id: (await first.hear('auth')).id, user });
  user = 'ben';
  first.say({ op: 'expiring' });
  const renewal = await first.hear('auth');
  first.say({ op: 'error', id: renewal.id, code: 'other_user', message: '' });
  const next = await (await accept()).hear('auth');
  assert.deepEqual([renewal.user, next.user, next.token], ['anna', undefined, 'ben']);
});

test('the client notices by itself that the owner is back', async (t) => {
  const { node, client } = await table(t);
  const store = await annasStore(node, client, { token: jwt('anna') });
  const { setInterval } = globalThis;
  t.mock.method(globalThis, 'setInterval', (f, ms) => setInterval(f, Math.min(ms, 20)));
  let user = 'ben';
  await once(client({ store, token: () => jwt(user) }), 'live');
  user = 'anna';
  await eventually('her note', () => node.authors.join() === 'anna');
});

test("what was published before the node has named Ben leaves Anna's store, unless it may be hers", async (t) => {
  for (const [first, want] of [['ben', ['other_user', 1]], ['anna', ['uncertain', 2]], [null, ['uncertain', 2]], [new Error('offline'), ['uncertain', 2]]]) {
    const { node, client } = await table(t);
    node.namesUsers = true;
    const store = await annasStore(node, client, { token: 'anna', storeKey: 'k' });
    node.auth = 'required';
    let token = first;
    node.refuse = (op) => op.token === 'anna' && { code: 'unavailable' };
    const k = client({ store, storeKey: 'k', token: () => (token instanceof Error ? Promise.reject(token) : token) });
    k.pause();
    const code = k.publish('/t/b', 2).catch((error) => error.code);
    await eventually('stored', () => keysOf(store, 'out').length === 2);
    token = 'ben';
    k.resume();
    assert.deepEqual([await code, keysOf(store, 'out').length, node.pubs], [...want, []], `${first}`);
  }
});

const tokenWith = (claims) => `head.${Buffer.from(JSON.stringify(claims)).toString('base64url')}.signature`;

test('without a network, an owner of whom an earlier release has stored only the name needs a token with that name', async (t) => {
  const { node, client } = await table(t);
  const store = await annasStore(node, client, { token: tokenWith({ user_id: 1, jti: 'a' }) });
  for (const key of keysOf(store, 'session')) store.items.set(key, '{"format":2,"user":"1"}');
  node.isDown = true;
  const ben = client({ store, token: async () => tokenWith({ user_id: 2 }) });
  const his = watch(ben.list('/t/*'));
  assert.equal((await once(ben, 'error')).code, 'other_user');
  const anna = client({ store, token: tokenWith({ user_id: 1, jti: 'b' }) });
  const hers = watch(anna.list('/t/*'));
  await eventually('her list and her note', () => hers.keys === 'anna' && anna.pending.length);
  assert.deepEqual([his.seen.filter((s) => s.records.size), ben.pending], [[], []]);
});

test('a publish from before the first connection is not sent for the next user, whatever the claim', async (t) => {
  let badge = 1;
  const { k, accept } = await stand(t, { token: () => tokenWith({ badge }) });
  const refused = assert.rejects(k.publish('/t/a', 1), { code: 'other_user' });
  const first = await accept();
  const { id } = await first.hear('auth');
  badge = 2;
  first.say({ op: 'error', id, code: 'unavailable', message: '' });
  const next = await accept();
  next.say({ op: 'authed', id: (await next.hear('auth')).id, user: '2' });
  await refused;
});

test('a token whose second part is a timestamp is no JWT, and stays with its user', async (t) => {
  let stamp = '1700000001';
  const { k, accept } = await stand(t, { token: () => `head.${Buffer.from(stamp).toString('base64url')}.signature` });
  const first = await accept();
  first.say({ op: 'authed', id: (await first.hear('auth')).id, user: '1' });
  await once(k, 'live');
  k.pause();
  const acked = k.publish('/t/a', 1);
  stamp = '1700000002';
  k.resume();
  const answer = async () => {
    const next = await accept();
    next.say({ op: 'authed', id: (await next.hear('auth')).id, user: '1' });
    next.say({ op: 'acked', id: (await next.hear('pub')).id, partition: 0, offset: 0 });
  };
  await Promise.all([acked, answer()]);
});

test("a publish from before the first connection is not sent with a guest's token", async (t) => {
  let claims = { sub: 1 };
  const { k, accept } = await stand(t, { token: () => tokenWith(claims) });
  const refused = assert.rejects(k.publish('/t/a', 1), { code: 'unauthenticated' });
  const first = await accept();
  const { id } = await first.hear('auth');
  claims = { role: 'guest' };
  first.say({ op: 'error', id, code: 'unavailable', message: '' });
  const next = await accept();
  next.say({ op: 'authed', id: (await next.hear('auth')).id, user: '' });
  await refused;
});

test('a claim that has changed before the first connection matches nobody', async (t) => {
  let badge = 1;
  const { k, accept } = await stand(t, { token: () => tokenWith({ badge }) });
  const putOff = async (next) => {
    const n = await accept();
    const { id } = await n.hear('auth');
    badge = next;
    return () => n.say({ op: 'error', id, code: 'unavailable', message: '' });
  };
  (await putOff(2))();
  const refuse = await putOff(1);
  const his = k.publish('/t/a', 'of badge 2').catch((error) => error.code);
  refuse();
  const last = await accept();
  last.say({ op: 'authed', id: (await last.hear('auth')).id, user: '1' });
  assert.equal(await Promise.race([his, last.hear('pub').catch(() => {})]), 'other_user');
});

test("a logout waits for a slow token function before it deletes what may be another user's", async (t) => {
  const { node, client } = await table(t);
  const store = await annasStore(node, client, { token: jwt('anna') });
  const before = new Map(store.items);
  await client({ store, token: () => sleep(1000, jwt('ben')) }).logout();
  assert.deepEqual(store.items, before);
  await client({ store, token: () => new Promise(() => {}) }).logout();
  assert.equal(store.items.size, 0);
});

for (const [name, options] of [['without a store', () => ({})], ['with a storeKey', () => ({ store: memoryStore(), storeKey: 'k' })]]) {
  for (const last of ['anna', 'ben']) {
    test(`${name}, what Anna and Ben do offline waits until a node names ${last}`, async (t) => {
      const { node, client } = await table(t);
      node.namesUsers = true;
      let [user, calls] = ['anna', 0];
      const o = options();
      const k = client({ ...o, token: () => ++calls && jwt(user) });
      await once(k, 'live');
      node.isDown = true;
      node.cut();
      await once(k, 'connecting');
      const become = async (next) => {
        const before = calls;
        user = next;
        node.isDown = true;
        t.mock.method(performance, 'now', ((now) => () => now() + 61_000)(performance.now.bind(performance))); // The kept token is too old.
        await eventually('a new token', () => calls > before);
      };
      const [results, holds] = [{}, {}];
      const act = async () => {
        const author = user;
        holds[author] = k.hold(`/here/${author}`, 1);
        k.publish('/t/a', author).then(() => (results[author] = 'acked'), (error) => (results[author] = error.code));
        await eventually('pending', () => k.pending.length && (!o.store || keysOf(o.store, 'out').length));
      };
      await act();
      await become('ben');
      assert.deepEqual(k.pending, []);
      await act();
      if (last === 'anna') await become('anna');
      assert.deepEqual([k.pending.map((p) => p.value), results, holds.anna.error, holds.ben.error], [[last], {}, undefined, undefined]);
      node.isDown = false;
      await eventually('the results', () => results.anna && results.ben && holds[last].subject);
      const hisEnd = o.store ? 'other_user' : 'acked';
      assert.deepEqual(results, last === 'anna' ? { anna: 'acked', ben: 'other_user' } : { anna: o.store ? 'uncertain' : 'other_user', ben: hisEnd });
      assert.equal(holds[last === 'anna' ? 'ben' : 'anna'].error.code, 'other_user');
      assert.deepEqual(node.pubs.map((op) => op.text), node.authors);
    });
  }
}

// putOff lets a node leave the next token undecided. `meanwhile` runs before the client asks for another one.
async function putOff(accept, meanwhile) {
  const n = await accept();
  const { id } = await n.hear('auth');
  meanwhile();
  n.say({ op: 'error', id, code: 'unavailable', message: '' });
}

test('the claim that a node has named also keeps the users after the first apart', async (t) => {
  let email = 'anna';
  const { k, accept } = await stand(t, { token: () => tokenWith({ sub: 'family', email }) });
  k.on('error', () => {});
  const login = async () => {
    const n = await accept();
    n.say({ op: 'authed', id: (await n.hear('auth')).id, user: email, user_claim: ['email'] });
    return n;
  };
  const first = await login();
  await once(k, 'live');
  email = 'ben';
  first.conn.ws.terminate();
  const calls = {};
  await putOff(accept, () => {
    calls.ben = k.publish('/t/ben', 1).catch((error) => error.code);
    email = 'cleo';
  });
  await putOff(accept, () => {
    assert.deepEqual(k.pending, []);
    calls.cleo = k.publish('/t/cleo', 2);
  });
  const last = await login();
  const { id, subject } = await last.hear('pub');
  last.say({ op: 'acked', id, partition: 0, offset: 0 });
  await calls.cleo;
  assert.deepEqual([subject, await calls.ben], ['/t/cleo', 'other_user']);
});

test("the claim that a store has noted shows it to its owner after Ben's token, before a node answers", async (t) => {
  const { node, client } = await table(t);
  Object.assign(node, { namesUsers: true, namesClaim: true, claim: 'email' });
  let email = 'anna';
  const options = { token: () => tokenWith({ email }) };
  const store = await annasStore(node, client, options);
  email = 'ben';
  const { k, accept } = await stand(t, { store, storeKey: 'k', ...options });
  await once(k, 'error');
  await putOff(accept, () => {
    k.publish('/t/ben', 2).catch(() => {});
    email = 'anna';
  });
  await eventually('only her note', () => k.pending.map((p) => p.subject).join() === '/t/note');
});

test("the hold that an app makes for Ben when it hears of him does not end with Anna's hold of that subject", async (t) => {
  const { node, client } = await table(t);
  node.namesUsers = true;
  let user = 'anna';
  const k = client({ token: () => jwt(user) });
  const hers = k.hold('/here/room', 1);
  let his;
  k.on('error', () => (his = k.hold('/here/room', 2)));
  await eventually('held', () => hers.subject);
  user = 'ben';
  node.cut();
  await eventually('his hold', () => his?.subject);
  hers.set(3);
  await k.publish('/t/a', 1);
  assert.deepEqual([hers.subject, hers.error.code, his.error, [...node.held.values()]], [undefined, 'other_user', undefined, [2]]);
});

test("a page that Ben leaves at once writes nothing into Anna's store", async (t) => {
  const { node, client } = await table(t);
  const store = await annasStore(node, client, { token: jwt('anna') });
  const setItem = t.mock.method(store, 'setItem');
  const page = Object.assign(new EventTarget(), { visibilityState: 'visible' });
  const globals = { document: page, addEventListener: page.addEventListener.bind(page), removeEventListener: page.removeEventListener.bind(page) };
  Object.assign(globalThis, globals);
  const k = client({ store, token: jwt('ben') });
  t.after(() => Object.keys(globals).forEach((name) => delete globalThis[name]));
  const published = k.publish('/t/b', 2);
  page.dispatchEvent(new Event('pagehide'));
  await assert.rejects(published, { code: 'other_user' });
  assert.deepEqual(setItem.mock.calls.map((call) => call.arguments[0]), []);
});
