/**
 * A list as a collection of TanStack DB.
 *
 * @packageDocumentation
 */
import type { CollectionConfig } from '@tanstack/db';
import type { List, Message, Pending, Snapshot } from './index.js';

/**
 * How the records of a list become the rows of a collection.
 *
 * @example
 * const options: CollectionOptions<Order, string> = { list: k.list('/orders/*'), getKey: (o) => o.id, getSubject: (o) => subject('orders', o.id) };
 */
export interface CollectionOptions<T extends object, K extends string | number> {
  /** The list. Its values are the rows; those that are not JSON objects are left out. */
  list: List<T>;
  /** Returns the key of a row in the collection. */
  getKey: (row: T) => K;
  /** Returns the subject to which a new row is published. Without it, rows can be updated and deleted, but not inserted. */
  getSubject?: (row: T) => string;
  /**
   * Asks the backend for each write, instead of publishing rows. If it throws, the write is rolled back. Otherwise the
   * optimistic row stays until the list's row has changed, or until the returned function accepts that row, but for at
   * most five seconds: a reply may come before the row, and a request may change nothing.
   */
  request?: (write: Write<T, K>) => Promise<((row: T | undefined) => boolean) | void>;
  /** The collection's name in TanStack DB. */
  id?: string;
}

/**
 * An insert, update or delete of a collection.
 *
 * @example
 * const request = async ({ key, changes }: Write<Order, string>) => void (await k.request(subject('commands', key), changes));
 */
export interface Write<T, K> {
  readonly type: 'insert' | 'update' | 'delete';
  readonly key: K;
  /** The row as the user wants it; for a delete, as it was. */
  readonly row: T;
  /** The fields that an update changes. */
  readonly changes: Partial<T>;
}

const ROW_MS = 5000; // how long an optimistic row outlives the reply to its request

type Row<T> = Message<T> | Pending<T>;

const isRow = ({ value }: Row<unknown>): boolean => !!value && typeof value === 'object' && !(value instanceof Uint8Array);

/** TanStack DB adds fields of its own to the rows that it gives out. */
const ownFields = (row: object): object =>
  Object.fromEntries(Object.entries(row).filter(([name]) => !/^\$(synced|origin|key|collectionId|hasPendingWrites)$/.test(name)));

type Fields = Record<string, unknown>;

/** Arrays are left out: their elements have no names by which two changes could be told apart. */
const hasFields = (value: any): value is Fields => Object.prototype.toString.call(value) === '[object Object]' && typeof value.toJSON !== 'function';

const textOf = (value: unknown): string => JSON.stringify(value, (_, v: unknown) => (typeof v === 'bigint' ? `${v}n` : v));

/** Returns `latest` with the changes from `before` to `after`. TanStack DB's own `changes` has whole nested objects. */
function rebased(latest: unknown, before: unknown, after: unknown): unknown {
  if (textOf(before) === textOf(after)) return latest;
  if (!hasFields(latest) || !hasFields(before) || !hasFields(after)) return after;
  const names = Object.keys({ ...latest, ...after });
  const member = (fields: Fields, name: string): unknown => Object.getOwnPropertyDescriptor(fields, name)?.value;
  return Object.fromEntries(names.map((name) => [name, rebased(member(latest, name), member(before, name), member(after, name))]));
}

/**
 * Returns the options for `createCollection`. The collection follows the list. Its `insert`, `update` and `delete`
 * publish, and the optimistic row stays until the list has the record, or the publish is refused. An update
 * keeps what it does not change, or is refused: see the option `edits` of a publish. With `request`, they ask the backend.
 *
 * @example
 * const orders = createCollection(tidewireCollectionOptions({ list: k.list<Order>('/orders/anna/*'), getKey: (order) => order.id }));
 */
export function tidewireCollectionOptions<T extends object, K extends string | number = string | number>(
  { list, getKey, getSubject, request, id }: CollectionOptions<T, K>,
): CollectionConfig<T, K, never, { more: () => Promise<void> }> & { schema?: never } {
  let synced = new Map<K, Row<T>>();
  const ask = async (write: Write<T, K>): Promise<void> => {
    const before = synced.get(write.key);
    const accepts = await request?.(write);
    let timer: ReturnType<typeof setTimeout> | undefined;
    let stop: (() => void) | undefined;
    await new Promise<void>((resolve) => {
      timer = setTimeout(resolve, ROW_MS);
      // The collection has listened first, so `synced` has each snapshot by now.
      stop = list.subscribe(() => {
        const now = synced.get(write.key);
        if (accepts ? accepts(now?.value) : now !== before) resolve();
      });
    });
    clearTimeout(timer);
    stop?.();
  };
  const write: NonNullable<CollectionConfig<T, K>['onUpdate']> = async ({ transaction }) => {
    // Find all subjects first, so that nothing is published if one is missing.
    const writes = transaction.mutations.map(({ key, type, original, modified, changes }) => {
      if (request) return () => ask({ type, key, row: ownFields(modified) as T, changes: ownFields(changes) });
      const latest = synced.get(key);
      const subject = latest?.subject ?? getSubject?.(modified);
      if (!subject) throw new TypeError('pass getSubject to tidewireCollectionOptions to insert rows');
      if ((type as string) === 'delete') return () => list.publish(subject, null);
      if (type !== 'update' || !latest) return () => list.publish(subject, ownFields(modified) as T);
      // While a write is under way, the collection does not show what others have changed. The list does.
      const changed = Object.entries(changes).map(([name, after]) => [name, rebased((latest.value as Fields)[name], (original as Fields)[name], after)]);
      const row = ownFields({ ...latest.value, ...Object.fromEntries(changed) }) as T;
      return () => list.publish(subject, row, { edits: { json: latest.json, headers: latest.headers ?? {} } });
    });
    await Promise.all(writes.map((publish) => publish()));
  };
  return {
    id,
    getKey,
    onInsert: write as never,
    onUpdate: write,
    onDelete: write as never,
    utils: { more: list.more },
    sync: {
      rowUpdateMode: 'full',
      sync: ({ begin, write: put, commit, markReady, markError }) => {
        synced = new Map();
        let isReady = false;
        let hasFailed = false;
        let records: Snapshot<T>['records'] = new Map();
        let pending = new Map<string, Pending<T | null>>(); // by subject. TanStack DB forgets its optimistic rows at a reload.
        const rowsOf = (subjects: string[]): Map<K, Row<T>> => {
          const rows = new Map<K, Row<T>>();
          for (const subject of subjects) {
            const m = pending.get(subject) ?? records.get(subject);
            if (m && isRow(m)) rows.set(getKey(m.value as T), m as Row<T>);
          }
          return rows;
        };
        const replace = (before: Map<K, Row<T>>, now: Map<K, Row<T>>): void => {
          if (!before.size && !now.size) return;
          begin();
          for (const [key, m] of before) {
            if (now.has(key) || synced.get(key)?.subject !== m.subject) continue;
            synced.delete(key);
            put({ type: 'delete', key });
          }
          for (const [key, m] of now) {
            if (synced.get(key) !== m) put({ type: synced.has(key) ? 'update' : 'insert', value: m.value });
            synced.set(key, m);
          }
          void commit();
        };
        // This runs several times for each publish, so it leaves the other rows alone.
        const showPending = (all: readonly Pending<T | null>[]): void => {
          const next = new Map(all.map((p) => [p.subject, p]));
          const changed = [...pending.keys(), ...next.keys()].filter((subject) => pending.get(subject)?.mid !== next.get(subject)?.mid);
          const before = rowsOf(changed);
          pending = next;
          replace(before, rowsOf(changed));
        };
        const show = ({ records: next, asOf, error }: Snapshot<T>): void => {
          if (next !== records) {
            records = next;
            replace(synced, rowsOf([...records.keys(), ...pending.keys()]));
          }
          if (isReady) return;
          if (asOf) {
            isReady = true;
            markReady();
          } else if (error && !hasFailed && !/^(unavailable|rate_limited)$/.test(error.code)) {
            hasFailed = true;
            markError?.(error); // versions before 0.8.2 lack it
          }
        };
        const stopPending = list.onPending(showPending);
        const stop = list.subscribe(show);
        return () => {
          stopPending();
          stop();
        };
      },
    },
  };
}
