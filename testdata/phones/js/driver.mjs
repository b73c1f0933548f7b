// Plays an app with tabs for TestDevice: see ../README.md.
import { readFileSync } from 'node:fs';
import { createInterface } from 'node:readline';
import { Locks } from './locks.mjs';
import { FolderStore } from './store.mjs';
import { Tab } from './tab.mjs';

const locks = new Locks();
const tabs = []; // each with its client
const lists = new Map();
const handles = new Map();
const stops = new Map();
let store;

/** @param {string} name @param {string} what @param {object} [fields] */
function say(name, what, fields = {}) {
  process.stdout.write(`${JSON.stringify({ name, what, fields })}\n`);
}

const letter = ({ mid, subject, value }) => ({ mid, subject, data: value });
const failure = (error) => ({ ...letter(error), code: error.code, message: error.message });
const record = (m) => ({ subject: m.subject, pos: m.position, ts: m.timestamp, data: m.value });

function snapshot(s, isBrief) {
  const all = [...s.records.values()];
  const shown = isBrief && all.length ? [all.reduce((a, b) => (b.timestamp > a.timestamp ? b : a))] : all;
  return { records: shown.map(record), count: all.length, live: s.isLive, more: s.hasMore, as_of: s.asOf ?? null, error: s.error?.code ?? null };
}

function open(o) {
  store ??= new FolderStore(o.store, () => say('store', 'vanished'));
  if (o.faults) store.obey(o.faults);
  const tab = new Tab(process.argv[2], store, o.locks ? locks : undefined, o.hidden);
  const client = new tab.library.Tidewire({
    nodes: o.nodes, inOrder: true, backoffCapMs: o.backoff_ms, WebSocket: tab.WebSocket,
    store: tab.store, storeKey: 'anna', maxStoreBytes: o.store_bytes, replies: o.replies, hiddenMs: o.hidden_ms,
    token() {
      const text = readFileSync(o.token_file, 'utf8');
      if (text === 'throw') throw new Error('the login service is down');
      if (text !== 'hang') return text || null;
      say('token', 'hangs');
      return new Promise(() => {});
    },
  });
  client.on('error', (error) => say('client', 'error', { ...failure(error), tab: o.tab }));
  client.on('reply', ({ request, reply, error }) => {
    if (reply) say('client', 'replied', { mid: request.mid, data: reply.value });
    else say('client', 'error', failure(error));
  });
  tabs[o.tab ?? 0] = { tab, client };
}

/** @param {string} name @param {Promise<void>} call @param {{ wait?: boolean }} options */
async function finish(name, call, { wait = true }) {
  if (wait) await call;
  else call.then(() => say(name, 'ended'));
  return store.idle();
}

/** @param {{ do: string, name: string, subject: string, options: Record<string, any> }} command */
async function obey({ do: verb, name, subject, options: o }) {
  const { tab, client } = tabs[o.tab ?? 0] ?? {};
  const failed = (error) => say(name, 'error', failure(error));
  switch (verb) {
    case 'client':
      return open(o);
    case 'crash':
      return tab.crash();
    case 'store':
      return store.obey(o);
    case 'written':
      return say(name, 'written', store.written);
    case 'list':
      lists.set(name, client.list(subject, { filter: o.filter, order: o.order, limit: o.limit }));
      return stops.set(name, lists.get(name).subscribe((s) => say(name, 'snapshot', snapshot(s, o.brief))));
    case 'sub': {
      const subscription = client.subscribe(subject);
      subscription.on('message', (m) => say(name, 'msg', record(m)));
      subscription.on('live', () => say(name, 'live'));
      subscription.on('denied', (error) => say(name, 'denied', failure(error)));
      return stops.set(name, () => subscription.close());
    }
    case 'unsub':
      await stops.get(name)();
      return say(name, 'closed');
    case 'forget':
      return lists.get(name).forget().catch(failed);
    case 'pub':
      client.publish(subject, o.data, { mid: o.mid, headers: o.headers, expiresMs: o.expires_ms })
        .then((acked) => say(name, 'acked', acked), (error) => say(name, 'refused', failure(error)));
      return store.idle();
    case 'request':
      client.request(subject, o.data, { mid: o.mid, headers: o.headers, expiresMs: o.expires_ms, replyMs: o.reply_ms, after: o.after })
        .then((reply) => say(name, 'replied', { mid: o.mid, data: reply.value }), (error) => say(name, 'refused', failure(error)));
      return store.idle();
    case 'holds': {
      const hold = client.hold(subject, o.data);
      return hold.onChange(() => say(name, 'held', { subject: hold.subject, error: hold.error?.code }));
    }
    case 'pending':
      await store.idle();
      return say(name, 'pending', { letters: client.pending.map((p) => ({ ...letter(p), stored: p.isStored })) });
    case 'refused':
      await store.idle();
      return say(name, 'refusals', { letters: client.refused.map((r) => ({ ...letter(r), code: r.error.code, stored: r.isStored })) });
    case 'withdraw':
      return say(name, 'withdrawn', { ok: await client.withdraw(o.mid) });
    case 'dismiss':
      return client.dismiss(o.mid).catch(failed);
    case 'pause':
      return finish(name, client.pause(), o);
    case 'keep':
      handles.get(name)?.release();
      return handles.set(name, client.keepConnected());
    case 'unkeep':
      return finish(name, handles.get(name).release(), o);
    case 'network':
      return client.networkChanged();
    case 'hide':
    case 'show':
      return tab.setHidden(verb === 'hide');
    case 'resume':
      return client.resume();
    case 'close':
      return client.close();
    case 'logout':
      return say(name, 'logged_out', { ok: await client.logout().then(() => true, () => false) });
    default:
      throw new Error(`this driver has no command ${verb}`);
  }
}

for await (const line of createInterface({ input: process.stdin })) {
  await obey(JSON.parse(line));
  say('driver', 'done');
}
process.exit(0);
