// The list of what has changed since the page was opened.
import { $, element, data, counted } from './dom.js';
import { timeElement } from './times.js';

let previous = null; // the status to which logChanges compares the next one
let isSilent = false; // The last request for the status has failed.

function logEvent(...parts) {
  const li = element('li');
  li.append(timeElement(new Date()), ...parts);
  $('events').prepend(li);
  while ($('events').childElementCount > 50) $('events').lastChild.remove();
}

/**
 * logSilence marks the start of a time of which the list knows nothing.
 * @param {string} why
 */
export function logSilence(why) {
  if (!isSilent) logEvent('No answer: ', data(why, 'dim'));
  isSilent = true;
}

/**
 * logProblems names the problems that have come or gone, because the overview shows only the current ones.
 * It compares keys, because a title may have a count that changes while the problem lasts.
 * @type {(before: import('./problems.js').Problem[], now: import('./problems.js').Problem[]) => void}
 */
function logProblems(before, now) {
  const lacking = (problems, others) => problems.filter((p) => !others.some((other) => other.key === p.key));
  for (const p of lacking(before, now)) logEvent('no longer reported: ', data(p.title));
  for (const p of lacking(now, before).reverse()) logEvent(data(p.title), ': ', data(p.cause, 'dim'));
}

// logChanges lists what has changed since the last status: nodes, coordinators, epochs, partitions, problems.
export function logChanges(nodes, unreachable, groups, partitions, { headline, problems }) {
  const now = {
    headline,
    problems,
    nodes: new Map([...nodes.map((n) => [n.node, n.ready ? 'ready' : 'not ready']), ...Object.keys(unreachable).map((n) => [n, 'unreachable'])]),
    leaders: new Map(groups.map((g) => [g.group, g.leader])),
    epochs: partitions.epochs,
    partitions: partitions.all,
  };
  const why = (name) => {
    const text = unreachable[name] ?? (nodes.find((n) => n.node === name)?.not_ready ?? []).join('; ');
    return text ? [': ', data(text, 'dim')] : [];
  };
  if (previous) {
    for (const [n, state] of now.nodes) {
      if (previous.nodes.get(n) === state) continue;
      if (unreachable[n]?.startsWith(`${n} does not answer`)) logEvent(data(unreachable[n]));
      else logEvent(data(n), ` is ${state}`, ...why(n));
    }
    for (const [g, leader] of now.leaders) {
      const was = previous.leaders.get(g);
      if (was !== leader) logEvent(`group ${g}: `, data(was || 'none'), ' → ', data(leader || 'none'));
    }
    const epochs = now.epochs - previous.epochs, appeared = now.partitions - previous.partitions;
    if (epochs > 0) logEvent(data(partitions.last_epoch), `${epochs > 1 ? ` and ${counted(epochs - 1, 'more partition')}` : ''} began a new epoch`);
    if (appeared > 0) logEvent(counted(appeared, 'new partition'));
  } else {
    logEvent('watching');
  }
  logProblems(previous?.problems ?? [], problems);
  if (isSilent || (previous && headline !== previous.headline)) logEvent(headline);
  isSilent = false;
  previous = now;
}
