// This module says that the console's node does not answer, and names the other nodes, whose consoles may.
import { $, element, data, put, Keyed, span } from './dom.js';
import { clock } from './times.js';

/** @typedef {{name: string, url: URL | null, state: string}} Peer */

/** @type {Map<string, Peer>} These are the nodes of the last status. An unreachable one keeps its address. */
let known = new Map();

/**
 * webAddress returns null for all but http and https, because a peer has chosen the text.
 * @type {(text: string | undefined) => URL | null}
 */
function webAddress(text) {
  try {
    const url = new URL(text);
    return ['http:', 'https:'].includes(url.protocol) ? new URL(url.origin) : null;
  } catch {
    return null;
  }
}

/** @type {(nodes: {node: string, console?: string, ready: boolean}[], unreachable: object) => void} */
export function rememberNodes(nodes, unreachable) {
  const all = [
    ...nodes.map((n) => ({ name: n.node, url: webAddress(n.console), state: n.ready ? '' : 'was not ready' })),
    ...Object.keys(unreachable).map((name) => ({ name, url: known.get(name)?.url ?? null, state: 'was unreachable' })),
  ];
  known = new Map(all.map((peer) => [peer.name, peer]));
}

/** @type {(url: URL | Location) => string} */
const originOf = (url) => url.origin.replace('//localhost:', '//127.0.0.1:');

/**
 * linkTo returns the address of a peer's console, or '' if this browser may not reach it. A node knows only where it
 * listens. If this page was not loaded from there, a proxy, a tunnel or a container's port mapping is in between.
 * @type {(peer: URL | null, own: URL | null | undefined) => string}
 */
function linkTo(peer, own) {
  if (!peer || !own || originOf(own) !== originOf(location) || peer.origin === own.origin) return '';
  const link = new URL('/console/', peer);
  if (peer.hostname === own.hostname) link.hostname = location.hostname; // The login's cookie belongs to this name.
  return link.href;
}

const rows = new Keyed($('peer-list'), () => {
  const root = element('li');
  const link = root.appendChild(element('a'));
  return { root, link, name: link.appendChild(data('')), note: root.appendChild(data('')) };
});

/** @param {string} self */
function showPeers(self) {
  const peers = [...known.values()].filter((peer) => peer.name !== self);
  $('peers').hidden = peers.length === 0;
  rows.sync(peers, (peer) => peer.name, (row, peer) => {
    const href = linkTo(peer.url, known.get(self)?.url);
    if (href) row.link.href = href;
    else row.link.removeAttribute('href');
    const notes = [!href && peer.url && `listens at ${peer.url.host}`, peer.state].filter(Boolean);
    put(row.name, peer.name);
    put(row.note, notes.length ? ` (${notes.join(', ')})` : '');
  });
}

/** @param {{since: Date | null, why: string, next: number}} failure */
export function showGone({ since, why, next }) {
  const name = $('self').textContent;
  const what = since ? `has not answered since ${clock(since)}: ${why}. The data below is stale` : `does not answer: ${why}`;
  put($('silent-why'), `${name === '…' ? 'The node' : name} ${what}. Next try in ${span(next / 1000 + 0.5)}.`);
  showPeers(name);
  $('silent').hidden = false;
}
