// Kafka gets exactly the value that an application passes. If that is impossible, the error says
// what to pass instead.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { runInNewContext } from 'node:vm';
import { stand } from './support/stand.js';

class Order {
  id = 42;
  method() {}
}
class Money {
  #cents = 5;
  toJSON() {
    return { cents: this.#cents };
  }
}
class Hidden {
  #cents = 5;
  get cents() {
    return this.#cents;
  }
}
const bytes = Uint8Array.of(104, 105);

test('a value arrives unchanged', async (t) => {
  const { k, accept } = await stand(t);
  const n = await accept();
  for (const [value, want, as] of [
    ['hi', { text: 'hi' }], ['', { text: '' }], [null, {}], [null, { data: null }, 'json'], ['hi', { data: 'hi' }, 'json'],
    [bytes, { b64: 'aGk=' }], [bytes.buffer, { b64: 'aGk=' }], [Buffer.from('hi'), { b64: 'aGk=' }], [new DataView(bytes.buffer, 1), { b64: 'aQ==' }],
    [new Uint16Array([0x6968]), { b64: 'aGk=' }],
    [runInNewContext('Uint8Array.of(104, 105).buffer'), { b64: 'aGk=' }], [runInNewContext('Uint8Array.of(104, 105)'), { b64: 'aGk=' }], // from an iframe, where the classes are different objects
    [42, { data: 42 }], [true, { data: true }], [{}, { data: {} }], [[], { data: [] }], [Object.create(null), { data: {} }], [new Number(5), { data: 5 }],
    [runInNewContext('({ a: [{}] })'), { data: { a: [{}] } }],
    [new Date(0), { data: '1970-01-01T00:00:00.000Z' }], [new URL('http://h/'), { data: 'http://h/' }], [new Money(), { data: { cents: 5 } }], [new Order(), { data: { id: 42 } }],
    [{ a: undefined, f: () => 1, b: [new Date(0), { c: new Money() }] }, { data: { b: ['1970-01-01T00:00:00.000Z', { c: { cents: 5 } }] } }],
    [{ mid: 'x', op: 'x', text: 'x' }, { data: { mid: 'x', op: 'x', text: 'x' } }],
  ]) {
    void k.publish(`/t/${Math.random()}`, value, { as }).catch(() => {});
    const { op, id, mid, subject, sent, ...rest } = await n.hear('pub');
    assert.ok(op && id && mid && subject && sent);
    assert.deepEqual(rest, want);
  }
});

test('a BigInt keeps its digits', async (t) => {
  const { k, accept } = await stand(t);
  const n = await accept();
  const frames = [];
  n.conn.ws.on('message', (frame) => frames.push(String(frame)));
  void k.publish('/t', { id: 9007199254740993n, all: [-1n], text: '5' }).catch(() => {});
  await n.hear('pub');
  assert.match(frames[0], /"data":\{"id":9007199254740993,"all":\[-1\],"text":"5"\}/);
});

test('a value that would arrive as {} or null is refused, and the error says what to pass', async (t) => {
  const { k } = await stand(t);
  for (const [value, says] of [
    [undefined, /Undefined/], [() => 1, /Function/], [Symbol('a'), /Symbol/], [NaN, /NaN/], [-Infinity, /-Infinity/], [new Date(NaN), /no valid date/],
    [Promise.resolve(1), /await it/], [new Blob(['x']), /arrayBuffer/], [new File(['x'], 'x'), /arrayBuffer/], [Object.assign(new File(['x'], 'x'), { path: 'x' }), /arrayBuffer/],
    [new Map([[1, 2]]), /fromEntries/], [new Set([1]), /\[\.\.\.set\]/], [new Error('x'), /message/], [Object.assign(new Error('x'), { code: 1 }), /message/],
    [new URLSearchParams('a=1'), /URLSearchParams/], [new FormData(), /FormData/], [new Headers(), /Headers/], [new Response('x'), /Response/], [/x/, /RegExp/],
    [new WeakMap(), /WeakMap/], [new Hidden(), /plain objects/], [new ReadableStream(), /ReadableStream/],
  ]) {
    await assert.rejects(k.publish('/t', value), (e) => e instanceof TypeError && says.test(e.message), String(says));
    if (typeof value === 'function' || value === undefined) continue; // JSON leaves these out of objects
    await assert.rejects(k.publish('/t', { a: [{ photo: value }] }), (e) => e instanceof TypeError && says.test(e.message) && e.message.includes('"photo"'), `nested ${says}`);
  }
  for (const value of [[undefined], [() => 1], { photo: bytes }, { photo: bytes.buffer }]) await assert.rejects(k.publish('/t', value), TypeError);
  await assert.rejects(k.publish('/t', bytes, { as: 'json' }), TypeError);
  const loop = {};
  loop.loop = loop;
  await assert.rejects(k.publish('/t', loop), TypeError);
});

test('headers arrive unchanged', async (t) => {
  const { k, accept } = await stand(t);
  const n = await accept();
  for (const headers of [{ a: '1', b: undefined }, { a: 1 }, new Headers({ a: '1' }), new Map([['a', '1']])]) {
    void k.publish(`/t/${Math.random()}`, 1, { headers }).catch(() => {});
    assert.deepEqual((await n.hear('pub')).headers, { a: '1' });
  }
  for (const headers of [{ a: null }, { a: {} }, { a: bytes }]) await assert.rejects(k.publish('/t', 1, { headers }), /the header "a"/);
});

test('a subject that is not a string is refused', async (t) => {
  const { k } = await stand(t);
  for (const subject of [undefined, null, 42, { topic: 'a' }]) {
    assert.throws(() => k.subscribe(subject), /the subject is/);
    await assert.rejects(k.publish(subject, 1), /the subject is/);
  }
});
