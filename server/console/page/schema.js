// Shows the schema of a topic's values next to the forms that try it.
import { $, control, put } from './dom.js';
import { request } from './request.js';

const TIMEOUT = 8000;
const MOST = 20000; // characters of all types
let topic = '';

// typeOf describes a JSON Schema in a few words.
function typeOf(s) {
  if (s.$ref) return s.$ref.slice(s.$ref.lastIndexOf('/') + 1);
  if (s.enum) return s.enum.map((v) => JSON.stringify(v)).join(' | ');
  if (s.const !== undefined) return JSON.stringify(s.const);
  if (s.anyOf) return s.anyOf.map(typeOf).join(' | ');
  if (s.allOf) return s.allOf.map(typeOf).join(' & ');
  if (s.properties) return `{ ${fieldsOf(s).join(', ')} }`;
  if (s.additionalProperties) return `{ [key]: ${typeOf(s.additionalProperties)} }`;
  if (s.items) return `(${typeOf(s.items)})[]`;
  const type = [s.type ?? 'any'].flat().join(' | '), form = s.format ?? s.contentEncoding;
  return form ? `${type} (${form})` : type;
}

const fieldsOf = (s) => Object.entries(s.properties).map(([name, p]) => `${name}${s.required?.includes(name) ? '' : '?'}: ${typeOf(p)}`);

function textOf({ root, types }) {
  const names = [root, ...Object.keys(types).filter((name) => name !== root)];
  const text = names.map((name) => (types[name].properties ? [name, ...fieldsOf(types[name])].join('\n  ') : `${name}: ${typeOf(types[name])}`)).join('\n\n');
  return text.length > MOST ? `${text.slice(0, MOST)}…` : text;
}

export async function showSchema(subject) {
  const selected = subject.split('/')[1] ?? '';
  if (selected === topic) return;
  topic = selected;
  const model = await request(`/console/schema?topic=${encodeURIComponent(selected)}`, TIMEOUT).catch(() => undefined);
  if (topic !== selected) return; // another topic was selected since
  if (!model) topic = ''; // so that it is requested again the next time
  $('schema').hidden = !model?.root;
  if (!model?.root) return;
  put($('schema-topic'), selected);
  put($('schema-types'), textOf(model));
}

for (const id of ['sub-subject', 'pub-subject']) $(id).addEventListener('change', () => showSchema(control(id).value));
