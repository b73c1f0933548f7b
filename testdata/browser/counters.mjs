// The console computes rates from the nodes' counters. These start from zero when a node starts,
// are missing while it is down, and do not exist on nodes of older versions. This scenario fakes
// the nodes' answers.
export async function run(it) {
  const context = await it.browser();
  const page = await it.page(context);
  // A request waits until the scenario has the next answer. Each answer is given once.
  const answers = [];
  let wake = () => {};
  let topics = [];
  const summary = { health: { level: 'ok', headline: 'Data flows', problems: [] }, ingest: { topics: 0, partitions: 0, lag: 0, unknown_lag: 0 } };
  await page.route('**/status?*', async (route) => {
    while (answers.length === 0) await new Promise((resolve) => { wake = resolve; });
    const next = answers.shift();
    // If the page has given up, fulfill fails: keep the answer for its next request.
    await route.fulfill({ json: { ...summary, nodes: next, topics: { all: topics.length, shown: topics }, partitions: { all: 0, found: 0, largest_lag: 0, epochs: 0, shown: [] } } }).catch(() => answers.unshift(next));
  });
  const node = (name, uptime, delivered) => ({
    node: name, version: '', uptime_seconds: uptime, ready: true, connections: 3, subscriptions: 4, client: 'c', groups: [], partitions: [],
    cache: { bytes: 1, budget: 2, records: 3 }, counters: delivered === null ? undefined : { delivered, records: delivered },
  });
  let step = 0;
  const shows = async (what, list, want) => {
    step++;
    list.push(node('mark', 100 + step, null)); // shows which answer the page has
    for (const n of list) n.version = `answer ${step}`;
    answers.push(list);
    wake();
    await it.until(`${what}: to be shown`, page, (version) => document.getElementById('node-list').textContent.includes(version), `answer ${step}`);
    const got = await page.evaluate(() => [...document.querySelectorAll('#tiles strong')].slice(0, 2).map((e) => e.textContent));
    it.check(String(got) === String(want), `${what}: ${got}, want ${want}`);
  };
  answers.push([]);
  await page.goto(new URL('/console/', it.args.admin).href);
  await it.until('the first answer', page, () => document.getElementById('health').textContent.startsWith('0 of 0'));
  await shows('nodes without counters', [node('a', 10, null), node('b', 10, null)], ['–', '–']);
  it.check(/these nodes do not report it/.test(await page.locator('#tiles').textContent()), 'the page does not say why there are no rates');
  await shows('a node that builds a state', [{ ...node('a', 11, null), state: [{ topic: 'orders', waiting: 3, percent: 40 }] }], ['–', '–']);
  it.check((await page.locator('#node-list').textContent()).includes('indexing orders: 40%'), 'the page does not show how far the state is');

  await shows('a crowd', [{ ...node('a', 11, null), waiting: { handshake: 400, token: 0, webhook: 12 } }, { ...node('b', 11, null), waiting: { handshake: 0 } }], ['–', '–']);
  const waiting = await page.locator('#node-list dt:text-is("waiting") + dd').allTextContents();
  it.check(waiting.join('; ') === 'handshake 400, webhook 12; nobody; –', `the page says that these wait: ${waiting}`);

  await shows('clients only on edges', [{ ...node('a', 11, null), connections: 0, edges: 2 }], ['–', '–']);
  it.check((await page.locator('#apps-scope').textContent()).endsWith('; 2 edges unknown'), 'the page does not say that it lacks the clients of edges');

  const index = (keys, bytes, room) => ({ topic: 'orders', keys, bytes, room });
  const orders = () => page.locator('#topic-rows td').allTextContents();
  topics = [{ topic: 'orders', partitions: 3, rate: 0, lag: 0 }];
  await shows('indexes', [{ ...node('a', 11, null), state: [index(5, 3000, 9000)] }, { ...node('b', 11, null), state: [index(5, 4000, 7000)] }], ['–', '–']);
  it.check(/^[34][.\d]*\s\S+,[67][.\d]*\s\S+$/.test(String((await orders()).slice(-2))), `the page does not show the index with the least room: ${await orders()}`);
  await shows('an index that does not fit', [{ ...node('a', 11, null), state: [{ ...index(0, 0, 9000), message: 'too large', needs: 12_000 }] }], ['–', '–']);
  it.check((await orders()).at(-2).startsWith('needs 1'), `the page does not say what the index needs: ${await orders()}`);
  topics = [];

  const unlisted = page.locator('#unlisted');
  it.check(await unlisted.isHidden(), "the table of unmapped records is shown without any");
  const nulls = (records, offset) => ({ topic: 'mine', reason: 'null_or_empty', records, partition: 0, offset, warns: false });
  await shows("unmapped records", [
    { ...node('a', 12, null), unlisted: [nulls(47, 90)], state: [{ topic: 'mine', unlisted: 2 }] },
    { ...node('b', 12, null), unlisted: [nulls(5, 80), { topic: '<b>x</b>', reason: 'slash', records: 1, partition: 2, offset: 0, warns: true }] },
  ], ['–', '–']);
  const rows = await unlisted.locator('tbody tr').evaluateAll((all) => all.map((row) => [...[...row.cells].map((cell) => cell.textContent), row.classList.contains('bad')]).join('; '));
  it.check(rows === '<b>x</b>,slash,1,2,0,true; mine,null or empty,47,0,90,false', `the unmapped records are ${rows}`);
  it.check(await unlisted.getByText('mine lacks 2 rows now').isVisible(), 'the page does not say how many rows are missing now');

  await shows('one that counts, for the first time', [node('a', 20, 1e9), node('b', 20, null)], ['–', '–']);
  await shows('the same counters again', [node('a', 30, 1e9), node('b', 30, null)], ['0/s', '0/s']);
  await shows('a new start, from zero', [node('a', 1, 5), node('b', 40, null)], ['–', '–']);
  await shows('nothing since', [node('a', 2, 5), node('b', 50, null)], ['0/s', '0/s']);
  await shows('counters that fall', [node('a', 3, 1), node('b', 60, null)], ['–', '–']);
  await shows('a new start that has done more already', [node('a', 1, 1e12), node('b', 70, null)], ['–', '–']);
  it.check(!/NaN|undefined|Infinity|-\d/.test(await page.locator('#rates').innerText()), `the rates say ${await page.locator('#rates').innerText()}`);
}
