// A publish that fails is in `refused`, stays in the store, or is an event `error`.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { eventually } from './support/stand.js';
import { errorsOf, memoryStore, table } from './support/table.js';

const contentOf = (errors) => errors.map(({ code, subject, value }) => [code, subject, value]);

async function offline(t, options) {
  const { node, client } = await table(t);
  node.isDown = true;
  const k = client(options);
  return { k, errors: errorsOf(k) };
}

test('each publish that the outbox does not take is reported with its content', async (t) => {
  const { k, errors } = await offline(t, { maxPublishes: 1, maxPublishBytes: 200 });
  const large = 'x'.repeat(200);
  await assert.rejects(k.publish('/t/large', large), { code: 'too_large' });
  await assert.rejects(k.publish('/t/invalid', 0, { expiresMs: -1 }), TypeError);
  k.publish('/t/waits', 1).catch(() => {});
  await assert.rejects(k.publish('/t/full', 2), { code: 'queue_full' });
  await k.close();
  await assert.rejects(k.publish('/t/late', 3), { code: 'closed' });
  assert.deepEqual(contentOf(errors), [
    ['too_large', '/t/large', large], ['bad_request', '/t/invalid', 0], ['queue_full', '/t/full', 2], ['closed', '/t/waits', 1], ['closed', '/t/late', 3],
  ]);
  assert.ok(errors.every((error) => error.mid));
});

test('a publish that is withdrawn, aborted, refused or left in the store is no error', async (t) => {
  const { k, errors } = await offline(t, { store: memoryStore() });
  const controller = new AbortController();
  const options = [{ mid: 'withdrawn' }, { signal: controller.signal }, { signal: AbortSignal.abort() }, { expiresMs: 1 }, {}];
  const results = Promise.all(options.map((o, i) => k.publish(`/t/${i}`, i, o).catch((error) => error.code)));
  controller.abort();
  await k.withdraw('withdrawn');
  await eventually('the refusal', () => k.refused.length);
  await k.close();
  assert.deepEqual([await results, errors], [['aborted', 'aborted', 'aborted', 'expired', 'uncertain'], []]);
});

test('a listener that publishes each error to a full outbox is called once', async (t) => {
  const { k, errors } = await offline(t, { maxPublishes: 1 });
  k.on('error', ({ code }) => errors.length < 100 && k.publish('/t/log', code).catch(() => {}));
  for (const value of [1, 2]) k.publish('/t/a', value).catch(() => {});
  await sleep(20);
  assert.deepEqual(contentOf(errors), [['queue_full', '/t/a', 2]]);
});
