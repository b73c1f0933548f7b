import { $, element, put, attribute, rate, bytes, count, counted } from './dom.js';
import { Spark } from './spark.js';

// For each tile: the series, its name, how to write its values, and additional text.
const TILES = [
  { series: 'records', name: 'records in', write: rate, unit: '/s', more: (r) => `${bytes(r.now('record_bytes'))}/s` },
  { series: 'delivered', name: 'delivered', write: rate, unit: '/s', more: (r) => `${bytes(r.now('delivered_bytes'))}/s` },
  { series: 'publishes', name: 'publishes', write: rate, unit: '/s', more: (r) => (r.now('not_published') ? `${rate(r.now('not_published'))}/s failed` : 'none failed') },
  { series: 'connections', name: 'connections', write: count, unit: '', more: (r) => counted(r.now('subscriptions') ?? 0, 'subscription') },
];

const made = new Map();

function make(t) {
  const root = element('figure', undefined, 'tile');
  const name = root.appendChild(element('figcaption', t.name));
  const value = root.appendChild(element('strong', '–'));
  const more = root.appendChild(element('span', '', 'dim'));
  const spark = new Spark();
  root.append(spark.root);
  const top = root.appendChild(element('span', '', 'top dim'));
  $('tiles').append(root);
  return { root, name, value, more, spark, top };
}

export function showTiles(rates, nodes) {
  for (const t of TILES) {
    if (!made.has(t.series)) made.set(t.series, make(t));
    const e = made.get(t.series);
    const now = rates.now(t.series);
    const text = now === null ? '–' : t.write(now) + t.unit;
    put(e.value, text);
    put(e.more, now === null ? why(nodes) : t.more(rates));
    const top = e.spark.draw(rates.series.get(t.series));
    put(e.top, top === null ? '' : `peak ${t.write(top)}${t.unit}`);
    attribute(e.root, 'aria-label', `${t.name}: ${text}${top === null ? '' : `, peak ${t.write(top)}${t.unit}`}`);
  }
}

// why returns the reason why there is no rate.
function why(nodes) {
  if (nodes.length === 0) return 'unknown';
  if (nodes.every((n) => !n.counters)) return 'these nodes do not report it';
  return 'measuring…';
}
