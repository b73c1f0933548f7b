// The demo's page.
import { Tidewire, indexedDBStore } from './tidewire.js';
import { CHAT, CHAT_PAGE, followChat, restoreChat, savedChat, showMessage } from './chat.js';
import { mayLoseMessage, showForm } from './compose.js';
import { Count } from './count.js';
import { $, allowClicks, element, put } from './dom.js';
import { FlightSocket, isInFlight } from './flight.js';
import { showOrders } from './orders.js';
import { PageStorage, claimDevice, load, save } from './storage.js';

const NO_DEMO = 'the demo does not answer';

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
  if (!Number.isFinite(bid)) return;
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

const ask = async (path) => (await fetch(path, { signal: AbortSignal.timeout(5000) })).json();

// loadConfig asks until the demo answers, because the page's address is unavailable while its node starts or stops.
async function loadConfig() {
  for (;;) {
    const config = await ask('/demo/config').catch(() => put('where', NO_DEMO));
    if (config) return config;
    await new Promise((resolve) => setTimeout(resolve, 1000));
  }
}

// The connection. The page starts on the node that it was loaded from.
let received = 0, moves = 0, here = null;
// manual is the command with which people kill nodes that the demo does not run itself.
const { nodes, manual, run, orders: hasOrders } = await loadConfig();
if ((load('run') ?? run) !== run) logEvent('the demo has restarted, so this page starts anew');
save('run', run);
nodes.sort((a, b) => (String(b.port) === location.port) - (String(a.port) === location.port));
const client = new Tidewire({
  nodes: nodes.map((n) => `ws://${location.hostname}:${n.port}`), inOrder: true,
  store: indexedDBStore(), storeKey: await claimDevice(), WebSocket: FlightSocket,
});

let last; // the node before
let outage = ''; // It says in a few words why the cluster gets no new records.
let failures = 0; // This many requests for the status have failed in a row.
const MAX_FAILURES = 3; // The address is unavailable for a moment while its node starts or stops.

// A browser without a network still reaches a demo on its own machine, so its word alone is not enough.
const isOffline = () => !navigator.onLine && (!here || failures > 0);

function connection() {
  if (isInFlight()) return outage ? `flight mode, ${outage}` : 'flight mode';
  if (isOffline()) return 'offline';
  if (outage) return outage; // A node keeps its connections for some seconds after it has lost its majority.
  if (client.state === 'paused') return 'paused while hidden';
  if (failures >= MAX_FAILURES) return NO_DEMO; // A dead connection looks open until its heartbeat is overdue.
  if (here) return `on node ${here}`;
  return last ? `left ${last}, moving…` : 'connecting…';
}

function showWhere() {
  put('where', connection());
  $('where').classList.toggle('off', !here || isOffline() || failures >= MAX_FAILURES);
  $('where').classList.toggle('bad', Boolean(outage));
  const at = nodes.find((n) => n.id === here);
  if (!at?.admin) return; // The link stays, so that the header does not move.
  $('console').hidden = false;
  $('console').href = `http://${location.hostname}:${at.admin}/console/`;
}
client.on('live', ({ node }) => {
  if (!last) logEvent(`connected to ${node}`);
  here = last = node;
  showWhere();
});
function showOffline() {
  here = null;
  showWhere();
}
showWhere();
for (const event of ['connecting', 'paused']) client.on(event, showOffline);
$('flight').addEventListener('change', () => {
  logEvent(`flight mode ${isInFlight() ? 'on' : 'off'}`);
  showOffline();
  client.networkChanged();
});
// The client would trust its connection until the next heartbeat is overdue. A new one shows at once what still works.
addEventListener('offline', () => {
  showOffline();
  client.networkChanged();
});
// Requests that have failed while the browser was offline say nothing about the demo.
addEventListener('online', () => {
  failures = 0;
  showWhere();
});
client.on('moved', () => moves++);

const counts = [];

// stream prepares a subscription. After a reload, `before` has the last result of state(), which must be shown before
// start().
function stream(subject, from, show, state) {
  const storage = new PageStorage(subject, run, () => ({ count: count.save(), shown: state() }));
  const count = new Count(/^\/[^/]+\/\*$/.test(subject), storage.before?.count);
  counts.push(count);
  const start = () => {
    const s = client.subscribe(subject, { ...from, storage });
    s.on('message', (m) => {
      received++;
      if (count.add(m)) show(m);
    });
    s.on('gap', (gap) => {
      if (gap.reason.startsWith('last_')) return; // Nothing is lost: the search for older records had to stop.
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
const missed = () => (counts.some((c) => c.isUncounted) ? 'some' : total('missed'));
const priced = prices.start();
followChat(client, talk.start());
let recovery; // set when the client has resumed after a break or a reload
priced.on('recovered', (r) => (recovery = r));
// `live` comes after the records that had waited, which show whether any was missed.
priced.on('live', () => {
  if (!recovery) return;
  const { previous, node } = recovery;
  recovery = undefined;
  const how = !previous ? `reloaded, resumed on ${node} where the page was` :
    `${previous === node ? `back on ${node}` : `moved ${previous} → ${node}`}, resumed`;
  logEvent(`${how}, missed ${missed()}, repeated ${total('repeated')}`);
});
globalThis.tidewire = client; // for the curious

let counted = 0;
setInterval(() => {
  put('received', received);
  put('rate', received - counted);
  counted = received;
  put('moves', moves);
  for (const [id, value] of [['missed', missed()], ['repeated', total('repeated')]]) {
    put(id, value);
    $(id).classList.toggle('bad', value !== 0);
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

// table shows lines whose first value is their key. It drops the others, which no running node reports any more.
function table(kind, lines) {
  for (const [key, r] of rows[kind]) {
    if (lines.some((values) => values[0] === key)) continue;
    r.root.remove();
    rows[kind].delete(key);
  }
  for (const values of lines) cells(kind, values[0], values);
}

async function control(what, id) {
  logEvent(what === 'crash' ? `crashing ${id} with kill -9` : `starting ${id} from its data directory`);
  const url = `/demo/${what}?node=${encodeURIComponent(id)}`;
  try {
    const answer = await fetch(url, { method: 'POST', signal: AbortSignal.timeout(10_000) });
    if (!answer.ok) logEvent(`${id}: ${await answer.text()}`);
  } catch {
    // The request passes through the node at the page's address, which cannot report its own crash.
    const isOwnCrash = what === 'crash' && nodes.some((n) => n.id === id && String(n.port) === location.port);
    if (!isOwnCrash) logEvent(`${id}: the demo did not answer`);
  }
  refresh();
}

// onSingleClick ignores the second click of a double click, because the button may do the opposite by then.
// It also ignores a button that allowClicks has disabled.
const onSingleClick = (act) => (event) => event.detail > 1 || event.currentTarget.ariaDisabled === 'true' || act();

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
  allowClicks(r.button, n.state !== 'stopping' && n.state !== 'unknown');
  r.button.hidden = Boolean(manual);
}

// The page's main button crashes a node. If most nodes are stopped, it starts one.
let revive; // the node that it starts
$('stop-here').addEventListener('click', onSingleClick(() => control(...(revive ? ['start', revive] : ['crash', here]))));

const NUMBERS = ['none', 'one', 'two'];

/**
 * @type {(nodes: {state: string, ready: boolean}[]) => {needed: number, headline: string, advice: string,
 *   isReady?: boolean}}
 */
function majorityOf(nodes) {
  const majority = Math.floor(nodes.length / 2) + 1;
  const up = nodes.filter((n) => n.state === 'running' || n.state === 'starting').length;
  const needed = Math.max(0, majority - up);
  if (needed) {
    const headline = `${nodes.length - up} nodes down`; // A longer one would wrap a phone's header.
    const down = `${nodes.length - up} of ${nodes.length} nodes are down, and new records need ${NUMBERS[majority] ?? majority} that run.`;
    return { needed, headline, advice: `${down} Start ${NUMBERS[needed] ?? needed} again: nothing is lost.` };
  }
  const ready = nodes.filter((n) => n.state === 'running' && n.ready).length;
  // A busy node may miss a request for its status. So too few ready nodes prolong an outage, but begin none.
  const isWaiting = outage ? ready < majority : !here && !ready;
  if (!isWaiting) return { needed, headline: '', advice: '', isReady: ready >= majority };
  return { needed, headline: 'nodes not ready', advice: 'Enough nodes are up. Records continue as soon as they are ready.' };
}

function showMajority(nodes) {
  const { needed, headline, advice, isReady } = majorityOf(nodes);
  outage = headline;
  const next = nodes.find((n) => n.state === 'stopped') ?? nodes.find((n) => n.state === 'stopping');
  revive = needed ? next?.id : undefined;
  $('majority').hidden = !advice;
  put('majority', advice);
  const otherwise = outage ? 'Waiting for the nodes…' : 'Crash the node you are on';
  put('stop-here', revive ? `Start ${revive} again` : otherwise);
  $('stop-here').hidden = Boolean(manual);
  $('manual').hidden = !manual || !(revive || (here && !outage));
  put('command', `${manual} ${revive ? `start ${revive}` : `kill ${here}`}`);
  allowClicks($('stop-here'), revive ? next.state === 'stopped' : Boolean(here && isReady));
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
  logEvent(isOffline() ? 'the browser is offline' : NO_DEMO);
  for (const id of rows.nodes.keys()) showNode({ id, state: 'unknown' });
  for (const kind of ['groups', 'partitions']) table(kind, []);
  outage = '';
  $('majority').hidden = true;
  wereReady = [];
  allowClicks($('stop-here'), false);
}

let asking = false;
async function refresh() {
  if (asking) return;
  asking = true;
  try {
    const s = await ask('/demo/status');
    // A restarted demo has new nodes, which know none of this page's positions.
    if (s.run !== run && !mayLoseMessage(client)) {
      clearInterval(poll); // A second reload would interrupt a slow first one.
      return location.reload();
    }
    failures = 0;
    s.nodes.forEach(showNode);
    showMajority(s.nodes);
    reconnectToNew(s.nodes);
    table('groups', s.groups.map((g) => [g.group, g.leader || 'none', g.term, g.applied]));
    table('partitions', s.partitions.map((p) => [`${p.topic}/${p.partition}`, p.coordinator || 'none', p.epoch, p.seqno]));
  } catch {
    if (++failures === MAX_FAILURES) showUnknown();
  } finally {
    asking = false;
    showWhere();
  }
}
refresh();
const poll = setInterval(refresh, 1000);
