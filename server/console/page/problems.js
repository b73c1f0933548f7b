// Shows the node's verdict: in the header of every view, and as the overview's list of problems. Package health decides it.
import { $, element, data, put, attribute, Keyed, counted, span, textList } from './dom.js';
import { isToday } from './times.js';

/** @typedef {'ok' | 'notice' | 'degraded' | 'down' | 'unknown'} Level */
/** @typedef {{key: string, level: Level, stage: string, title: string, cause: string, effect?: string, remedy?: string, details?: string[]}} Problem */
/** @typedef {{level: Level, headline: string, problems: Problem[]}} Report */
/** @typedef {{seconds: number, at_least?: boolean}} Duration */

const MAX_DETAILS = 30;

const rows = new Keyed($('problems'), () => {
  const root = element('li');
  const head = root.appendChild(element('div', undefined, 'head'));
  const title = head.appendChild(element('h3')).appendChild(data(''));
  const since = head.appendChild(element('span', '', 'since dim'));
  const effect = root.appendChild(element('p'));
  const facts = root.appendChild(element('dl'));
  const [cause, remedy] = ['Cause', 'Remedy'].map((name) => {
    const fact = facts.appendChild(element('div'));
    fact.append(element('dt', name));
    return fact.appendChild(element('dd')).appendChild(data('', name.toLowerCase()));
  });
  const details = root.appendChild(element('details'));
  const summary = details.appendChild(element('summary'));
  return { root, title, since, effect, cause, remedy, details, summary, showDetails: textList(details.appendChild(element('ul'))) };
});

/** @type {(report: Report) => string} */
function summaryOf({ level, problems }) {
  const serious = counted(problems.filter((p) => p.level !== 'notice').length, 'problem');
  switch (level) {
    case 'ok': return 'Yes. The nodes read every topic from Kafka.';
    case 'notice': return `Yes. The nodes read every topic from Kafka, and have ${counted(problems.length, 'notice')}.`;
    case 'degraded': return `${serious} may delay or stop some of it.`;
    case 'down': return 'No. New records do not reach the apps.';
    default: return 'This node cannot tell at the moment. The console of another node may know.';
  }
}

/**
 * sinceText counts back from this computer's clock, which may differ from the node's.
 * @type {(duration: Duration | undefined) => string}
 */
function sinceText(duration) {
  if (!duration) return '';
  const start = new Date(Date.now() - 1000 * duration.seconds);
  const minute = start.toLocaleTimeString(undefined, { timeStyle: 'short' });
  const when = isToday(start) ? minute : `${start.toLocaleDateString()} ${minute}`;
  return duration.at_least ? `for at least ${span(duration.seconds)}, since ${when} or earlier` : `for ${span(duration.seconds)}, since ${when}`;
}

/**
 * @param {Report} report
 * @param {string} nodes A few words on the nodes, for the header.
 * @param {Record<string, Duration>} [durations] How long each problem has lasted, by its key.
 */
export function showHealth(report, nodes, durations = {}) {
  const isFine = report.level === 'ok' || report.level === 'notice';
  attribute($('status'), 'data-level', isFine ? 'ok' : report.level);
  put($('headline'), report.headline);
  put($('health'), nodes);
  put($('summary'), summaryOf(report));
  document.title = isFine ? 'Tidewire console' : `${report.headline} – Tidewire console`;
  rows.sync(report.problems, (p) => p.key, (row, p) => {
    const details = p.details ?? [];
    attribute(row.root, 'data-level', p.level);
    for (const name of ['title', 'effect', 'cause', 'remedy']) put(row[name], p[name] ?? '');
    put(row.since, sinceText(durations[p.key]));
    row.remedy.closest('div').hidden = !p.remedy;
    row.details.hidden = details.length === 0;
    put(row.summary, `${counted(details.length, 'related message')}${details.length > MAX_DETAILS ? `, first ${MAX_DETAILS} shown` : ''}`);
    row.showDetails(details.slice(0, MAX_DETAILS));
  });
}
