// The list of topics and mappings, with real subjects that open the live view.
import { $, control, element, data, put, Keyed, textList } from './dom.js';
import { setClientPort } from './code.js';
import { KAFKA_UNKNOWN, topicCount } from './counts.js';
import { rememberFormats } from './formats.js';
import { Poll } from './poll.js';
import { hasState, watch } from './subscribe.js';
import { currentView } from './views.js';

/**
 * @typedef {object} Entry
 * @property {string} topic
 * @property {string} format
 * @property {boolean} subscribe
 * @property {boolean} publish
 * @property {boolean} state
 * @property {string} [mapping]
 * @property {string} [missing]
 * @property {string} [fields]
 * @property {string[]} [samples]
 */

const SAMPLE_LIFETIME = 30000; // Samples of recent records are kept for this many milliseconds.

const rows = new Keyed($('catalogue'), (/** @type {Entry} */ entry) => {
  const root = element('li');
  root.appendChild(element('h4')).append(data(entry.topic));
  const row = {
    root, samples: [], sampledAt: 0,
    showTags: textList(root.appendChild(element('ul', undefined, 'tags'))),
    template: root.appendChild(element('code', '', 'template')),
    subjects: new Keyed(root.appendChild(element('div', undefined, 'samples')), (subject) => {
      const button = element('button');
      button.append(data(subject));
      button.addEventListener('click', () => watch(subject));
      return { root: button };
    }),
    note: root.appendChild(element('p', '', 'dim')),
  };
  return row;
});

/** @type {(entry: Entry) => string[]} */
function tagsOf(entry) {
  if (entry.missing) return ['missing'];
  return [entry.mapping && 'mapping', `format: ${entry.format}`, entry.state && 'state', entry.publish ? 'takes publishes' : 'read-only'].filter(Boolean);
}

/** @type {(entry: Entry, hasSamples: boolean) => string} */
function noteOf(entry, hasSamples) {
  if (entry.missing) return entry.missing;
  if (!entry.subscribe) return 'Apps cannot subscribe to it.';
  return [!hasSamples && 'No recent record gives a sample subject.', entry.fields && `Apps see only these fields: ${entry.fields}`].filter(Boolean).join(' ');
}

/**
 * updateSamples keeps buttons from changing while they are in use. It also keeps those of a topic without a state for
 * a while, because a busy one has other samples in each answer. A state's samples change only if its keys do.
 * @type {(row: {subjects: Keyed, samples: string[], sampledAt: number}, entry: Entry) => void}
 */
function updateSamples(row, entry) {
  const samples = entry.samples ?? [], now = performance.now();
  const isInUse = row.subjects.root.matches(':hover, :focus-within');
  const isRecent = !entry.state && samples.length > 0 && now - row.sampledAt < SAMPLE_LIFETIME;
  const kept = entry.subscribe && (isInUse || isRecent) ? row.samples : [];
  if (kept.length === 0) row.sampledAt = now;
  row.samples = [...new Set([...kept, ...samples])].slice(0, Math.max(kept.length, samples.length));
}

/** @typedef {{found: number, read: number, mappings: number, shown: Entry[]}} Found */

/** @param {Found & {client: string, tls: boolean, tokens: boolean, kafka_unknown?: boolean}} listing */
function show(listing) {
  const { found, read, mappings, shown, kafka_unknown: isUnknown } = listing;
  setClientPort(listing);
  rememberFormats(shown);
  $('token-field').hidden = !listing.tokens;
  const matching = control('catalogue-filter').value.trim() ? 'matching: ' : '';
  const counts = topicCount({ all: found, read, mappings, shown: shown.length });
  put($('catalogue-count'), isUnknown ? KAFKA_UNKNOWN : matching + counts);
  rows.sync(shown, (entry) => entry.topic, (row, entry) => {
    hasState.set(entry.topic, entry.state);
    updateSamples(row, entry);
    row.root.classList.toggle('missing', Boolean(entry.missing));
    row.showTags(isUnknown ? [] : tagsOf(entry));
    put(row.template, entry.mapping ? `${entry.topic} = ${entry.mapping}` : '');
    row.subjects.sync(entry.subscribe ? [`/${entry.topic}/*`, ...row.samples] : [], (subject) => subject, () => {});
    put(row.note, isUnknown ? 'It waits for Kafka.' : noteOf(entry, row.samples.length > 0));
  });
}

export const catalogue = new Poll(() => `/console/topics?${new URLSearchParams({ topic: control('catalogue-filter').value.trim() })}`, 3000, {
  answer: show,
  failure: ({ why }) => put($('catalogue-count'), `not up to date: ${why}`),
  isWanted: () => currentView() === 'topics',
});

/** @param {string} topic */
export function findTopic(topic) {
  control('catalogue-filter').value = topic;
}

$('catalogue-filter').addEventListener('input', () => {
  $('catalogue').scrollTop = 0;
  catalogue.now();
});
addEventListener('hashchange', () => catalogue.now());
