// The console polls the status of the whole cluster, and the other modules show it.
import { $, control, put, counted } from './dom.js';
import { catalogue } from './catalogue.js';
import { showNodes, showGroups, showPartitions, bestGroups } from './cluster.js';
import { logChanges, logSilence } from './events.js';
import { showFlow, showUnknownFlow } from './flow.js';
import { rememberNodes, showGone } from './gone.js';
import { closeLogin, endLogin, login } from './login.js';
import { Poll } from './poll.js';
import { showHealth } from './problems.js';
import { Rates } from './rates.js';
import { watchSessions } from './sessions.js';
import { showTiles } from './tiles.js';
import { showTopics, showUnlisted } from './topics.js';
import './explain.js';
import './publish.js';
import './scrolling.js';

const rates = new Rates();
let ratedAt; // the time of the status from which the rates were computed

/** @type {(nodes: {ready: boolean}[], unreachable: object, groups: {leader: string}[]) => string} */
function readiness(nodes, unreachable, groups) {
  const all = nodes.length + Object.keys(unreachable).length;
  const ready = nodes.filter((n) => n.ready).length;
  const leaderless = groups.filter((g) => !g.leader).length;
  return `${ready} of ${counted(all, 'node')} ready${leaderless ? `, ${counted(leaderless, 'group')} without a coordinator` : ''}`;
}

/** @type {(why: string, headline?: string) => void} */
function showUnknown(why, headline = 'Unknown') {
  document.body.classList.add('stale');
  rates.interrupt();
  showHealth({ level: 'unknown', headline, problems: [] }, why);
  showUnknownFlow();
  showTiles(rates, []);
  for (const figure of document.querySelectorAll('[data-name=lag] bdi, [data-name="records/s"] bdi')) put(figure, '?');
}

const cluster = new Poll(() => `/status?${new URLSearchParams({ view: 'console', topic: control('filter').value.trim(), order: control('order').value })}`, 1000, {
  answer(s) {
    if (!s.health) { // The node was rolled back to a release that has another page.
      showUnknown('reload this page');
      return;
    }
    closeLogin();
    $('silent').hidden = true;
    document.body.classList.remove('stale');
    const nodes = [...(s.nodes ?? [])].sort((a, b) => (a.node < b.node ? -1 : 1));
    const unreachable = s.unreachable ?? {};
    // The node updates the status once a second. The same counters again would look like a rate of zero.
    if (s.now === undefined || s.now !== ratedAt) rates.feed({ nodes }, s.now ?? performance.now());
    ratedAt = s.now;
    const groups = bestGroups(nodes), partitions = s.partitions;
    showHealth(s.health, readiness(nodes, unreachable, groups), s.durations);
    showFlow({ ...s, nodes, unreachable }, rates);
    logChanges(nodes, unreachable, groups, partitions, s.health);
    showTiles(rates, nodes);
    showNodes(nodes, unreachable, rates, groups);
    showGroups(nodes, groups);
    showUnlisted(nodes);
    showTopics(s.topics, s.ingest, nodes);
    showPartitions(partitions, s.ingest);
    rememberNodes(nodes, unreachable);
  },
  failure({ since, why, next, status }) {
    if (status === 401) { // the node works, but wants a token
      $('silent').hidden = true;
      showUnknown('needs the admin token');
      if (polls.some((poll) => poll.since)) endLogin();
      else login(refresh);
      return;
    }
    if (since && (status === 302 || status === 403)) { // A proxy answers so when its own login has ended.
      endLogin();
      return;
    }
    logSilence(why);
    showGone({ since, why, next });
    showUnknown('not connected', 'No answer');
  },
});

const polls = [cluster, watchSessions(), catalogue];
function refresh() {
  for (const poll of polls) poll.now();
}
$('again').addEventListener('click', refresh);
for (const id of ['filter', 'order']) {
  $(id).addEventListener('input', () => {
    $('parts').closest('.scroll').scrollTop = 0;
    cluster.now();
  });
}
showUnknownFlow();
refresh();
