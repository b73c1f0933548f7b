// The search: why a user has a record or lacks it, as tidectl explain says it.
import { $, control, element, data, put } from './dom.js';
import { request } from './request.js';

const TIMEOUT = 30000;
let asked = 0; // an answer counts only if no later question was asked

function show(sentence, facts = [], fine = false) {
  put($('verdict'), sentence);
  $('verdict').classList.toggle('fine', fine);
  $('facts').replaceChildren(...facts.flatMap((f) => {
    const dd = element('dd');
    dd.append(data(f.text));
    return [element('dt', f.about), dd];
  }));
}

$('ask').addEventListener('submit', async (event) => {
  event.preventDefault();
  const own = ++asked;
  show('Looking in Kafka and on all nodes…', [], true);
  try {
    // Neither field is trimmed, because a key or a user's name may end in a space.
    const query = new URLSearchParams({ subject: control('ask-subject').value, user: control('ask-user').value });
    const report = await request(`/explain?${query}`, TIMEOUT);
    if (own === asked) show(report.sentence, [...report.record, ...report.sessions], report.cause === 'sent' && !report.unchecked);
  } catch (err) {
    if (own === asked) show(`${err.status < 500 ? 'Refused' : 'No answer'}: ${err.message}`);
  }
});
