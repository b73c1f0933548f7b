// The overview shows one problem for each thing that is wrong with a real Kafka.
import { shows } from './consolelib.mjs';

/** @type {Record<string, Record<string, string | RegExp>>} */
const OVERVIEWS = {
  healthy: { '#status': /^\[ok\] Data flows/, '#problems h3': '' },
  refusedLogin: {
    '#status': /^\[down\] No data flows/,
    '#problems h3': 'Kafka refuses the login of n1',
    '#problems .remedy': /^Correct the credentials/,
  },
  missingACLs: {
    '#status': /^\[degraded\]/,
    '#problems h3': "Topic hidden is missing, or Kafka's ACLs hide it|Partitions of unreadable cannot be read",
    '#problems .remedy': /the ACLs.*\|.*a missing permission/,
  },
  lostBroker: {
    '#status': /^\[degraded\]/,
    '#problems h3': 'Partitions have no broker that answers',
    '#problems .cause': /^partition 0 of topic orders cannot be read/,
    '#problems .remedy': /^Start the broker/,
  },
};

/** @param {import('./lib.mjs').It} it */
export async function run(it) {
  const page = await it.page(await it.browser(), it.args.admin);
  await shows(it, page, OVERVIEWS[it.args.part]);
  await it.shot(page, `console-kafka-${it.args.part}`);
}
