// The demo's page.
import { Tidewire, indexedDBStore } from './tidewire.js';
import { CHAT, CHAT_PAGE, offerEarlier, restoreChat, savedChat, showEarlier, showMessage } from './chat.js';
import { showForm } from './compose.js';
import { Count } from './count.js';
import { $, element, put } from './dom.js';
import { FlightSocket, isInFlight } from './flight.js';
import { showOrders } from './orders.js';
import { PageStorage } from './storage.js';

function logEvent(text) {
  const li = element('li');
  li.append(element('time', new Date().toLocaleTimeString()), text);
  $('events').prepend(li);
  while ($('events').childElementCount > 30) $('events').lastChild.remove();
}

// Prices are drawn five times a second. Nobody reads faster, and to draw every frame doubles the page's work.
const DRAW_MS = 200;
const HISTORY = 40;
const tiles = new Map();
const dirty = new Set();

function tileFor(symbol) {
  let t = tiles.get(symbol);
  if (t) return t;
  if (tiles.size >= 200) return null; // anybody who writes to the topic can add symbols
  const root = element('div', undefined, 'tile');
  const price = element('span', '', 'price');
  const svg = document.createElementNS('http://www.w3.org/2000/svg', 'svg');
  const line = document.createElementNS('http://www.w3.org/2000/svg', 'polyline');
  svg.setAttribute('viewBox', '0 0 100 24');
  svg.setAttribute('preserveAspectRatio', 'none');
  svg.setAttribute('aria-hidden', 'true');
  svg.append(line);
  root.append(element('b', symbol), price, svg);
  t = { symbol, root, price, line, bids: [], way: '' };
  tiles.set(symbol, t);
  const next = [...tiles.keys()].sort()[[...tiles.keys()].sort().indexOf(symbol) + 1];
  $('prices').insertBefore(root, next ? tiles.get(next).root : null);
  return t;
}

function price(m) {
  const bid = m.value?.bid;
  if (typeof bid !== 'number') return;
  const t = tileFor(m.subject.slice('/prices/'.length));
  if (!t) return;
  const last = t.bids.at(-1);
  if (last !== undefined && bid !== last) t.way = bid > last ? 'up' : 'down';
  t.bids.push(bid);
  if (t.bids.length > HISTORY) t.bids.shift();
  if (dirty.size === 0) setTimeout(draw, DRAW_MS);
  dirty.add(t);
}

function draw() {
  for (const t of dirty) {
    t.price.textContent = String(t.bids.at(-1));
    const low = Math.min(...t.bids), span = Math.max(...t.bids) - low || 1;
    t.line.setAttribute('points', t.bids.map((b, i) => `${(100 * i) / (HISTORY - 1)},${22 - (20 * (b - low)) / span}`).join(' '));
    t.root.className = `tile ${t.way}`;
  }
  dirty.clear();
}

// The connection. The page starts on the node that it was loaded from.
let received = 0, moves = 0, here = null;
// manual is the command with which people kill nodes that the demo does not run itself.
const { nodes, manual, orders: hasOrders } = await (await fetch('/demo/config')).json();
nodes.sort((a, b) => (String(b.port) === location.port) - (String(a.port) === location.port));
const client = new Tidewire({
  nodes: nodes.map((n) => `ws://${location.hostname}:${n.port}`), inOrder: true,
  store: indexedDBStore(), storeKey: 'demo', WebSocket: FlightSocket,
});

function where(text, node) {
  here = node ?? null;
  put('where', text);
  $('where').classList.toggle('off', !node);
  const at = nodes.find((n) => n.id === node);
  if (!at?.admin) return; // The link stays, so that the header does not move.
  $('console').hidden = false;
  $('console').href = `http://${location.hostname}:${at.admin}/console/`;
}
let last; // the node before
client.on('live', ({ node }) => {
  where(`on node ${node}`, node);
  if (!last) logEvent(`connected to ${node}`);
  last = node;
});
function showOffline() {
  if (isInFlight()) where('flight mode');
  else if (client.state === 'paused') where('paused while hidden');
  else where(last ? `left ${last}, moving…` : 'connecting…');
}
for (const event of ['connecting', 'paused']) client.on(event, showOffline);
$('flight').addEventListener('change', () => {
  logEvent(`flight mode ${isInFlight() ? 'on' : 'off'}`);
  showOffline();
  client.networkChanged();
});
client.on('moved', () => moves++);

const counts = [];

// stream prepares a subscription. After a reload, `before` has the last result of state(), which must be shown before
// start().
function stream(subject, from, show, state) {
  const storage = new PageStorage(subject, () => ({ count: count.save(), shown: state() }));
  const count = new Count(/^\/[^/]+\/\*$/.test(subject), storage.before?.count);
  counts.push(count);
  const start = () => {
    const s = client.subscribe(subject, { ...from, storage });
    s.on('message', (m) => {
      received++;
      if (count.add(m)) show(m);
    });
    s.on('gap', (gap) => {
      if (gap.reason.startsWith('last_')) return offerEarlier(); // Nothing is lost: the search for older records had to stop.
      count.gap(gap);
      logEvent(`${subject}: records lost (${gap.reason})`);
    });
    s.on('denied', (error) => logEvent(`refused: ${error.message}`));
    return s;
  };
  return { before: storage.before?.shown ?? [], start };
}

const prices = stream('/prices/*', { history: 200 }, price, () => [...tiles.values()].map((t) => [t.symbol, t.bids]));
const talk = stream(CHAT, { last: CHAT_PAGE }, showMessage, savedChat);
for (const [symbol, bids] of prices.before) {
  const t = tileFor(symbol);
  if (t) {
    t.bids = bids;
    dirty.add(t);
  }
}
draw();
restoreChat(talk.before);
showForm(client);

if (hasOrders) showOrders(client);
else $('orders-part').hidden = true;

const total = (what) => counts.reduce((sum, c) => sum + c[what], 0);
const priced = prices.start();
const room = talk.start();
$('earlier').addEventListener('click', () => showEarlier(room));
let recovery; // set when the client has resumed after a break or a reload
priced.on('recovered', (r) => (recovery = r));
// `live` comes after the records that had waited, which show whether any was missed.
priced.on('live', () => {
  if (!recovery) return;
  const { previous, node } = recovery;
  recovery = undefined;
  const how = !previous ? `reloaded, resumed on ${node} where the page was` :
    `${previous === node ? `back on ${node}` : `moved ${previous} → ${node}`}, resumed`;
  logEvent(`${how}, missed ${total('missed')}, repeated ${total('repeated')}`);
});
globalThis.tidewire = client; // for the curious

let counted = 0;
setInterval(() => {
  put('received', received);
  put('rate', received - counted);
  counted = received;
  put('moves', moves);
  for (const what of ['missed', 'repeated']) {
    put(what, total(what));
    $(what).classList.toggle('bad', total(what) > 0);
  }
}, 1000);

// The cluster, as the demo reports it. The page's own address answers even while its node is stopped.
const rows = { nodes: new Map(), groups: new Map(), partitions: new Map() };

function row(kind, key, make) {
  let r = rows[kind].get(key);
  if (!r) {
    r = make();
    rows[kind].set(key, r);
    $(kind).append(r.root);
  }
  return r;
}

function cells(kind, key, values) {
  const r = row(kind, key, () => {
    const root = element('tr');
    return { root, tds: values.map(() => root.appendChild(element('td'))) };
  });
  values.forEach((v, i) => { if (r.tds[i].textContent !== String(v)) r.tds[i].textContent = String(v); });
}

async function control(what, id) {
  logEvent(what === 'crash' ? `crashing ${id} with kill -9` : `starting ${id} from its data directory`);
  try {
    const answer = await fetch(`/demo/${what}?node=${encodeURIComponent(id)}`, { method: 'POST' });
    if (!answer.ok) logEvent(`${id}: ${await answer.text()}`);
  } catch {
    // The request passes through the node at the page's address, which cannot report its own crash.
    const isOwnCrash = what === 'crash' && nodes.some((n) => n.id === id && String(n.port) === location.port);
    if (!isOwnCrash) logEvent(`${id}: the demo did not answer`);
  }
  refresh();
}

// onSingleClick ignores the second click of a double click, because the button may do the opposite by then.
const onSingleClick = (act) => (event) => event.detail > 1 || act();

function stateOf(n) {
  if (n.state === 'running') return n.ready ? `running, ${n.connections} connected` : 'running, not ready';
  return n.crashed ? 'crashed' : n.state;
}

function showNode(n) {
  const r = row('nodes', n.id, () => {
    const root = element('li');
    const what = root.appendChild(element('span', '', 'what'));
    const button = root.appendChild(element('button'));
    button.addEventListener('click', onSingleClick(() => control(button.dataset.what, n.id)));
    return { root, what, button };
  });
  const label = `${n.id}: ${stateOf(n)}${n.id === here ? ', you are here' : ''}`;
  if (r.what.textContent !== label) r.what.textContent = label;
  r.what.dataset.level = n.state === 'stopped' ? 'down' : n.state === 'running' && n.ready ? 'ok' : 'degraded';
  r.what.classList.toggle('here', n.id === here);
  r.button.dataset.what = n.state === 'stopped' ? 'start' : 'crash';
  const text = n.state === 'stopped' ? `Start ${n.id} again` : `Crash ${n.id}`;
  if (r.button.textContent !== text) r.button.textContent = text;
  r.button.disabled = n.state === 'stopping' || n.state === 'unknown';
  r.button.hidden = Boolean(manual);
}

// The page's main button crashes a node. If most nodes are stopped, it starts one.
let revive; // the node that it starts
$('stop-here').addEventListener('click', onSingleClick(() => control(...(revive ? ['start', revive] : ['crash', here]))));

const NUMBERS = ['none', 'one', 'two'];

/** @type {(nodes: {state: string, ready: boolean}[]) => {needed: number, advice: string}} */
function majorityOf(nodes) {
  const majority = Math.floor(nodes.length / 2) + 1;
  const up = nodes.filter((n) => n.state === 'running' || n.state === 'starting').length;
  const needed = Math.max(0, majority - up);
  if (needed) {
    const down = `${nodes.length - up} of ${nodes.length} nodes are down, and new records need ${NUMBERS[majority] ?? majority} that run.`;
    return { needed, advice: `${down} Start ${NUMBERS[needed] ?? needed} again: nothing is lost.` };
  }
  const isWaiting = !here && !nodes.some((n) => n.state === 'running' && n.ready);
  return { needed, advice: isWaiting ? 'Enough nodes are up. Records continue as soon as they are ready.' : '' };
}

function showMajority(nodes) {
  const { needed, advice } = majorityOf(nodes);
  const next = nodes.find((n) => n.state === 'stopped') ?? nodes.find((n) => n.state === 'stopping');
  revive = needed ? next?.id : undefined;
  $('majority').hidden = !advice;
  put('majority', advice);
  put('stop-here', revive ? `Start ${revive} again` : 'Crash the node you are on');
  $('stop-here').hidden = Boolean(manual);
  $('manual').hidden = !manual || !(revive || here);
  put('command', `${manual} ${revive ? `start ${revive}` : `kill ${here}`}`);
  $('stop-here').disabled = revive ? next.state !== 'stopped' : !here;
}

let wereReady = [];

// reconnectToNew ends the client's backoff, which has grown to half a minute after a long outage.
function reconnectToNew(nodes) {
  const ready = nodes.filter((n) => n.state === 'running' && n.ready).map((n) => n.id);
  if (client.state !== 'paused' && ready.some((id) => !wereReady.includes(id))) client.resume();
  wereReady = ready;
}

// showUnknown replaces the last status, which would show running nodes after the demo has ended.
function showUnknown() {
  logEvent('the demo does not answer');
  for (const id of rows.nodes.keys()) showNode({ id, state: 'unknown' });
  $('majority').hidden = true;
  wereReady = [];
  $('stop-here').disabled = true;
}

let asking = false, failures = 0;
async function refresh() {
  if (asking) return;
  asking = true;
  try {
    const s = await (await fetch('/demo/status', { signal: AbortSignal.timeout(5000) })).json();
    failures = 0;
    s.nodes.forEach(showNode);
    showMajority(s.nodes);
    reconnectToNew(s.nodes);
    for (const g of s.groups) cells('groups', g.group, [g.group, g.leader || 'none', g.term, g.applied]);
    for (const p of s.partitions) cells('partitions', `${p.topic}/${p.partition}`, [`${p.topic}/${p.partition}`, p.coordinator || 'none', p.epoch, p.seqno]);
  } catch {
    // The address is unavailable for a moment while its node starts or stops, so one failure means nothing.
    if (++failures === 3) showUnknown();
  } finally {
    asking = false;
  }
}
refresh();
setInterval(refresh, 1000);
