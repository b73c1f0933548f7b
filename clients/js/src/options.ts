import type { Shape } from './mistakes.js';
import type { Store } from './store.js';

/**
 * The part of the WebSocket interface that the client uses. It exists in browsers, React Native, Node.js and the
 * package `ws`.
 *
 * @example
 * import WebSocket from 'ws';
 * const k = new Tidewire({ nodes, WebSocket });
 */
export interface WebSocketLike {
  onopen?: ((event: any) => void) | null;
  onmessage: ((event: any) => void) | null;
  onclose: ((event: any) => void) | null;
  onerror: ((event: any) => void) | null;
  readonly readyState?: number;
  send(frame: string): void;
  close(code?: number): void;
  /** Only the package `ws` has this method. */
  terminate?(): void;
}

/**
 * How to reach a cluster. Only `nodes` is required.
 *
 * @example
 * const options: Options = {
 *   nodes: ['wss://a.example.com', 'wss://b.example.com'],
 *   token: async () => {
 *     const r = await fetch('/session/token');
 *     if (r.status === 401) return null; // nobody is logged in
 *     if (!r.ok) throw new Error(`no token: ${r.status}`); // asked again later
 *     return r.text();
 *   },
 * };
 */
export interface Options {
  /**
   * The client addresses of the cluster's nodes. Each is a host with or without a port, such as `location.host`, or a
   * URL such as `wss://…` or `https://…`. For a proxy use a URL such as `https://example.com/live/`, to which `ws` is
   * added. A `wss://…` URL with a path is used unchanged.
   */
  nodes: string[];
  /**
   * A token, or a function that returns one. All tokens must belong to the same user. The function is called before
   * each connection, before the last token expires, and when the server refuses an op because it needs a token. One call
   * runs at a time, unless it hangs: it is called again after a minute, or after five seconds if the client resumes or
   * its network changes. `null`, `undefined` and an empty string mean that there is no token. The client never sends a
   * token in a URL.
   */
  token?: string | null | (() => string | null | undefined | Promise<string | null | undefined>);
  /** The WebSocket to use instead of the environment's, such as that of the package `ws`. */
  WebSocket?: new (url: string, protocol: string) => WebSocketLike;
  /**
   * Try the nodes in the order given. By default the client chooses each one at random, so that many clients spread over
   * the cluster.
   */
  inOrder?: boolean;
  /**
   * How long a page may be hidden before the client closes its connection. It stays connected while a publish waits
   * or a handle is held, and connects again when the page is visible again. `Infinity`: the connection stays open.
   * Default: 60,000.
   */
  hiddenMs?: number;
  /** How many publishes may wait for their acknowledgement. One more fails with `queue_full`. Default: 1,000. */
  maxPublishes?: number;
  /** How many bytes these publishes may have together. Default: 8 MiB. */
  maxPublishBytes?: number;
  /**
   * The largest number of connections. One serves all subscriptions, unless those to one topic differ in `state`,
   * `filter` or `left`, or lists have the same records. If there would be too many, `subscribe` throws an error with
   * the code `connections`, and a list has it as its `error`. A loop that was too slow continues on another connection
   * if other subscriptions receive the same records. Default: no limit, but slow loops open none beyond the fourth.
   * If the limit allows it, a subscription also avoids the connection of a wider one with a longer `conflateMs`.
   */
  maxConnections?: number;
  /**
   * Where to keep lists and waiting publishes. A list is then shown at once, also without a network, and loads only
   * what has changed. Publishes are sent even after a reload. {@link Tidewire.logout} deletes both.
   */
  store?: Store;
  /**
   * The user's id. Each key has its own part of the `store`. It is required with `token` and `store`. Without it, the
   * client stops using the store when a node names a user, as after a login by a cookie.
   */
  storeKey?: string;
  /**
   * How many characters the stored lists may have. Those that are used least are deleted. Default: 50 million, and 4 million
   * in AsyncStorage, which on Android has 6 MB for the whole app.
   */
  maxStoreBytes?: number;
  /**
   * Where the backend writes its replies to this user's requests, such as `subject('replies', user.id)`. A reply has this
   * subject, a slash, and the request's message id. The topic must have a state.
   */
  replies?: string;
  /** Limits the time from dialling to the server's welcome. Default: 10,000. */
  connectTimeoutMs?: number;
  /** The start value of the exponential backoff (with full jitter) between connections. Default: 250. */
  backoffBaseMs?: number;
  /** The longest wait of the backoff. Default: 20,000. */
  backoffCapMs?: number;
}

/** @internal */
export const OPTIONS: Shape<Options> = {
  nodes: 'object', token: 'string or function', WebSocket: 'function', inOrder: 'boolean', hiddenMs: 'number', maxPublishes: 'number',
  maxPublishBytes: 'number', maxConnections: 'number', store: 'object', storeKey: 'string or number', maxStoreBytes: 'number', replies: 'string',
  connectTimeoutMs: 'number', backoffBaseMs: 'number', backoffCapMs: 'number',
};

/** The options with every default filled in. @internal */
export type Settings = Required<Omit<Options, 'token' | 'WebSocket' | 'store'>> & Pick<Options, 'token' | 'WebSocket' | 'store'>;

/** Recognizes React Native's AsyncStorage by its batch read: `multiGet` up to version 2, and `getMany` from version 3. */
const isAsyncStorage = (store: Store | undefined): boolean => !!store && ('multiGet' in store || 'getMany' in store);

/** @internal */
export const NEEDS_STORE_KEY = "a store needs a storeKey when users log in: pass the user's id";

/** Checks the options; throws a TypeError that says what would be right. @internal */
export function settings(o: Options): Settings {
  if (!Array.isArray(o?.nodes) || !o.nodes.length) throw new TypeError('nodes: name at least one');
  for (const name of ['getItem', 'setItem', 'removeItem', 'getAllKeys'] as const) {
    if (o.store && !o.store[name]) throw new TypeError(`the store has no ${name}: pass indexedDBStore() or AsyncStorage`);
  }
  if (o.store && o.token && (o.storeKey ?? '') === '') throw new TypeError(NEEDS_STORE_KEY);
  if (!/^(\/.+)?$/s.test(o.replies ?? '') || /\/\*?$/.test(o.replies ?? '')) throw new TypeError(`replies is ${o.replies}: pass a subject such as "/replies/anna"`);
  return {
    inOrder: false, hiddenMs: 60_000, maxPublishes: 1000, maxPublishBytes: 8 << 20, maxConnections: Infinity, connectTimeoutMs: 10_000,
    backoffBaseMs: 250, backoffCapMs: 20_000, replies: '', maxStoreBytes: isAsyncStorage(o.store) ? 4e6 : 50e6,
    ...Object.fromEntries(Object.entries(o).filter(([, v]) => v != null)),
    nodes: o.nodes.map(nodeURL),
    storeKey: String(o.storeKey ?? ''),
  };
}

/** Returns the URL to dial for an entry of `nodes`. @internal */
export function nodeURL(node: string): string {
  const m = /^(?:(ws|http)(s?):\/\/)?([^\s/?#@]*[^\s/?#@:])(\/[^\s?#]*)?$/.exec(`${node ?? ''}`.trim());
  if (!m) throw new TypeError(`node ${JSON.stringify(node)} is neither host:port nor a URL such as wss://host`);
  const page = (globalThis as { location?: { protocol?: string } }).location?.protocol;
  // A host without a port is usually the location.host of a page in production. So use TLS, unless the page has none.
  const secure = m[1] ? m[2] : page === 'https:' || (page !== 'http:' && !/:\d+$/.test(m[3] as string)) ? 's' : '';
  return `ws${secure}://${m[3]}${(m[4] ?? '/').replace(m[1] === 'ws' ? /^\/$/ : /\/$/, '/ws')}`;
}
