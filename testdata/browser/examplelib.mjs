// What the scenarios of the examples share.
import { once } from 'node:events';
import { createServer } from 'node:http';

// These are the answers of a network or a proxy that fails without refusing the connection.
const FAULTS = {
  'no answer': () => {},
  'half an answer': (response) => response.writeHead(200, { 'content-length': 1000 }).write('<!doctype html>'),
  'Bad Gateway': (response) => response.writeHead(502).end('Bad Gateway'),
  'a new page whose script redirects to a login': (response) => {
    if (/\.(js|css)$/.test(response.req.url)) response.writeHead(302, { location: '/login' }).end();
    else response.writeHead(200, { 'content-type': 'text/html' }).end('<!doctype html><script src="/main.js"></script><script src="/app.js"></script>');
  },
};

/**
 * underFaults calls check with the name of each fault, while a server with that fault has the port of a relay. The
 * relay must be down.
 * @type {(network: {url: string}, check: (fault: string) => Promise<void>) => Promise<void>}
 */
export async function underFaults(network, check) {
  for (const [name, answer] of Object.entries(FAULTS)) {
    const server = createServer((_, response) => answer(response));
    await once(server.listen(Number(new URL(network.url).port), '127.0.0.1'), 'listening');
    try {
      await check(name);
    } catch (cause) {
      throw new Error(`${name}: ${cause.message}`, { cause });
    } finally {
      server.close();
      server.closeAllConnections();
    }
  }
}

/**
 * withLongWait lets an example's worker, built or not, wait for a minute, and keeps its length. After its usual three
 * seconds it shows its copy, so a pause of the machine would hide the page that a scenario waits for.
 * @type {(text: string) => string}
 */
export function withLongWait(text) {
  if (!/worker of (helpdesk|my-orders)/.test(text)) return text;
  return text.replace(/\b3e3\b/, '6e4').replace(/\b3000\b/, '60e3');
}

/**
 * passWithLongWait applies withLongWait to the pieces of a relay.
 * @type {(piece: Buffer, client: import('node:net').Socket) => boolean}
 */
export function passWithLongWait(piece, client) {
  client.write(withLongWait(piece.toString('latin1')), 'latin1');
  return false;
}

/** setForeignCookies runs in a page, and sets cookies whose names end like those of the examples' backends. */
export function setForeignCookies() {
  for (const name of ['_shop_session', 'last_login']) document.cookie = `${name}=another-app`;
}

/** This matches a date in the forms that an English browser writes. */
export const DATE = /\d+\/\d+\/\d{4}|\w{3} \d+, \d{4}/;
