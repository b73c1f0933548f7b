// Draws a record's way from Kafka through the nodes to the apps, with the rate and the age of records in between.
//
// The drawing has only one age: that at the apps, or else that at the nodes. The two means cannot be compared.
// The first covers only topics and nodes with subscribers, and the second all topics on all nodes.
import { $, element, data, put, attribute, Keyed, count, counted, rate, span } from './dom.js';

/** @typedef {import('./problems.js').Level} Level */
/** @typedef {import('./rates.js').Rates} Rates */
/** @typedef {{node: string, role?: string, edges?: number, ready: boolean, connections: number, kafka?: {brokers?: string[], failure?: string, idle_seconds: number}}} NodeStatus */
/**
 * @typedef {object} Status The answer to /status?view=console.
 * @property {NodeStatus[]} nodes
 * @property {Record<string, string>} unreachable
 * @property {import('./problems.js').Report} health
 * @property {{topics: number, partitions: number, lag: number, unknown_lag: number, behind_seconds: number,
 *   kafka_unknown?: boolean}} ingest
 */

const IDLE_SECONDS = 3; // After this time without records, a link shows when the last one passed.
const WORDS = { ok: 'healthy', degraded: 'degraded', down: 'down', unknown: 'unknown' };

const nodeRows = new Keyed($('flow-node-list'), () => {
  const root = element('li');
  return { root, name: root.appendChild(data('', 'name')), text: root.appendChild(element('span')) };
});

/** @type {(status: Status, stage: string) => Level} */
const levelOf = (status, stage) => status.health.problems.find((p) => p.stage === stage && p.level !== 'notice')?.level ?? 'ok';

/** @type {(id: string, level: Level, word?: string) => void} */
function showStage(id, level, word = WORDS[level]) {
  attribute($(`flow-${id}`), 'data-level', level);
  put($(`${id}-state`), word);
}

/** @type {(id: string, level: Level, perSecond: number | null, age: string, more: string) => void} */
function showLink(id, level, perSecond, age, more) {
  attribute($(`flow-${id}`), 'data-level', level);
  put($(`${id}-rate`), perSecond === null ? 'rate unknown' : `${rate(perSecond)} records/s`);
  put($(`${id}-age`), age);
  put($(`${id}-more`), more);
}

/** @type {(ms: number | null, when?: string) => string} */
function ageText(ms, when) {
  if (ms === null) return 'age unknown';
  return `${ms < 2000 ? `${ms < 1 ? '< 1' : count(ms)} ms` : span(ms / 1000)} old ${when}`;
}

/** @param {Status} status */
function showKafka(status) {
  const reports = status.nodes.flatMap((n) => n.kafka ?? []);
  const brokers = reports.find((k) => k.brokers)?.brokers.toSorted() ?? [];
  const level = levelOf(status, 'kafka');
  showStage('kafka', level === 'ok' && !reports.some((k) => k.brokers && !k.failure) ? 'unknown' : level);
  const isCounted = brokers.length > 0 && !status.ingest.kafka_unknown;
  put($('kafka-figure'), isCounted ? counted(status.ingest.topics, 'topic') : '?');
  put($('kafka-more'), isCounted ? counted(status.ingest.partitions, 'partition') : '');
  put($('kafka-brokers'), brokers.length > 1 ? `${brokers[0]} and ${brokers.length - 1} more` : brokers.join());
}

/** @type {(status: Status, rates: Rates, hasAgeAtApps: boolean) => void} */
function showIngest(status, rates, hasAgeAtApps) {
  const { lag, partitions, unknown_lag: unknown, behind_seconds: behind } = status.ingest;
  const isDown = status.health.level === 'down' && levelOf(status, 'apps') !== 'down'; // Refused apps do not stop the nodes' reading.
  const idle = Math.min(...status.nodes.map((n) => n.kafka?.idle_seconds).filter((seconds) => seconds >= 0));
  let age = hasAgeAtApps ? '' : ageText(rates.age('record'), 'on arrival');
  if (Number.isFinite(idle) && (isDown || idle >= IDLE_SECONDS)) age = `last record ${span(idle)} ago`;
  let lagText = `lag ${count(lag)}${behind >= 2 ? `, ${span(behind)} behind` : ''}`;
  if (unknown || !partitions) lagText = lag ? `lag at least ${count(lag)}` : 'lag unknown';
  let level = unknown ? 'degraded' : levelOf(status, 'ingest');
  if (status.health.level === 'unknown') level = 'unknown';
  showLink('ingest', isDown ? 'down' : level, rates.now('records'), age, lagText);
}

/** @param {Status} status */
function showNodes(status) {
  showStage('nodes', levelOf(status, 'nodes') === 'ok' && status.nodes.some((n) => !n.ready) ? 'degraded' : levelOf(status, 'nodes'));
  const all = [
    ...status.nodes.map((n) => ({ name: n.node, level: n.ready ? 'ok' : 'degraded', text: n.ready ? counted(n.connections, 'connection') : 'not ready' })),
    ...Object.keys(status.unreachable).map((name) => ({ name, level: 'down', text: 'unreachable' })),
  ];
  nodeRows.sync(all.sort((a, b) => (a.name < b.name ? -1 : 1)), (n) => n.name, (row, n) => {
    attribute(row.root, 'data-level', n.level);
    put(row.name, n.name);
    put(row.text, n.text);
  });
}

/**
 * uncountedNodes names the nodes whose clients the status lacks. It has no edge but the console's own.
 * @type {(status: Status) => string}
 */
function uncountedNodes({ nodes, unreachable }) {
  if (Object.keys(unreachable).length) return 'others';
  const edges = nodes.reduce((sum, n) => sum + (n.role === 'edge' ? -1 : n.edges ?? 0), 0);
  return edges > 0 ? counted(edges, 'edge') : '';
}

/**
 * ageAtApps returns the mean age of the records that the nodes are sending, or null if there is no sample.
 * @type {(status: Status, rates: Rates) => number | null}
 */
function ageAtApps(status, rates) {
  const idle = rates.secondsSinceDelivery;
  return status.health.level === 'down' || idle === null || idle >= IDLE_SECONDS ? null : rates.age('delivered');
}

/** @type {(rates: Rates, age: number | null) => string} */
function deliveryText(rates, age) {
  const idle = rates.secondsSinceDelivery;
  if (idle === null) return rates.now('delivered') === 0 ? 'waiting for records' : ageText(null);
  return age === null ? `last record ${span(idle)} ago` : ageText(age, 'when sent');
}

/** @type {(status: Status, rates: Rates, age: number | null) => void} */
function showApps(status, rates, age) {
  const connections = rates.now('connections'), subscriptions = rates.now('subscriptions');
  const uncounted = uncountedNodes(status);
  const isUnknown = connections === null || (connections === 0 && uncounted !== '');
  const delivered = isUnknown ? null : rates.now('delivered');
  const isDown = status.health.level === 'down', level = levelOf(status, 'apps');
  showLink('delivery', isDown || !subscriptions ? 'unknown' : 'ok', delivered, isUnknown && age === null ? ageText(null) : deliveryText(rates, age), '');
  if (level !== 'ok') showStage('apps', level);
  else if (!connections) showStage('apps', 'unknown', isUnknown ? 'unknown' : 'none');
  else if (isDown) showStage('apps', 'unknown', 'waiting');
  else showStage('apps', 'ok', 'connected');
  put($('apps-figure'), isUnknown ? '?' : counted(connections, 'connection'));
  put($('apps-more'), isUnknown ? '' : counted(subscriptions, 'subscription'));
  const used = status.nodes.filter((n) => n.connections > 0).length;
  const where = used ? `on ${counted(used, 'node')}` : `none on ${counted(status.nodes.length, 'node')}`;
  put($('apps-scope'), used || uncounted ? `${where}${uncounted ? `; ${uncounted} unknown` : ''}` : '');
}

/** @type {(status: Status, rates: Rates) => void} */
export function showFlow(status, rates) {
  const age = ageAtApps(status, rates);
  showKafka(status);
  showIngest(status, rates, age !== null);
  showNodes(status);
  showApps(status, rates, age);
}

/** showUnknownFlow removes all figures, because old ones would look like a healthy cluster. */
export function showUnknownFlow() {
  for (const id of ['kafka', 'nodes', 'apps']) showStage(id, 'unknown');
  for (const id of ['ingest', 'delivery']) showLink(id, 'unknown', null, ageText(null), '');
  for (const id of ['kafka-figure', 'apps-figure']) put($(id), '?');
  for (const id of ['kafka-more', 'apps-more', 'apps-scope']) put($(id), '');
  for (const row of nodeRows.rows.values()) {
    attribute(row.root, 'data-level', 'unknown');
    put(row.text, 'unknown');
  }
}
