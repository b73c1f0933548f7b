// Two tabs with one store follow lists through changes, deletions, pages, disconnects, reloads and crashes. The seed
// chooses these, the timing of everything, and whether there are Web Locks.
import assert from 'node:assert/strict';
import { Device } from './support/sim/device.js';
import { testModel } from './support/sim/seeds.js';
import { SimulatedTableNode } from './support/sim/table-node.js';
import { watch } from './support/table.js';

const LISTS = [
  { subject: '/t/*' },
  { subject: '/t/*', order: '-changed', filter: 'n=1' },
  { subject: '/t/*', limit: 3 },
  { subject: '/t/*', limit: 4, order: '-key' },
  { subject: '/t/*', limit: 2, order: '-key', filter: 'n=0' },
  { subject: '/t/*', limit: 3, order: '-changed' },
  { subject: '/t/a/*', limit: 2, order: '-changed', filter: 'n=2' },
  { subject: '/t/a/1' },
];

const rowsOf = (snapshot) => [...snapshot.records.values()].map((m) => `${m.subject} ${m.position} ${m.value.n}`);
const rowOf = (record) => `${record.subject} ${record.pos} ${record.data?.n}`;

async function play(sim) {
  const { pick } = sim;
  const node = new SimulatedTableNode(sim);
  const device = new Device(node.network, { hasLocks: !pick(2) });
  const change = () => node.put(`/t/${'aé'[pick(2)]}/${pick(8)}`, pick(4) ? { n: pick(3) } : null);
  for (let i = 0; i < 30; i++) change();
  node.lag = () => (pick(8) ? 0 : pick(4));
  node.onPage = () => { // These changes overtake the page.
    for (let n = pick(5); n > 0; n--) change();
    return sim.sleep(pick(25));
  };

  // With few different lists, the tabs often read and write the same stored list.
  const queries = pick(2) ? LISTS : [sim.oneOf(LISTS), sim.oneOf(LISTS), sim.oneOf(LISTS)];
  const everSeen = [];
  const follow = (tab, query = sim.oneOf(queries)) => {
    const { subject, ...options } = query;
    sim.trace?.(tab.name, 'follows', JSON.stringify(query));
    const list = tab.k.list(subject, options);
    const w = watch(list);
    everSeen.push(w.seen);
    return { tab, query, list, w };
  };
  const open = () => {
    const tab = device.open();
    tab.k = new tab.Tidewire({ nodes: [node.url], store: tab.store, backoffBaseMs: 20, backoffCapMs: 2000 });
    tab.lists = [follow(tab), follow(tab), follow(tab)];
    return tab;
  };
  const tabs = [open(), open()];
  const stored = new Set(); // These publishes have been in the store, so they must arrive.
  let published = 0;
  device.storeFault = (tab, method, key, text) => {
    if (method === 'setItem' && key.includes('/out/')) stored.add(JSON.parse(JSON.parse(text).op).data);
  };

  // A list is right if it is the beginning of the true one, and all of it without hasMore.
  const isRight = ({ query, w }) => w.now.isLive && rowsOf(w.now).join() === node.rows(query).slice(0, w.now.hasMore ? w.now.records.size : Infinity).map(rowOf).join();
  const describe = ({ tab, query, w }) => {
    const [got, want] = [rowsOf(w.now), node.rows(query).map(rowOf)];
    const [lacks, extra] = [want.filter((row) => !got.includes(row)), got.filter((row) => !want.includes(row))];
    return JSON.stringify({ tab: tab.name, hasLocks: device.hasLocks, query, ...w.now, records: got.length, lacks, extra });
  };
  const check = async (when) => {
    node.isDown = node.losesAnswers = false;
    for (const l of tabs.flatMap((tab) => tab.lists)) await sim.until(() => `${when}: ${describe(l)}`, () => isRight(l));
  };

  const leave = (tab, j) => {
    sim.trace?.(tab.name, 'leaves', JSON.stringify(tab.lists[j].query));
    tab.lists[j].w.stop();
  };
  // Both tabs open a list that neither has had. Each leaves it at some point of its start, and comes back.
  const openInBoth = (j, query) => Promise.all(tabs.map(async (tab) => {
    for (let visits = 3; visits > 0; visits--) {
      leave(tab, j);
      await sim.sleep(10 * sim.delay('store'));
      tab.lists[j] = follow(tab, query);
      await sim.sleep(8 * sim.delay('store') + 3 * sim.delay('frame') + pick(8) * sim.delay('node'));
    }
  }));

  for (let step = 1; step <= 30; step++) {
    const i = pick(2);
    const tab = tabs[i];
    const j = pick(3);
    const what = pick(25);
    if (what < 8) for (let n = pick(4); n >= 0; n--) change();
    else if (what < 12) void tab.lists[j].list.more();
    else if (what === 12) tab.k.publish(`/out/${i}`, ++published).catch(() => {});
    else if (what < 15) {
      node.cut();
      node.knowsWithin = pick(4) > 0;
    } else if (what === 15) {
      node.isDown = !pick(2);
      node.losesAnswers = !pick(2);
      node.cut();
    } else if (what === 16) node.forgotten = node.ts - pick(20);
    else if (what < 23) {
      // The user goes to another screen, and may come back at once.
      const { query } = tab.lists[j];
      leave(tab, j);
      if (pick(3)) await sim.sleep(sim.delay('step'));
      tab.lists[j] = follow(tab, pick(2) ? query : undefined);
    } else if (what === 23) {
      if (pick(2)) await sim.settled('close', tab.k.close());
      tab.kill();
      tabs[i] = open();
    } else await openInBoth(j, { ...sim.oneOf(queries), conflateMs: step });
    await sim.sleep(pick(50) ? sim.delay('step') * 3 : pick(3000));
    if (step % 15 === 0) await check(`step ${step}`);
  }

  node.cut();
  await sim.until('the outbox is empty', () => !tabs.some((tab) => tab.k.pending.length) && ![...device.items.keys()].some((key) => key.includes('/out/')));
  const arrived = node.logs.flat().filter((r) => r.subject.startsWith('/out/')).map((r) => r.data);
  assert.equal(new Set(arrived).size, arrived.length);
  assert.deepEqual([...stored].filter((n) => !arrived.includes(n)), []);
  await check('before the last pages');
  await sim.settled('the last pages', Promise.all(tabs.flatMap((tab) => tab.lists).map(async ({ list, w }) => {
    while (w.now.hasMore) await list.more();
  })));
  await check('with all pages');
  for (const m of new Set(everSeen.flat().flatMap((snapshot) => [...snapshot.records.values()]))) {
    const record = node.logs[m.position[0]][m.position[2] - 1];
    assert.equal(`${m.subject} ${m.position} ${m.value.n}`, rowOf(record));
  }
  assert.deepEqual(node.errors, []);
}

// Seeds 33 and 79 found a live list without the rows that another tab had stored.
testModel('lists are the true table', import.meta.url, '1-80', play);
