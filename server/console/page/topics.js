// The overview's tables: the figures of each topic, and the unmapped records.
import { $, element, put, Keyed, cells, count, counted, rate, bytes } from './dom.js';
import { findTopic } from './catalogue.js';
import { KAFKA_UNKNOWN, topicCount } from './counts.js';

// This table shows the unmapped records. All nodes count the same ones, but some have begun later, so the highest count is shown.
const unlistedRows = new Keyed($('unlisted-rows'), () => cells(['topic or mapping', 'reason', 'records', 'last partition', 'last offset'], [2, 3, 4]));

export function showUnlisted(nodes) {
  const rising = nodes.flatMap((n) => n.unlisted ?? []).sort((a, b) => a.records - b.records);
  const highest = new Map(rising.map((u) => [`${u.topic} ${u.reason}`, u]));
  unlistedRows.sync([...highest.keys()].sort(), (key) => key, (row, key) => {
    const u = highest.get(key);
    row.fill([u.topic, u.reason.replaceAll('_', ' '), count(u.records), u.partition, u.offset]);
    row.root.classList.toggle('bad', u.warns);
  });
  const now = new Map(nodes.flatMap((n) => n.state ?? []).filter((s) => s.unlisted).map((s) => [s.topic, s.unlisted]));
  put($('unlisted-now'), [...now].map(([topic, rows]) => `${topic} lacks ${counted(rows, 'row')} now`).join(', '));
  $('unlisted').hidden = highest.size + now.size === 0;
}

// The node sends the topics with problems first, and then the busiest.
const topicRows = new Keyed($('topic-rows'), ({ topic }) => {
  const row = cells(['topic', 'partitions', 'records/s', 'lag', 'keys', 'index', 'memory left'], [1, 2, 3, 4, 5, 6]);
  const link = row.root.firstChild.appendChild(element('a'));
  link.href = '#/topics';
  link.append(row.tds[0]);
  link.addEventListener('click', () => findTopic(topic));
  return { ...row, mapping: row.root.firstChild.appendChild(element('small', undefined, 'mapping dim')) };
});

// tightestIndexes returns each topic's index on the node where it does not fit, or else has the least room.
function tightestIndexes(nodes) {
  const room = (s) => (s.message ? -1 : s.room);
  const all = nodes.flatMap((n) => n.state ?? []).sort((a, b) => room(b) - room(a));
  return new Map(all.map((s) => [s.topic, s]));
}

function indexCells(s) {
  if (!s) return ['–', '–'];
  return [s.needs ? `needs ${bytes(s.needs)}` : bytes(s.bytes), bytes(s.room)];
}

/**
 * @param {{lag: number, unknown_lag?: number}} topic
 * @returns {string}
 */
function lagOf({ lag, unknown_lag: unknown }) {
  if (!unknown) return count(lag);
  return lag > 0 ? `≥ ${count(lag)}` : '?';
}

export function showTopics({ all, mappings, shown }, ingest, nodes) {
  const keys = new Map(nodes.flatMap((n) => n.state ?? []).filter((s) => !s.waiting && !s.message).map((s) => [s.topic, s.keys]));
  const indexes = tightestIndexes(nodes);
  const counts = topicCount({ all, read: ingest.topics, mappings, shown: shown.length });
  put($('topics-count'), ingest.kafka_unknown ? KAFKA_UNKNOWN : counts);
  topicRows.sync(shown, (t) => t.topic, (row, t) => {
    const keyCount = keys.has(t.topic) ? count(keys.get(t.topic)) : '–';
    row.fill([t.topic, count(t.partitions), rate(t.rate), lagOf(t), keyCount, ...indexCells(indexes.get(t.topic))]);
    row.root.classList.toggle('lagging', Boolean(t.lagging));
    row.root.classList.toggle('stateless', !indexes.has(t.topic));
    put(row.mapping, t.mapping ? 'mapping' : '');
  });
}
