import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { createElement } from 'react';
import { renderToString } from 'react-dom/server';
import { useList } from 'tidewire/react';
import { eventually } from './support/queue.js';
import { table } from './support/table.js';

test('a call that would be misread gets one warning, and a right one none', async (t) => {
  const { client } = await table(t);
  const k = client({ storekey: 'anna' });
  const warnings = [];
  k.on('warning', (text) => warnings.push(text));
  const List = () => useList(k, '/h/*', { orderBy: 'key' }).rows.length;
  for (const [call, expected] of [
    [() => {}, /^new Tidewire ignores the option "storekey".* storeKey/],
    [() => k.subscribe('/a/*', { histroy: 5 }), /^\/a\/\*: subscribe ignores the option "histroy".* history/],
    [() => k.subscribe('/b/*', () => {}), /ignores a function/],
    [() => k.subscribe('/c/*', { history: NaN }), /"history".* number, not NaN/],
    [() => k.subscribe('/d/*', { state: true, since: '1h' }), /"since" beside "state"/],
    [() => k.subscribe('/e/*').on('data', () => {}), /no event "data".* message/],
    [() => k.subscribe(`/f/${undefined}/*`), /the part "undefined"/],
    [() => k.on('open', () => {}), /no event "open".* live/],
    [() => k.list('/g/*', { since: '1h' }), /list ignores the option "since"/],
    [() => k.list('/g/*', 'state=open'), /list ignores a string.* filter/],
    [() => renderToString(createElement(List)), /"orderBy"/],
    [() => k.publish('/t', 1, { key: '7' }), /publish ignores the option "key"/],
    [() => k.publish('/t/1', 1, { after: 'm' }), /publish ignores the option "after"/],
    [() => k.publish('/t/1', 1, { repeat: 'false' }), /boolean, not string/],
    [() => k.publish('/t/1', 1, { as: 'JSON' }), /must be json/],
    [() => k.publish('/t/1', null, { headers: { a: 'b' }, mid: undefined }), /^$/],
    [() => k.subscribe('/i/*', { filter: false, history: 1 }), /^$/],
  ]) {
    await call();
    await call();
    await nextTurn();
    assert.ok(warnings.length <= 1, warnings.join('\n'));
    assert.match(warnings.pop() ?? '', expected);
  }
});

test('without a listener, a limited number of warnings go to the console', async (t) => {
  const { mock } = t.mock.method(console, 'warn', () => {});
  const k = (await table(t)).client();
  for (let i = 0; i < 300; i++) k.list('/t/*', { [i + 'x'.repeat(5000)]: 1 });
  await nextTurn();
  assert.equal(mock.callCount(), 101);
  assert.ok(mock.calls[0].arguments[0].length < 1100);
  assert.equal(mock.calls[100].arguments[0], 'tidewire: Further warnings are not shown.');
});

test('no mistake deletes a key', async (t) => {
  const { node, client } = await table(t);
  const k = client({ replies: '/replies/anna' });
  k.on('warning', () => {});
  for (const call of [
    () => k.publish('/t/1'),
    () => k.publish('/t/1', undefined, { edits: { json: '{}', headers: {} } }),
    () => k.publish('/t/1', null, { as: 'JSON' }),
    () => k.publish('/t/1', null, { value: 1 }),
    () => k.list('/t/*').publish('/t/1'),
    () => k.request('/t/1'),
  ]) await assert.rejects(call, TypeError);
  assert.deepEqual(node.pubs, []);
});

test('since is a Date, unix milliseconds or a text', async (t) => {
  const { node, client } = await table(t);
  const k = client();
  k.on('warning', () => {});
  for (const since of [3_600_000, 1_700_000_000, -1, NaN, new Date('never'), { hours: 1 }, true]) assert.throws(() => k.subscribe('/t/*', { since }), /pass a Date/);
  [new Date(5), 1.7e12 + 0.5, 0, '1h'].forEach((since, i) => k.subscribe(`/t/${i}`, { since }));
  await eventually('all subs', () => node.subs.length === 4);
  assert.deepEqual(node.subs.map((sub) => sub.since), [5, 1.7e12, 0, '1h']);
});
