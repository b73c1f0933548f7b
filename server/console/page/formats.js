// Points to the formats when the live view shows a value that is not JSON, of a topic that has no format.
import { $, put } from './dom.js';

/** @type {Map<string, string>} For each listed topic or mapping without a format, this has its topic in Kafka. */
const sources = new Map();

/** @param {{topic: string, format: string, mapping?: string}[]} entries */
export function rememberFormats(entries) {
  for (const { topic, format, mapping } of entries) {
    if (format === 'by content') sources.set(topic, mapping?.split(':')[0] ?? topic);
    else sources.delete(topic);
  }
}

/** @param {import('./connection.js').Message} m */
export function suggestFormat(m) {
  const topic = (m.b64 || m.text) && sources.get(m.subject?.split('/')[1]);
  if (!topic) return;
  put($('format-hint'), `A value of ${topic} is not JSON. For Protobuf or Avro, give the topic the format protobuf:TYPE or avro:TYPE in ` +
    'TIDEWIRE_KAFKA_FORMATS, and set TIDEWIRE_SCHEMA_FILES. With a schema registry, the format is schema. ' +
    'If Avro records never have a header, prefer avro-raw:TYPE.');
  $('format-hint').hidden = false;
}
