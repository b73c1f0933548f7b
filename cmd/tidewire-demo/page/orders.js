// My orders: one list of the client, for the chosen user and filter. The node filters; the page sorts.
import { $, element, isPrintable, put } from './dom.js';
import { keepField } from './storage.js';

const MOST = 200; // anybody who writes to the topic can add orders
const states = new Set(['new', 'paid', 'packed', 'sent']);
const totalOf = (value) => (Number.isFinite(value?.total) ? value.total : undefined);
const sorts = {
  number: (a, b) => a.subject.localeCompare(b.subject, 'en', { numeric: true }),
  total: (a, b) => (totalOf(b.value) ?? -Number.MAX_VALUE) - (totalOf(a.value) ?? -Number.MAX_VALUE),
};

function line({ subject, value }) {
  const li = element('li', undefined, `order ${states.has(value?.state) ? value.state : ''}`);
  const [item, state] = [value?.item, value?.state].map((field) => (isPrintable(field) ? field : '?'));
  const total = totalOf(value)?.toFixed(2) ?? '?';
  li.append(element('b', `#${subject.split('/').at(-1)}`), element('span', item), element('data', `${total} €`), element('em', state));
  return li;
}

function status({ records, isLive, asOf, error }, isConnected) {
  // The text of `unavailable` advises a program, and the client follows that advice by itself.
  if (error && error.code !== 'unavailable') return error.message;
  if (isLive && records.size > MOST) return `live: the first ${MOST} of ${records.size}`;
  if (isLive) return records.size > 0 ? 'live' : 'live: no order matches';
  return asOf === undefined ? 'waiting for the nodes…' : `${isConnected ? 'stale' : 'offline'}, as of ${new Date(asOf).toLocaleString()}`;
}

function show(snapshot, client) {
  put('orders-state', status(snapshot, client.state === 'live'));
  $('orders').classList.toggle('stale', !snapshot.isLive);
  $('orders').replaceChildren(...[...snapshot.records.values()].sort(sorts[$('sort').value]).slice(0, MOST).map(line));
}

export function showOrders(client) {
  let list, stop;
  const redraw = () => show(list.get(), client);
  const follow = () => {
    const subject = `/orders/${$('user').value}/*`, filter = $('filter').value || undefined;
    put('orders-code', `k.list('${subject}'${filter ? `, { filter: '${filter}' }` : ''})`);
    stop?.();
    list = client.list(subject, { filter });
    stop = list.subscribe(redraw);
  };
  for (const id of ['user', 'filter', 'sort']) keepField(id);
  $('user').addEventListener('change', follow);
  $('filter').addEventListener('change', follow);
  $('sort').addEventListener('change', redraw);
  // A stale list gets no new snapshot when its connection ends.
  for (const event of ['connecting', 'paused']) client.on(event, redraw);
  follow();
}
