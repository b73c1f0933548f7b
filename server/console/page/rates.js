// Rates are computed from the counters in /status. They are unknown after a node has restarted, because it counts from
// zero again.

export const KEEP = 120; // points of a series
const AGE_POINTS = 10; // Ages are sampled, so a single point often has none.

// between returns a node's rates per second from one status to the next, null where they are unknown.
export function between(before, now, seconds) {
  if (!before?.counters || !now.counters || now.uptime_seconds < before.uptime_seconds || seconds <= 0) return null;
  const out = {};
  for (const [name, value] of Object.entries(now.counters)) {
    const d = value - (before.counters[name] ?? NaN);
    out[name] = d >= 0 ? d / seconds : null;
  }
  return out;
}

const sum = (list) => (list.length ? list.reduce((a, b) => a + b, 0) : null);

export class Rates {
  constructor() {
    this.last = new Map(); // node -> {at, status}
    this.nodes = new Map(); // node -> its rates now
    this.series = new Map(); // name -> the last values, null where unknown
    /** @type {number | null} This is the time of the last status that showed a delivery. */
    this.deliveredAt = null;
    /** @type {number | null} It is null unless the page has seen a delivery, and all rates since. */
    this.secondsSinceDelivery = null;
  }

  // feed adds a cluster's status. at is its time in milliseconds.
  feed(cluster, at) {
    for (const status of cluster.nodes) {
      const last = this.last.get(status.node);
      this.nodes.set(status.node, last ? between(last.status, status, (at - last.at) / 1000) : null);
      this.last.set(status.node, { at, status });
    }
    const here = cluster.nodes.map((n) => n.node);
    for (const node of this.nodes.keys()) if (!here.includes(node)) this.nodes.delete(node);
    const of = (name) => here.map((n) => this.nodes.get(n)?.[name]).filter((v) => typeof v === 'number');
    // Each node reads all records, so the highest rate is that of the cluster.
    const most = (name) => (of(name).length ? Math.max(...of(name)) : null);
    this.add('records', most('records'));
    this.add('record_bytes', most('record_bytes'));
    for (const name of ['delivered', 'delivered_bytes', 'publishes', 'not_published', 'slow_closes']) this.add(name, sum(of(name)));
    for (const name of ['record_age_ms', 'record_age_samples', 'delivered_age_ms', 'delivered_age_samples']) this.add(name, sum(of(name)));
    for (const name of ['connections', 'subscriptions', 'blocked']) this.add(name, sum(cluster.nodes.map((n) => n[name]).filter((v) => typeof v === 'number')));
    const delivered = this.now('delivered');
    if (delivered !== 0) this.deliveredAt = delivered === null ? null : at;
    this.secondsSinceDelivery = this.deliveredAt === null ? null : (at - this.deliveredAt) / 1000;
  }

  add(name, value) {
    let s = this.series.get(name);
    if (!s) this.series.set(name, (s = []));
    s.push(value);
    if (s.length > KEEP) s.shift();
  }

  /** interrupt makes all rates unknown, and keeps the next ones from averaging over the time without answers. */
  interrupt() {
    this.last.clear();
    this.feed({ nodes: [] }, 0);
  }

  /**
   * age returns the mean age of recent records in milliseconds, or null if none was measured.
   * @param {'record' | 'delivered'} where
   * @returns {number | null}
   */
  age(where) {
    const recent = (name) => sum((this.series.get(name) ?? []).slice(-AGE_POINTS));
    const samples = recent(`${where}_age_samples`);
    return samples ? recent(`${where}_age_ms`) / samples : null;
  }

  now(name) { return this.series.get(name)?.at(-1) ?? null; }
}
