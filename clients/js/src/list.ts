import type { TidewireError } from './errors.js';
import type { Message } from './message.js';
import type { Shape } from './mistakes.js';
import type { Acked, Pending, PublishOptions } from './publish.js';

/**
 * Which records a list has, and in which order.
 *
 * @example
 * k.list('/chat/7/*', { limit: 30 }); // starts with the last 30, with the mapping chat+state=messages:${room}/${id[desc]}/${key}
 */
export interface ListOptions {
  /** Only records that match, such as `state=open|paid,total>100`. The function `filter` writes such a text. */
  filter?: string;
  /**
   * `key`: by the bytes of the keys, so `10` comes before `9`. `-key`: the reverse. `-changed`: the latest change first.
   * Default: `key`. To order by a field, use a sorted mapping on the server.
   */
  order?: 'key' | '-key' | '-changed';
  /**
   * Start with this many records, at most 1,000; {@link List.more} loads as many again. New records among or before
   * the loaded ones make the list longer, and it loads more by itself when it has fewer. Default: all records.
   */
  limit?: number;
  /** The server sends at most one change of each key in this time. Default: 0, every change. */
  conflateMs?: number;
  /** `false`: the list is neither kept in the client's `store` nor filled from it. Use it for who is online. */
  store?: boolean;
}

/** @internal */
export const LIST_OPTIONS: Shape<ListOptions> = { filter: 'string', order: 'string', limit: 'number', conflateMs: 'number', store: 'boolean' };

/**
 * A list at one moment. It never changes: the next one is a new object. Records that have not changed are the same
 * objects in both, and so is `records` if none has.
 *
 * @example
 * list.subscribe(({ records, asOf }) => (asOf ? show([...records.values()]) : showSpinner()));
 */
export interface Snapshot<T = any> {
  /** The newest record of each key by subject, in the list's order. */
  readonly records: ReadonlyMap<string, Message<T>>;
  /** The list is up to date. It is false without a connection, and while the list is over ten seconds behind Kafka. */
  readonly isLive: boolean;
  /** When the records were last known to be up to date, in unix milliseconds. Undefined: they are not loaded yet. */
  readonly asOf: number | undefined;
  /** {@link List.more} may find more records. */
  readonly hasMore: boolean;
  /** Why the cluster refuses the list, which asks again, or why a page has failed. A lost network is not an error. */
  readonly error: TidewireError | undefined;
}

/**
 * The current records of a subject, kept up to date while somebody listens. It is a store for Svelte and for React's
 * `useSyncExternalStore`. Its functions need no `this`.
 *
 * @example
 * const stop = k.list<Order>('/orders/anna/*').subscribe(({ records }) => show([...records.values()]));
 */
export interface List<T = any> {
  /** Returns the latest snapshot. It does not start the list. */
  readonly get: () => Snapshot<T>;
  /**
   * Calls `listener` at once, and with each new snapshot. Returns the function that ends this. The first listener
   * starts the list, or tries again if it was refused.
   */
  readonly subscribe: (listener: (snapshot: Snapshot<T>) => void) => () => void;
  /**
   * Loads the next page as soon as the list is connected. Resolves when a snapshot has the page, or an `error`, or when
   * nobody listens any more. It never rejects.
   */
  readonly more: () => Promise<void>;
  /**
   * Publishes to a subject of this list, and resolves when a snapshot shows the result: that is the moment to drop an
   * optimistic change. It also resolves if the record is outside the filter or the loaded pages, or a newer one has replaced it.
   */
  readonly publish: (subject: string, value: T | null, options?: Omit<PublishOptions, 'ack'>) => Promise<Acked>;
  /**
   * Calls `listener` at once and after each change with what {@link List.publish} has published and no snapshot shows yet,
   * also before a reload. The oldest comes first. Returns the function that ends this.
   */
  readonly onPending: (listener: (pending: readonly Pending<T | null>[]) => void) => () => void;
  /**
   * Deletes from the device all lists that this subject covers, whatever their options. One that is live stays on the
   * screen, and is not stored until it starts anew. Rejects if the store fails.
   */
  readonly forget: () => Promise<void>;
}

/** The snapshot of every list that has not started. @internal */
export const EMPTY: Snapshot = Object.freeze({ records: new Map(), isLive: false, asOf: undefined, hasMore: false, error: undefined });
