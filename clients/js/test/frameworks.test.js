// The same list in React, Vue, Svelte and TanStack DB, each with the real library.
import { createCollection, createLiveQueryCollection, gt } from '@tanstack/db';
import { build } from 'esbuild';
import { Window } from 'happy-dom';
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { after, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { compileFunction } from 'node:vm';
import { createElement as h, StrictMode, useEffect } from 'react';
import { renderToString } from 'react-dom/server';
import { compile } from 'svelte/compiler';
import { filter, subject } from 'tidewire';
import { useHold, useList, usePending } from 'tidewire/react';
import { tidewireCollectionOptions } from 'tidewire/tanstack-db';
import { useSubscription } from '../examples/react/useSubscription.js';
import { eventually } from './support/queue.js';
import { stand } from './support/stand.js';
import { jwt, memoryStore, table, unkey, visit } from './support/table.js';

const window = new Window();
for (const name of ['window', 'document', 'navigator', 'Node', 'Element', 'HTMLElement', 'SVGElement', 'HTMLMediaElement', 'Text', 'Comment']) {
  Object.defineProperty(globalThis, name, { value: window[name], configurable: true });
}
for (const name of ['addEventListener', 'removeEventListener']) globalThis[name] = window[name].bind(window);
after(() => window.happyDOM.close());
// These look for a document when they are loaded.
const { createRoot } = await import('react-dom/client');
const vue = await import('vue');

async function orders(t, options) {
  const { node, client } = await table(t);
  const put = (id, state) => node.put(`/orders/${id}`, state && { id, state });
  put(1, 'open');
  put(2, 'paid');
  const page = document.createElement('div');
  const shows = (text) => eventually(text, () => page.textContent === text);
  // follows changes the orders, waits for the page to show that, and removes the page.
  const follows = async (unmount) => {
    await shows('1 open;2 paid;');
    put(3, 'open');
    put(1, 'paid');
    put(2, null);
    await shows('1 paid;3 open;');
    unmount();
    await eventually('the subscription ends', () => !node.active);
    assert.equal(node.subs.length, 1);
  };
  return { node, k: client(options), put, page, shows, follows };
}

const text = (rows) => rows.map(({ value }) => `${value.id} ${value.state};`).join('');

test('React', async (t) => {
  const { k, page, follows } = await orders(t);
  const Orders = () => text(useList(k, '/orders/*', {}).rows);
  assert.equal(renderToString(h(Orders)), '');
  const root = createRoot(page);
  root.render(h(StrictMode, null, h(Orders)));
  await follows(() => root.unmount());
});

for (const [form, make] of [['a number', (ms) => ms], ['a Date', (ms) => new Date(ms)], ['a text', (ms) => new Date(ms).toISOString()]]) {
  test(`the example's hook starts again only if since, as ${form}, really changes`, async (t) => {
    const hour = 3600e3;
    const { k, accept } = await stand(t);
    const subscribe = t.mock.method(k, 'subscribe');
    const page = document.createElement('div');
    // The clock moves only here, between two renders.
    let now = Date.now();
    t.mock.method(Date, 'now', () => now);
    const Chart = ({ name, subject: text, since }) => `${name} ${useSubscription(k, text, { since: make(since()) }).messages.length}`;
    const root = createRoot(page);
    t.after(() => root.unmount());
    const shows = (text) => eventually(text, () => page.textContent === text);
    // render returns the times from which the hook subscribes.
    const render = async (name, since, text = '/chart') => {
      subscribe.mock.resetCalls();
      now += 5000;
      let isRendered = false;
      const Probe = () => useEffect(() => void (isRendered = true));
      root.render(h(StrictMode, null, h(Chart, { name, subject: text, since }), h(Probe)));
      await eventually(name, () => isRendered);
      return [...new Set(subscribe.mock.calls.map((call) => new Date(call.arguments[1].since).getTime()))];
    };

    assert.deepEqual(await render('first', () => Date.now() - hour), [now - hour]);
    const node = await accept();
    const sub = await node.subbed([[0, 1, 0]], { since: now - hour });
    assert.equal(new Date(sub.since).getTime(), now - hour);
    for (let i = 1; i <= 3; i++) {
      now += 700;
      node.msg('/chart', i);
      await shows(`first ${i}`);
    }
    assert.deepEqual(await render('later', () => Date.now() - hour), []);
    const fromParent = now + 5000 - hour;
    assert.deepEqual(await render('from a parent', () => fromParent), []);
    assert.deepEqual(await render('the same again', () => fromParent), []);
    await shows('the same again 3');

    assert.deepEqual(await render('two hours', () => Date.now() - 2 * hour), [now - 2 * hour]);
    await shows('two hours 0');
    assert.deepEqual(await render('a minute', () => Date.now() - 60e3), [now - 60e3]);
    assert.deepEqual(await render('another subject', () => Date.now() - 60e3, '/other'), [now - 60e3]);
    for (const chosen of [fromParent, fromParent + 1, fromParent]) {
      assert.deepEqual(await render('a chosen time', () => chosen, '/other'), [chosen]);
    }
  });
}

test('React holds a key once in its strict mode, and sends only changes', async (t) => {
  const { k, accept } = await stand(t);
  const page = document.createElement('div');
  const Here = ({ at, viewing }) => `${viewing} ${useHold(k, at, { viewing }).subject}`;
  const root = createRoot(page);
  const render = async (props, text) => {
    root.render(h(StrictMode, null, h(Here, props)));
    await eventually(text, () => page.textContent === text);
  };
  const node = await accept();
  const hears = async (subject, data) => {
    const op = await node.hear('hold');
    assert.deepEqual([op.subject, op.data], [subject, data]);
    node.say({ op: 'held', id: op.id, subject: data && `${subject}/r.1` });
  };
  await Promise.all([render({ at: '/p/1', viewing: 7 }, '7 /p/1/r.1'), hears('/p/1', { viewing: 7 })]);
  await Promise.all([render({ at: '/p/1', viewing: 8 }, '8 /p/1/r.1'), hears('/p/1', { viewing: 8 })]);
  await Promise.all([render({ at: null, viewing: 8 }, '8 undefined'), hears('/p/1', undefined)]);
  await Promise.all([render({ at: '/p/2', viewing: 9 }, '9 /p/2/r.1'), hears('/p/2', { viewing: 9 })]);
  root.unmount();
  await hears('/p/2', undefined);
});

test('React keeps the rows while another filter loads, but not for another subject', async (t) => {
  const { node, k, page, shows } = await orders(t);
  const rendered = [];
  function Orders({ subject = '/orders/*', state }) {
    const { rows, isPrevious } = useList(k, subject, { filter: filter({ state }) });
    rendered.push(text(rows));
    return `${text(rows)}${isPrevious ? '…' : ''}${'!'.repeat(usePending(k).length)}`;
  }
  const root = createRoot(page);
  const render = (props) => root.render(h(StrictMode, null, h(Orders, props)));
  render({ state: 'open' });
  await shows('1 open;');
  rendered.length = 0;
  node.holds = true;
  render({ state: 'paid' });
  await shows('1 open;…');
  node.holds = false;
  await shows('2 paid;');
  assert.ok(!rendered.includes(''));
  node.holds = node.losesAnswers = true;
  render({ subject: '/orders/ben/*' });
  await shows('');
  k.publish('/orders/4', {}).catch(() => {});
  await shows('!');
  root.unmount();
});

test('React drops the rows of the filter before at a logout', async (t) => {
  const { node, k, page, shows } = await orders(t);
  function Orders({ state }) {
    const { rows, isPrevious, error } = useList(k, '/orders/*', { filter: filter({ state }) });
    return `${text(rows)}${isPrevious ? '…' : ''}${error?.code ?? ''}`;
  }
  const root = createRoot(page);
  root.render(h(Orders, { state: 'open' }));
  await shows('1 open;');
  node.holds = true;
  root.render(h(Orders, { state: 'paid' }));
  await eventually('it is asked for', () => node.subs.length === 2 && page.textContent === '1 open;…');
  await k.logout();
  await shows('closed');
  root.unmount();
});

test('React drops the rows of the filter before when the user changes', async (t) => {
  const { node, k, page, shows } = await orders(t, { token: () => jwt(node.holds ? 'ben' : 'anna') });
  const Orders = ({ state }) => text(useList(k, '/orders/*', { filter: filter({ state }) }).rows);
  const root = createRoot(page);
  root.render(h(Orders, { state: 'open' }));
  await shows('1 open;');
  node.holds = true;
  root.render(h(Orders, { state: 'paid' }));
  await eventually('it is asked for', () => node.subs.length === 2);
  node.cut();
  await shows('');
  root.unmount();
});

test('React and TanStack DB show nothing of a store without a key before a node has shown its owner', async (t) => {
  const store = memoryStore();
  const { node, client } = await table(t);
  node.put('/orders/1', { id: 1, state: 'open' });
  const first = client({ store, storeKey: 'old', token: jwt('anna') });
  await visit(first, '/orders/*');
  const second = client({ store, storeKey: 'old', token: jwt('anna') });
  second.pause();
  second.publish('/orders/2', { id: 2 }).catch(() => {});
  await second.close();
  unkey(store.items);
  node.isDown = true;
  let answer;
  const token = new Promise((resolve) => (answer = resolve));
  const k = client({ store, storeKey: 'a@example.com', token: () => token });
  const Orders = () => `${text(useList(k, '/orders/*').rows)}${usePending(k).length}`;
  const page = document.createElement('div');
  const root = createRoot(page);
  root.render(h(Orders));
  const rows = createCollection(tidewireCollectionOptions({ list: k.list('/orders/*'), getKey: (o) => o.id }));
  t.after(() => rows.cleanup());
  const loaded = rows.preload();
  await new Promise((resolve) => setTimeout(resolve, 600));
  assert.deepEqual([page.textContent, rows.size], ['0', 0]);
  Object.assign(node, { isDown: false, holds: true, refuse: ({ op }) => op === 'pub' && { code: 'rate_limited', retry_ms: 60_000 } });
  answer(jwt('anna'));
  await loaded;
  await eventually('shown', () => page.textContent === '1 open;1' && rows.has(1));
  root.unmount();
});

// vueComponent returns a component with the README's lines for Vue.
function vueComponent(k) {
  const readme = readFileSync(new URL('../README.md', import.meta.url), 'utf8');
  const [, lines, loop] = readme.match(/## Vue and Svelte\s+```js\n(.*?)```.*?`(v-for=".*?")`/s);
  const names = ['shallowRef', 'onMounted', 'onScopeDispose'];
  const setup = compileFunction(`${lines.replace('/anna', '')} return { orders };`, ['k', ...names]);
  return {
    setup: () => setup(k, ...names.map((name) => vue[name])),
    template: `<p ${loop} :key="subject">{{ order.value.id }} {{ order.value.state }};</p>`,
  };
}

test('Vue', async (t) => {
  const { k, page, follows } = await orders(t);
  const app = vue.createApp(vueComponent(k));
  app.mount(page);
  await follows(() => app.unmount());
});

test('Vue subscribes to nothing on a server', async (t) => {
  const { k } = await orders(t);
  const list = t.mock.method(k, 'list');
  const { renderToString: render } = await import('vue/server-renderer');
  assert.equal(await render(vue.createSSRApp(vueComponent(k))), '<!--[--><!--]-->');
  assert.equal(list.mock.callCount(), 0);
});

test('Svelte', async (t) => {
  const { k, page, follows } = await orders(t);
  const { js } = compile(`<script>const { k } = $props(); const orders = k.list('/orders/*');</script>
    {#each $orders.records as [subject, order] (subject)}<p>{order.value.id} {order.value.state};</p>{/each}`, { name: 'Orders' });
  const { outputFiles } = await build({
    stdin: { contents: `${js.code}\nexport { mount, unmount } from 'svelte';`, resolveDir: fileURLToPath(new URL('.', import.meta.url)) }, bundle: true, format: 'esm', write: false,
  });
  const { default: Orders, mount, unmount } = await import(`data:text/javascript,${encodeURIComponent(outputFiles[0].text)}`);
  const app = mount(Orders, { target: page, props: { k } });
  await follows(() => unmount(app));
});

test('TanStack DB', async (t) => {
  const { node, k, put } = await orders(t);
  const all = createCollection(tidewireCollectionOptions({ list: k.list('/orders/*'), getKey: (o) => o.id, getSubject: (o) => subject('orders', o.id) }));
  const query = createLiveQueryCollection((q) => q.from({ o: all }).where(({ o }) => gt(o.id, 0)).orderBy(({ o }) => o.id, 'desc'));
  const now = () => query.toArray.map((o) => `${o.id} ${o.state};`).join('');
  await query.preload();
  assert.equal(now(), '2 paid;1 open;');
  put(3, 'open');
  put(1, 'paid');
  put(2, null);
  node.put('/orders/text', 'not a row');
  await eventually('the changes', () => now() === '3 open;1 paid;');

  const seen = [];
  const watching = query.subscribeChanges(() => seen.push(now()));
  const writes = [all.insert({ id: 4, state: 'new' }), all.update(3, (o) => void (o.state = 'sent')), all.delete(1)];
  assert.equal(now(), '4 new;3 sent;', 'at once');
  seen.length = 0;
  await Promise.all(writes.map((w) => w.isPersisted.promise));
  assert.deepEqual(node.rows({ subject: '/orders/*' }).map((r) => r.data), [{ id: 3, state: 'sent' }, { id: 4, state: 'new' }, 'not a row']);
  assert.deepEqual([...new Set([...seen, now()])], ['4 new;3 sent;'], 'the old rows never come back');

  node.refuse = ({ op }) => op === 'pub' && { code: 'forbidden' };
  await assert.rejects(all.delete(4).isPersisted.promise, { code: 'forbidden' });
  assert.equal(now(), '4 new;3 sent;');
  watching.unsubscribe();
  await query.cleanup();
  await all.cleanup();
  await eventually('the subscription ends', () => !node.active);

  node.refuse = () => ({ code: 'forbidden' });
  await assert.rejects(createCollection(tidewireCollectionOptions({ list: k.list('/secret/*'), getKey: (o) => o.id })).preload(), { code: 'forbidden' });
});

test('TanStack DB shows an edit from before a reload until the list has it, and edits it further', async (t) => {
  const { node, client } = await table(t);
  const store = memoryStore();
  Object.assign(node.put('/t/1', { id: 1, state: 'open', note: '', old: 1 }), { headers: { region: 'eu' } });
  node.put('/t/2', { id: 2 });
  const open = async (k) => {
    const rows = createCollection(tidewireCollectionOptions({ list: k.list('/t/*'), getKey: (o) => o.id }));
    t.after(() => rows.cleanup());
    await rows.preload();
    return rows;
  };
  const first = client({ store });
  const before = await open(first);
  first.pause();
  for (const w of [before.update(1, (o) => void (o.state = 'paid')), before.update(1, (o) => void delete o.old), before.delete(2)]) w.isPersisted.promise.catch(() => {});
  await eventually('pending', () => first.pending.length === 3);
  await first.close();

  const k = client({ store });
  k.pause();
  const rows = await open(k);
  const seen = new Set();
  rows.subscribeChanges(() => seen.add(rows.toArray.map((o) => o.state).join()), { includeInitialState: true });
  node.holds = true;
  k.resume();
  await eventually('sent', () => !k.pending.length);
  const edit = rows.update(1, (o) => void (o.note = 'x'));
  node.holds = false;
  await edit.isPersisted.promise;
  const { data, headers, edit: isEdit } = node.pubs.at(-1);
  assert.deepEqual([[...seen], data, headers, isEdit], [['paid'], { id: 1, state: 'paid', note: 'x' }, { region: 'eu' }, true]);
});

test('an update in TanStack DB keeps what others have changed beside it in a nested object', async (t) => {
  const { node, client } = await table(t);
  node.put('/t/1', { id: 1, to: { name: 'A', city: 'Bonn', floor: 1, geo: { x: 0, y: 0 }, tags: ['a'], doors: [1] } });
  const list = client().list('/t/*');
  const rows = createCollection(tidewireCollectionOptions({ list, getKey: (o) => o.id, getSubject: (o) => `/t/${o.id}` }));
  t.after(() => rows.cleanup());
  await rows.preload();
  // While this write waits, the collection does not show the change that follows.
  node.refuse = ({ op }) => op === 'pub' && { code: 'unavailable' };
  const slow = rows.insert({ id: 2 });
  node.put('/t/1', { id: 1, to: { name: 'A', city: 'Kiel', floor: 1, geo: { x: 0, y: 7 }, tags: ['b'], doors: [1, 2], zip: 24 } });
  await eventually('in the list', () => list.get().records.get('/t/1').value.to.zip);
  const edit = rows.update(1, ({ to }) => {
    Object.assign(to, { name: 'B', doors: [3], since: new Date(0) });
    to.geo.x = 1;
    delete to.floor;
  });
  node.refuse = () => undefined;
  await Promise.all([slow, edit].map((w) => w.isPersisted.promise));
  const to = { name: 'B', city: 'Kiel', geo: { x: 1, y: 7 }, tags: ['b'], doors: [3], zip: 24, since: '1970-01-01T00:00:00.000Z' };
  assert.deepEqual(list.get().records.get('/t/1').value, { id: 1, to });
});

test('TanStack DB asks the backend, waits for the row, and rolls back at a refusal', async (t) => {
  const { node, k, put } = await orders(t, { replies: '/replies/anna' });
  let replies = 0;
  const all = createCollection(tidewireCollectionOptions({
    list: k.list('/orders/*'),
    getKey: (o) => o.id,
    async request({ type, key, changes }) {
      const { value } = await k.request(subject('commands', key), { type, changes });
      replies++;
      if (value.refused) throw new Error(value.refused);
      return value.state && ((order) => order.state === value.state);
    },
  }));
  t.after(() => all.cleanup());
  await all.preload();
  const answer = async (value) => {
    const before = replies;
    await eventually('sent', () => k.pending[0]?.state === 'sent');
    node.put(`/replies/anna/${k.pending[0].mid}`, value);
    await eventually('replied', () => replies > before);
  };
  const listed = (id, state) => eventually(state, () => k.list('/orders/*').get().records.get(`/orders/${id}`)?.value.state === state);

  const refused = assert.rejects(all.update(1, (o) => void (o.state = 'mine')).isPersisted.promise, /Ben has it/);
  assert.equal(all.get(1).state, 'mine');
  await answer({ refused: 'Ben has it' });
  await refused;
  assert.equal(all.get(1).state, 'open');
  assert.deepEqual(node.pubs.map((p) => [p.subject, p.data]), [['/commands/1', { type: 'update', changes: { state: 'mine' } }]]);

  const update = all.update(1, (o) => void (o.state = 'mine'));
  await answer({ state: 'mine' });
  put(1, 'older');
  await listed(1, 'older');
  assert.equal(all.get(1).state, 'mine', 'the reply has overtaken the row');
  put(1, 'mine');
  await update.isPersisted.promise;

  const removal = all.delete(2);
  await answer({});
  put(3, 'other');
  await listed(3, 'other');
  assert.ok(!all.has(2));
  put(2, null);
  await removal.isPersisted.promise;

  const idle = all.insert({ id: 4, state: 'new' });
  await answer({});
  await idle.isPersisted.promise;
  assert.ok(!all.has(4), 'the backend has written no row');
});

test("the example's hook subscribes before an effect publishes, also that of a child", async (t) => {
  const { k, accept } = await stand(t);
  k.subscribe('/other');
  const node = await accept();
  await node.subbed();
  const Join = () => useEffect(() => void k.publish('/room/1', 'joined').catch(() => {}), []);
  const Room = () => [useSubscription(k, '/room/1').messages.map((m) => m.value).join(), h(Join, { key: 1 })];
  const page = document.createElement('div');
  const root = createRoot(page);
  t.after(() => root.unmount());
  root.render(h(StrictMode, null, h(Room)));
  await node.subbed();
  await node.hear('pub');
  node.msg('/room/1', 1, 'joined');
  await eventually('its own record', () => page.textContent === 'joined');
});

test("the example's hooks keep one connection when their filter changes", async (t) => {
  const { node, client } = await table(t);
  const k = client({ maxConnections: 1 });
  const Results = ({ n }) => `${n} ${useSubscription(k, '/orders/*', { state: true, filter: `n=${n}` }).state};`;
  const page = document.createElement('div');
  const root = createRoot(page, { onUncaughtError: (error) => (page.textContent = error.message) });
  t.after(() => root.unmount());
  for (let n = 0; n < 4; n++) {
    root.render(h(StrictMode, null, h(Results, { n }), h(Results, { n, key: n })));
    await eventually(`filter ${n}`, () => page.textContent === `${n} live;${n} live;` || page.textContent.includes('maxConnections'));
    assert.doesNotMatch(page.textContent, /maxConnections/);
  }
  assert.deepEqual(node.subs.map((sub) => sub.filter), ['n=0', 'n=1', 'n=2', 'n=3']);
});
