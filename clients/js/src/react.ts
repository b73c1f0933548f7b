/**
 * Hooks for React 18 and newer.
 *
 * @packageDocumentation
 */
import { useCallback, useEffect, useMemo, useRef, useState, useSyncExternalStore } from 'react';
import type { Hold, List, ListOptions, Message, Pending, Refused, Snapshot, Tidewire } from './index.js';

/**
 * What {@link useList} returns.
 *
 * @example
 * const { rows, hasMore, more }: ListResult<Order> = useList(k, '/orders/anna/*', { limit: 30 });
 */
export interface ListResult<T = any> extends Snapshot<T>, Pick<List<T>, 'more' | 'publish'> {
  /** The values of `records` as an array. It is the same array until a record changes. */
  readonly rows: readonly Message<T>[];
  /** The options have changed, and the records are still those of the options before. */
  readonly isPrevious: boolean;
}

// What a server renders, and so what a browser must render first.
const NOTHING: Snapshot = { records: new Map(), isLive: false, asOf: undefined, hasMore: false, error: undefined };
const NONE: readonly never[] = [];
const UNHELD: Pick<Hold, 'subject' | 'error'> = { subject: undefined, error: undefined };

function useEvent(client: Tidewire, event: 'pending' | 'refused'): (changed: () => void) => () => void {
  return useCallback((changed) => client.on(event, changed), [client, event]);
}

/**
 * Returns the current records of a subject, and renders again when they change. The options may be a new object each
 * time. When they change, the records before stay until the new ones are loaded; those of another subject never do.
 * Another filter is another list, so keep a time in it, such as an hour before `Date.now()`, in `useState` or `useMemo`.
 *
 * @example
 * const { rows } = useList<Order>(k, '/orders/anna/*', { filter: filter({ state }) });
 * return rows.map((order) => <li key={order.subject}>{order.value.item}</li>);
 */
export function useList<T = any>(client: Tidewire, subject: string, options: ListOptions = {}): ListResult<T> {
  const { filter, order, limit, conflateMs, store } = options;
  const list = useMemo(() => client.list<T>(subject, options), [client, subject, filter, order, limit, conflateMs, store]);
  const snapshot = useSyncExternalStore<Snapshot<T>>(list.subscribe, list.get, () => NOTHING);
  const isLoading = !snapshot.asOf && !snapshot.error;
  const shown = useRef<[Tidewire, string, List<T>, Snapshot<T>] | undefined>(undefined);
  useEffect(() => {
    if (!isLoading) shown.current = [client, subject, list, snapshot];
  });
  const [lastClient, lastSubject, lastList, last] = shown.current ?? [];
  // A change of the user empties all lists, and then `pending`.
  const isKept = useSyncExternalStore(useEvent(client, 'pending'), () => lastList === list || !lastList || !!lastList.get().asOf, () => true);
  const previous = isLoading && isKept && lastClient === client && lastSubject === subject && lastList !== list && last?.asOf ? last : undefined;
  const { records, asOf } = previous ?? snapshot;
  const rows = useMemo(() => [...records.values()], [records]);
  return useMemo(() => ({ ...snapshot, records, asOf, rows, isPrevious: !!previous, more: list.more, publish: list.publish }), [snapshot, records, asOf, rows, previous, list]);
}

/**
 * Returns the publishes that wait for their answer, also those from before a reload.
 *
 * @example
 * const pending = usePending(k);
 * return pending.length > 0 && <p>{pending.length} changes are not saved yet</p>;
 */
export function usePending<T = any>(client: Tidewire): readonly Pending<T>[] {
  return useSyncExternalStore(useEvent(client, 'pending'), () => client.pending as readonly Pending<T>[], () => NONE);
}

/**
 * Returns the publishes that were refused, also those from before a reload.
 *
 * @example
 * return useRefused(k).map(({ mid, value }) => <p key={mid}>Not sent: {value.text} <button onClick={() => k.dismiss(mid)}>OK</button></p>);
 */
export function useRefused<T = any>(client: Tidewire): readonly Refused<T>[] {
  return useSyncExternalStore(useEvent(client, 'refused'), () => client.refused as readonly Refused<T>[], () => NONE);
}

/**
 * Holds a key while the component is mounted, unless the subject is null. The value may be a new object each time: only
 * changes are sent, so keep `Date.now()` in `useState`. Returns the key's full subject and the error, as {@link Hold} has them.
 *
 * @example
 * const me = useHold(k, subject('presence', `${team}/${user}`), { viewing: ticket.id });
 * const others = useList(k, `/presence/${team}/*`, { store: false }).rows.filter((row) => row.subject !== me.subject);
 */
export function useHold<T>(client: Tidewire, subject: string | null | undefined, value: T): Pick<Hold<T>, 'subject' | 'error'> {
  const current = useRef<Hold<T> | undefined>(undefined);
  const [shown, show] = useState(UNHELD);
  useEffect(() => {
    if (subject == null) return undefined;
    const hold = client.hold(subject, value);
    const changed = (): void => show({ subject: hold.subject, error: hold.error });
    const off = hold.onChange(changed);
    current.current = hold;
    changed();
    return () => {
      off();
      hold.close();
      current.current = undefined;
      show(UNHELD);
    };
  }, [client, subject]); // a new value needs no new hold
  useEffect(() => current.current?.set(value));
  return shown;
}
