// The view of nodes, Raft groups and partitions.
import { $, element, put, Keyed, cells, count, counted, rate, bytes, span } from './dom.js';
import { KAFKA_UNKNOWN, partitionCount } from './counts.js';

// bestGroups returns the newest report on each group: that with the highest term, preferably from its coordinator.
export function bestGroups(nodes) {
  const best = new Map();
  for (const n of nodes) {
    for (const g of n.groups ?? []) {
      const old = best.get(g.group);
      if (!old || g.term > old.term || (g.term === old.term && (g.leader === n.node || !old.leader))) best.set(g.group, g);
    }
  }
  return [...best.values()].sort((a, b) => a.group - b.group);
}

// Nodes.
const nodeRows = new Keyed($('node-list'), () => {
  const root = element('li', undefined, 'card');
  const head = root.appendChild(element('div', undefined, 'head'));
  const name = head.appendChild(element('bdi', '', 'name'));
  const state = head.appendChild(element('span', '', 'pill'));
  const why = root.appendChild(element('p', undefined, 'why'));
  const dl = root.appendChild(element('dl'));
  const fields = new Map();
  const cache = root.appendChild(element('div', undefined, 'cache'));
  const meter = cache.appendChild(element('meter'));
  meter.min = 0;
  meter.max = 1;
  const cacheText = cache.appendChild(element('span', '', 'dim'));
  return { root, name, state, why, dl, fields, cache, meter, cacheText };
});

function field(row, name, value) {
  let dd = row.fields.get(name);
  if (!dd) {
    const div = element('div');
    div.append(element('dt', name), (dd = element('dd')));
    dd.append(element('bdi'));
    row.dl.append(div);
    row.fields.set(name, dd);
  }
  put(dd.firstChild, value);
}

// statesAtWork describes the states that a node is still building, or cannot keep.
function statesAtWork(n) {
  return (n.state ?? []).flatMap((s) => {
    if (s.waiting) return [`indexing ${s.topic}: ${s.percent ?? 0}%`];
    if (s.no_copy) return [`${s.topic} is not on disk: ${s.no_copy}`];
    return s.message ? [`${s.topic} has no state: ${s.message}`] : [];
  });
}

// waitingFor says how many of a node's clients wait, and for what.
function waitingFor(n) {
  if (!n.waiting) return '–';
  const some = Object.entries(n.waiting).filter(([, clients]) => clients > 0);
  return some.map(([work, clients]) => `${work} ${count(clients)}`).join(', ') || 'nobody';
}

export function showNodes(nodes, unreachable, rates, groups) {
  const all = [...nodes, ...Object.entries(unreachable).map(([node, why]) => ({ node, unreachable: String(why) }))];
  all.sort((a, b) => (a.node < b.node ? -1 : 1));
  nodeRows.sync(all, (n) => n.node, (row, n) => {
    put(row.name, n.node);
    put(row.state, n.unreachable !== undefined ? 'unreachable' : n.ready ? 'ready' : 'not ready');
    row.state.classList.toggle('off', !n.ready);
    put(row.why, n.unreachable ?? [...(n.not_ready ?? []), ...statesAtWork(n)].join('; '));
    row.why.hidden = row.why.textContent === '';
    row.dl.hidden = row.cache.hidden = n.unreachable !== undefined;
    if (n.unreachable !== undefined) return;
    const r = rates.nodes.get(n.node);
    field(row, 'address', n.client);
    field(row, 'connections', count(n.connections) + (n.blocked ? `, ${count(n.blocked)} blocked` : ''));
    field(row, 'subscriptions', count(n.subscriptions));
    field(row, 'waiting', waitingFor(n));
    field(row, 'delivered', r ? `${rate(r.delivered)}/s` : '–');
    field(row, 'publishes', r ? `${rate(r.publishes)}/s` : '–');
    field(row, 'coordinates', counted(groups.filter((g) => g.leader === n.node).length, 'group'));
    field(row, 'slow clients closed', n.counters ? count(n.counters.slow_closes) : '–');
    field(row, 'uptime', span(n.uptime_seconds));
    field(row, 'version', n.version);
    const used = n.cache.budget > 0 ? n.cache.bytes / n.cache.budget : 0;
    row.meter.value = used;
    row.meter.setAttribute('aria-label', `cache of ${n.node}`);
    row.meter.title = `${Math.round(100 * used)}%`;
    put(row.cacheText, `cache ${bytes(n.cache.bytes)} of ${bytes(n.cache.budget)}, ${counted(n.cache.records, 'record')}`);
  });
}

// Groups, and how evenly they are spread.
const groupRows = new Keyed($('groups'), () => cells(['group', 'coordinator', 'term', 'applied', 'behind'], [2, 3]));
const shareRows = new Keyed($('shares'), () => {
  const root = element('li');
  const name = root.appendChild(element('bdi', '', 'name'));
  const list = root.appendChild(element('span', '', 'dim'));
  return { root, name, list };
});

export function showGroups(nodes, groups) {
  groupRows.sync(groups, (g) => g.group, (row, g) => {
    const behind = [];
    for (const n of nodes) {
      const own = (n.groups ?? []).find((o) => o.group === g.group);
      if (own && own.applied < g.applied) behind.push(`${n.node} by ${count(g.applied - own.applied)}`);
    }
    row.fill([g.group, g.leader || 'none', g.term, count(g.applied), behind.join(', ') || '–']);
    row.root.classList.toggle('bad', !g.leader);
  });
  shareRows.sync(nodes, (n) => n.node, (row, n) => {
    const own = groups.filter((g) => g.leader === n.node).map((g) => g.group);
    put(row.name, n.node);
    put(row.list, own.length ? own.join(' ') : 'none');
  });
}

// Partitions: those that the node chose by the filter and the order.
const partRows = new Keyed($('parts'), () => cells(['partition', 'coordinator', 'records/s', 'lag', 'epoch', 'seqno', 'next offset'], [2, 3, 4, 5, 6]));

export function showPartitions(partitions, ingest) {
  put($('parts-count'), ingest.kafka_unknown ? KAFKA_UNKNOWN : partitionCount(partitions, ingest.partitions));
  partRows.sync(partitions.shown, (p) => `${p.topic}/${p.partition}`, (row, p) => {
    row.fill([`${p.topic}/${p.partition}`, p.coordinator || 'none', rate(p.rate), p.lag >= 0 ? count(p.lag) : '?', p.epoch, count(p.seqno), count(p.next_offset)]);
    row.root.classList.toggle('bad', !p.coordinator);
  });
}
