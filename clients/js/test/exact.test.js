import assert from 'node:assert/strict';
import { test } from 'node:test';
import { eventually, stand } from './support/stand.js';

test('the exact text of a JSON value', async (t) => {
  const { k, accept } = await stand(t);
  const got = [];
  k.subscribe('/a').on('message', (m) => got.push(m));
  const n = await accept();
  await n.subbed();
  const texts = [
    '{"id":9007199254740993}', '9007199254740993', ' [1.0, 1e2,\t{"data": {"data":[]}} ] ', '"a \\" , } ] \\\\"', '"\\\\"', '{"a":"}","b":[",",{"c":"\\"data\\":"}]}', '""', 'null',
    `"${'x'.repeat(1 << 20)}"`,
  ];
  let seqno = 0;
  for (const text of texts) {
    for (const frame of [
      `{"op":"msg","subject":"/a","pos":[0,1,${++seqno}],"ts":1,"data":${text},"headers":{"data":"no","x":{"b64":""}}}`,
      `{"headers":{"a":"b","data":"no"},"data":${text},"op":"msg","subject":"/a","pos":[0,1,${++seqno}],"ts":1}`,
      `{"op":"msg","subject":"/a","pos":[0,1,${++seqno}],"ts":1,"data" : ${text}}`,
    ]) n.conn.send(frame);
  }
  await eventually('all', () => got.length === seqno);
  for (const [i, m] of got.entries()) {
    const text = texts[Math.floor(i / 3)];
    assert.equal(i % 3 === 2 ? m.json.slice(1) : m.json, text);
    assert.deepEqual(m.value, JSON.parse(text));
  }
  n.conn.send(`{"op":"msg","subject":"/a","pos":[0,1,${++seqno}],"ts":1,"text":"x"}`);
  await eventually('the text', () => got.length === seqno);
  assert.equal(got.at(-1).json, undefined);
  // The additional text is not visible to code that compares or clones messages.
  const plain = { subject: '/a', position: [0, 1, 1], timestamp: 1, headers: { data: 'no', x: new Uint8Array() }, kind: 'json', value: { id: Number('9007199254740993') } };
  assert.deepStrictEqual(got[0], plain);
  assert.deepStrictEqual(structuredClone(got[0]), plain);
});

test('a string that is JSON is published as it is', async (t) => {
  const { k, accept } = await stand(t);
  void k.publish('/a', '{"id": 9007199254740993}').catch(() => {});
  assert.equal((await (await accept()).hear('pub')).text, '{"id": 9007199254740993}');
});

test("a message has its value's bytes, whichever field has carried them", async (t) => {
  const { k, accept } = await stand(t);
  const got = [];
  k.subscribe('/a').on('message', (m) => got.push(m));
  const n = await accept();
  await n.subbed();
  const cases = [
    ['"data":{"a": 1.0} ', '{"a": 1.0} '], ['"data":"é"', '"é"'], ['"data":null', 'null'], ['"text":"\\b\\u0001é😀"', '\b\u0001é😀'], ['"text":""', ''],
    ['"b64":"AP8="', [0, 255]], ['"null":true', undefined],
  ];
  cases.forEach(([field], i) => n.conn.send(`{"op":"msg","subject":"/a","pos":[0,1,${i + 1}],"ts":1,${field}}`));
  await eventually('all', () => got.length === cases.length);
  assert.deepEqual(got.map((m) => m.bytes), cases.map(([, want]) => (want === undefined ? want : new Uint8Array(Buffer.from(want)))));
  assert.ok(got.every((m) => !('bytes' in { ...m })));
});
