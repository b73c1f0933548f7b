import { backoff, now, unref } from './clock.js';
import { EMPTY, type List, type ListOptions } from './list.js';
import { keyOf } from './list-cache.js';
import { asPending, type Publish } from './outbox-publish.js';
import type { Acked, Pending, PublishOptions } from './publish.js';
import { isOrder } from './rows.js';
import { Source, type ListOwner } from './source.js';
import { covers, overlap } from './subject.js';
import { isAccessDenied } from './user-store.js';

/** What lists need of the client's publishes. @internal */
export interface Publishes {
  _publish(subject: string, value: unknown, options: PublishOptions, filter: string): Promise<Acked>;
  _waiting(): Publish[];
  /** Returns another object after a change of the user. */
  _user(): object;
  _onChange(listener: () => void): () => void;
}

const ERR_MS = 2000; // a node forgives one bad request a second, and closes the connection after too many
const MAX_UNUSED = 16; // lists without a listener that keep their rows, so that going back shows them at once

/**
 * The lists of a client. Equal ones share a source. An application may keep a `List` for longer than its source is
 * kept, so a `List` looks for its source each time.
 *
 * @internal
 */
export class Lists {
  private _all = new Map<string, [List, Source]>(); // the last one that was asked for is last
  private _erredAt = -Infinity;

  constructor(private _owner: ListOwner, private _publishes: Publishes) {}

  _list(subject: string, { filter, order = 'key', limit, conflateMs, store }: ListOptions): List {
    if (typeof subject !== 'string') throw new TypeError(`the subject is ${String(subject)}: pass text such as "/orders/*"`);
    if (typeof (filter ?? '') !== 'string') throw new TypeError('the filter must be text: pass filter({ … })');
    if (!isOrder(order)) throw new TypeError(`the order is ${order}: pass key, -key or -changed`);
    const options = { filter: filter || undefined, order, limit: limit || undefined, conflateMs: conflateMs || undefined, store: store === false ? store : undefined };
    const owner = store === false ? { ...this._owner, _listCache: undefined } : this._owner;
    const key = keyOf(subject, options);
    const entry = (): [List, Source] => {
      const found = this._all.get(key) ?? [list, new Source(owner, key, subject, options)];
      if (!this._all.delete(key)) this._trim();
      this._all.set(key, found);
      return found;
    };
    const list: List = {
      get: () => this._all.get(key)?.[1]._get() ?? EMPTY,
      subscribe: (listener) => entry()[1]._listen(listener),
      more: () => entry()[1]._more(),
      onPending: (listener) => this._onPending(() => entry()[1], listener),
      forget: async () => {
        const deleted = this._owner._listCache?._delete((other) => covers(subject, other));
        this._each((source) => covers(subject, source._subject) && source._stopStoring());
        await deleted;
      },
      publish: async (to, value, publishOptions) => {
        if (!covers(subject, to)) throw new TypeError(`${to} is not in the list ${subject}: use the client's publish`);
        const [, source] = entry();
        const off = source._listen(() => {});
        try {
          const acked = await this._publishes._publish(to, value, { ...publishOptions, ack: 'replicated' }, filter ?? '');
          if (acked.position) await source._reach(acked.position);
          return acked;
        } finally {
          off();
        }
      },
    };
    return entry()[0];
  }

  _each(f: (source: Source) => void): void {
    for (const [, source] of [...this._all.values()]) f(source);
  }

  /** Returns whether a list may now repeat a request that the node has counted as bad. */
  _mayErr(): boolean {
    if (now() - this._erredAt < ERR_MS) return false;
    this._erredAt = now();
    return true;
  }

  /** Drops every copy that may have records of a subject. A list that is live has a permission of its own. */
  _forbidden(subject: string): void {
    const remove = (failures: number): void => {
      this._owner._listCache?._delete((other, key) => overlap(subject, other) && !this._all.get(key)?.[1]._isLive).catch((error: unknown) => {
        if (!isAccessDenied(error)) unref(setTimeout(() => this._owner._isClosed() || remove(failures + 1), backoff(failures)));
      });
    };
    remove(0);
    this._each((source) => overlap(subject, source._subject) && !source._isLive && source._forget());
  }

  private _onPending(source: () => Source, listener: (pending: readonly Pending[]) => void): () => void {
    const { _subject: subject, _options: { filter } } = source();
    // Only the node knows what a filter matches, so a list with one takes only what was published through it.
    const isMine = (p: Publish): boolean => covers(subject, p._subject) && p._entry.filter !== undefined && (!filter || p._entry.filter === filter);
    const arriving = new Set<Publish>(); // acknowledged, but in no snapshot yet
    let waiting: Publish[] = [];
    let last: Pending[] | undefined;
    let isOn = true;
    let user = this._publishes._user();
    const tell = (): void => {
      if (user !== this._publishes._user()) arriving.clear();
      user = this._publishes._user();
      for (const p of waiting) {
        if (!p._acked?.position) continue;
        arriving.add(p);
        void source()._reach(p._acked.position).then(() => arriving.delete(p) && tell());
      }
      waiting = this._publishes._waiting().filter(isMine);
      const all = [...arriving, ...waiting].map(asPending);
      if (!isOn || (all.length === last?.length && all.every((p, i) => p === last?.[i]))) return;
      last = all;
      listener(all);
    };
    const off = this._publishes._onChange(tell);
    tell();
    return () => {
      isOn = false;
      off();
    };
  }

  private _trim(): void {
    for (const [key] of [...this._all].filter(([, [, source]]) => !source._isUsed).slice(0, -MAX_UNUSED)) this._all.delete(key);
  }
}
