// All views count topics and partitions as the overview's box for Kafka does. What else a list has is counted apart.
import { count, counted } from './dom.js';

/** This text replaces the counts, which would be 0 although Kafka has topics. */
export const KAFKA_UNKNOWN = 'unknown, because Kafka has not listed its topics yet';

/** @type {(read: number, others: (string | 0 | false)[]) => string} */
const plus = (read, others) => [count(read), ...others.filter(Boolean)].join(' + ');

/** @type {(shown: number, found: number) => string} */
const cut = (shown, found) => (shown < found ? `, first ${shown} shown` : '');

/**
 * topicCount describes a list of which the first `shown` are there. The cluster reads `read` of all from Kafka.
 * @type {(counts: {all: number, read: number, mappings: number, shown: number}) => string}
 */
export function topicCount({ all, read, mappings, shown }) {
  const unread = all - read - mappings;
  return plus(read, [mappings && counted(mappings, 'mapping'), unread > 0 && `${count(unread)} not read`]) + cut(shown, all);
}

/**
 * partitionCount describes the list of partitions, which lacks those of `read` that no node has started to read.
 * @type {(list: {all: number, found: number, mapped: number, unread: number, shown: object[]},
 *   read: number) => string}
 */
export function partitionCount({ all, found, mapped, unread, shown }, read) {
  const listed = (found < all ? `, ${count(found)} match` : '') + cut(shown.length, found);
  const unstarted = read - (all - mapped - unread);
  return plus(read, [mapped && `${count(mapped)} of mappings`, unread && `${count(unread)} not read`]) +
    (unstarted > 0 ? `, ${count(unstarted)} not started` : '') + listed;
}
