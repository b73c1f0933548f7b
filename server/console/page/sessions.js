import { $, control, element, put, Keyed, count, counted, span } from './dom.js';
import { Poll } from './poll.js';

// The sessions of this node, the furthest behind first, a page at a time.
const PAGE = 25, MOST = 1000;
let offset = 0;

const rows = new Keyed($('session-list'), () => {
  const root = element('li');
  const details = root.appendChild(element('details'));
  const summary = details.appendChild(element('summary'));
  const remote = summary.appendChild(element('bdi', '', 'remote'));
  const user = summary.appendChild(element('bdi', '', 'dim'));
  const own = summary.appendChild(element('span', 'console', 'pill idle'));
  const lag = summary.appendChild(element('span', '', 'lag'));
  const blocked = summary.appendChild(element('span', 'blocked', 'pill off'));
  const subs = summary.appendChild(element('span', '', 'dim'));
  const since = summary.appendChild(element('span', '', 'dim'));
  const id = details.appendChild(element('p', '', 'dim id'));
  const list = details.appendChild(element('ul', undefined, 'subjects'));
  return { root, remote, user, own, lag, blocked, subs, since, id, list: new Keyed(list, makeSub) };
});

function makeSub() {
  const root = element('li');
  const subject = root.appendChild(element('bdi', '', 'subject'));
  const lag = root.appendChild(element('span', '', 'lag'));
  const how = root.appendChild(element('bdi', '', 'dim'));
  return { root, subject, lag, how };
}

const behind = (n) => (n > 0 ? `${count(n)} behind` : 'no backlog');

function show(page) {
  put($('self'), page.node);
  put($('sessions-count'), `on ${page.node}: ${count(page.connections)} connected, ${count(page.behind)} behind, ${count(page.blocked)} blocked`);
  rows.sync(page.sessions, (s) => s.id, (row, s) => {
    put(row.remote, s.remote);
    put(row.user, s.user ?? '');
    row.own.hidden = !s.console;
    put(row.lag, behind(s.lag));
    row.lag.classList.toggle('bad', s.lag > 0);
    row.blocked.hidden = !s.blocked;
    put(row.subs, `${s.stream ? 'SSE, ' : ''}${counted(s.subscriptions, 'subscription')}`);
    put(row.since, `for ${span((page.now - s.since) / 1000)}`);
    put(row.id, `session ${s.id}, since ${new Date(s.since).toLocaleString()}` + (s.subscriptions > s.furthest.length ? `; its ${counted(s.furthest.length, 'subscription')} furthest behind:` : ''));
    row.list.sync(s.furthest, (f, i) => i, (r, f) => {
      put(r.subject, f.subject + (f.cut ? '…' : ''));
      put(r.lag, behind(f.lag));
      put(r.how, [f.state && 'with state', f.filter && `filter ${f.filter}`, f.partitions > 1 && `${f.partitions} partitions`, f.from_kafka && 'from Kafka'].filter(Boolean).join(', '));
    });
  });
  const end = offset + page.sessions.length;
  put($('sessions-note'), noteOf(page, end));
  $('newer').parentElement.hidden = offset === 0 && page.found <= PAGE;
  control('newer').disabled = offset === 0;
  control('older').disabled = end >= Math.min(page.found, MOST);
}

const searched = () => control('sessions-user').value.trim();

/** @type {(page: {found: number, node: string}, end: number) => string} */
function noteOf({ found, node }, end) {
  if (end > offset) {
    const rest = end >= MOST && found > end ? `. Only the first ${count(MOST)} are listed: search for a user to find the others.` : '';
    return `${count(offset + 1)}–${count(end)} of ${count(found)}, furthest behind first${rest}`;
  }
  if (offset) return 'No more sessions.';
  return searched() ? `No session of such a user on ${node}. Explain also asks the other voters.` : 'No clients on this node yet.';
}

export function watchSessions() {
  const poll = new Poll(() => `/sessions?limit=${PAGE}&offset=${offset}&subscriptions=20&user=${encodeURIComponent(searched())}`, 2000, {
    answer: show,
    failure: () => put($('sessions-count'), 'not up to date'),
  });
  const turn = (by) => {
    offset = Math.min(Math.max(0, offset + by), MOST - PAGE);
    $('session-list').scrollTop = 0;
    poll.now();
  };
  $('newer').addEventListener('click', () => turn(-PAGE));
  $('older').addEventListener('click', () => turn(PAGE));
  $('sessions-user').addEventListener('input', () => turn(-offset));
  return poll;
}
