// The demo's page.
import { Tidewire } from './tidewire.js';
import { Count } from './count.js';
import { $, element, put } from './dom.js';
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

// Chat: the user's own message is shown at once, pale. It gets its position when its record arrives from Kafka.
const mine = new Map(); // header chat-line, which is also the message id -> its line

const CHAT_PAGE = 20;
const MAX_LINES = 1000;

function newLine(from, text) {
  const li = element('li');
  li.saved = [from, text];
  li.append(element('b', `${from}: `), text);
  return li;
}

function chatLine(from, text) {
  const li = newLine(from, text);
  const box = $('chat-log'), lines = $('chat');
  const atEnd = box.scrollHeight - box.scrollTop - box.clientHeight < 30;
  lines.append(li);
  if (lines.childElementCount >= CHAT_PAGE) offerEarlier();
  while (lines.childElementCount > MAX_LINES) {
    lines.firstChild.remove();
    endEarlier(FULL); // Earlier messages would leave a hole where this line was.
  }
  if (atEnd) box.scrollTop = box.scrollHeight;
  return li;
}

// contentOf returns the author and the text of a record, whatever its value is.
function contentOf(m) {
  const d = m.value;
  const isMessage = m.kind === 'json' && d !== null && typeof d === 'object' && 'text' in d;
  return isMessage ? [String(d.from ?? '?'), String(d.text)] : ['?', { text: d, bytes: '(bytes)', null: '(tombstone)' }[m.kind] ?? m.json];
}

const FULL = `This page shows at most ${MAX_LINES.toLocaleString('en')} messages.`;
let hasEarlier = true, isLoadingEarlier = false;

function offerEarlier() {
  $('earlier').hidden = !hasEarlier;
}

function noteEarlier(text) {
  put('earlier-note', text);
  $('earlier-note').hidden = !text;
}

function endEarlier(why) {
  if (document.activeElement === $('earlier')) $('chat-log').focus({ preventScroll: true });
  hasEarlier = false;
  offerEarlier();
  noteEarlier(why);
}

// newEarlier returns the next page with lines that are not shown. After a reload, the first pages have the restored ones.
async function newEarlier(room) {
  for (;;) {
    const page = await room.earlier({ limit: CHAT_PAGE, signal: AbortSignal.timeout(10_000) });
    const shown = new Set([...$('chat').children].map((li) => String(li.saved[2])));
    const records = page.records.filter((m) => !shown.has(String(m.position)));
    if (records.length || !page.records.length || !page.hasMore) return { ...page, records };
  }
}

async function showEarlier(room) {
  if (isLoadingEarlier) return;
  isLoadingEarlier = true;
  const page = await newEarlier(room).catch((error) => ({ records: [], hasMore: true, error }));
  isLoadingEarlier = false;
  if (!hasEarlier) return;
  const box = $('chat-log');
  const below = box.scrollHeight - box.scrollTop;
  for (const m of page.records.reverse()) {
    $('chat').prepend(newLine(...contentOf(m)));
    arrived($('chat').firstChild, m.position);
  }
  if (page.error) noteEarlier(page.error.code === 'aborted' ? 'No node has answered. Try again.' : page.error.message);
  else if (!page.hasMore) endEarlier(page.limited ? `Earlier messages are out of reach (${page.limited}).` : 'This is the start of the chat.');
  else if ($('chat').childElementCount + CHAT_PAGE > MAX_LINES) endEarlier(FULL);
  else noteEarlier(page.records.length ? '' : 'The node is still searching. Try again.');
  // The lines that the user was reading stay in view, below the last of the new ones.
  box.scrollTop = box.scrollHeight - below - (page.records.length ? box.clientHeight / 2 : box.scrollHeight);
}

function chat(m) {
  const mid = m.headers['chat-line'];
  let li = mine.get(mid);
  if (li) {
    mine.delete(mid);
    li.className = '';
    li.querySelector('.meta')?.remove();
  } else {
    li = chatLine(...contentOf(m));
  }
  // Lines that are still being sent stay last, so that every tab shows the others in Kafka's order.
  const unsent = [...mine.values()].find((line) => line.isConnected) ?? null;
  if (li.nextSibling !== unsent) $('chat').insertBefore(li, unsent);
  arrived(li, m.position);
}

function arrived(li, pos) {
  li.saved[2] = pos;
  const meta = element('span', `[${pos.join(', ')}]`, 'meta');
  meta.title = 'its position: partition, epoch, sequence number';
  li.append(meta);
}

function newMid() {
  return [...crypto.getRandomValues(new Uint8Array(16))].map((b) => b.toString(16).padStart(2, '0')).join('');
}

$('name').value = `guest-${newMid().slice(0, 4)}`;
$('say').addEventListener('submit', (event) => {
  event.preventDefault();
  const text = $('text').value.trim(), from = $('name').value.trim();
  if (!text || !from) return;
  const mid = newMid();
  const li = chatLine(from, text);
  li.className = 'waiting';
  li.append(element('span', 'sending…', 'meta'));
  mine.set(mid, li);
  $('text').value = '';
  $('chat-log').scrollTop = $('chat-log').scrollHeight;
  client.publish('/chat/general', { from, text }, { mid, headers: { 'chat-line': mid }, ack: 'replicated' }).catch((err) => {
    mine.delete(mid);
    li.querySelector('.meta').textContent = `not sent: ${err.message}`;
  });
});

// The connection. The page starts on the node that it was loaded from.
let received = 0, moves = 0, here = null;
// manual is the command with which people kill nodes that the demo does not run itself.
const { nodes, manual, orders: hasOrders } = await (await fetch('/demo/config')).json();
nodes.sort((a, b) => (String(b.port) === location.port) - (String(a.port) === location.port));
const client = new Tidewire({ nodes: nodes.map((n) => `ws://${location.hostname}:${n.port}`), inOrder: true });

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
client.on('connecting', () => {
  $('flight').checked = false; // the client also ends a pause when the page is shown again
  where(last ? `left ${last}, moving…` : 'connecting…');
});
client.on('paused', () => where($('flight').checked ? 'flight mode' : 'paused while hidden'));
$('flight').addEventListener('change', ({ target }) => {
  logEvent(`flight mode ${target.checked ? 'on' : 'off'}`);
  if (target.checked) client.pause();
  else client.resume();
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
const talk = stream('/chat/general', { last: CHAT_PAGE }, chat, () => [...$('chat').children].map((li) => li.saved).filter((line) => line[2]).slice(-50));
for (const [symbol, bids] of prices.before) {
  const t = tileFor(symbol);
  if (t) {
    t.bids = bids;
    dirty.add(t);
  }
}
draw();
for (const [from, text, pos] of talk.before) arrived(chatLine(from, text), pos);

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

function stateOf(n) {
  if (n.state === 'running') return n.ready ? `running, ${n.connections} connected` : 'running, not ready';
  return n.crashed ? 'crashed' : n.state;
}

function showNode(n) {
  const r = row('nodes', n.id, () => {
    const root = element('li');
    const what = root.appendChild(element('span', '', 'what'));
    const button = root.appendChild(element('button'));
    button.addEventListener('click', () => control(button.dataset.what, n.id));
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
$('stop-here').addEventListener('click', () => control(...(revive ? ['start', revive] : ['crash', here])));

function showMajority(nodes) {
  const stopped = nodes.filter((n) => n.state !== 'running');
  const lacks = stopped.length > nodes.length / 2;
  revive = lacks ? stopped[0].id : undefined;
  $('majority').hidden = !lacks;
  if (lacks) put('majority', `${stopped.length} of ${nodes.length} nodes are down, and new records need a majority. Start one again: nothing is lost.`);
  put('stop-here', lacks ? `Start ${revive} again` : 'Crash the node you are on');
  $('stop-here').hidden = Boolean(manual);
  $('manual').hidden = !manual || !(lacks || here);
  put('command', `${manual} ${lacks ? `start ${revive}` : `kill ${here}`}`);
  $('stop-here').disabled = lacks ? stopped[0].state !== 'stopped' : !here;
}

// showUnknown replaces the last status, which would show running nodes after the demo has ended.
function showUnknown() {
  logEvent('the demo does not answer');
  for (const id of rows.nodes.keys()) showNode({ id, state: 'unknown' });
  $('majority').hidden = true;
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
