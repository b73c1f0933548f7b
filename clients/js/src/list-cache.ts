import { Layers, type StoredList } from './layers.js';
import type { ListOptions } from './list.js';
import { covers } from './subject.js';
import { mayBeFull, type UserStore } from './user-store.js';

const MAX_LISTS = 500; // A search field creates a list for each keystroke, and eviction reads the usage of every list.
// This many closed lists keep their layers in memory, so that they can serve as fallbacks without being read again.
const MAX_CLOSED_IN_MEMORY = 4;
const MAX_LAUNCHES = 8; // This cap makes a list that the app no longer opens lose its advantage after about a week.
const DAY_MS = 86_400_000;

/** The item `used/KEY` holds these fields in this order, separated by spaces. Format 1 has only the first two. */
interface ListUsage {
  _time: number;
  _size: number;
  _launches: number; // This many client instances, usually one for each launch of the app, have used the list.
  _unconfirmed: number; // It is 1 if the rows were loaded for display, and the app is not known to have survived that.
  _asOf: number;
  _ids: string; // These are the ids of the list's layers, separated by commas.
}

/** A slot holds what this client keeps in memory for one stored list. */
interface Slot {
  _layers: Layers;
  _reservedSize: number; // The list had this size when eviction last made room for it.
  _unsaved?: StoredList; // This version of the list is queued to be saved.
}

/** Returns the key that identifies a list in the cache. @internal */
export const keyOf = (subject: string, options: ListOptions): string => JSON.stringify([subject, options]);

function queryOf(key: string): [string, ListOptions] {
  try {
    const [subject, options] = JSON.parse(key) as [string, ListOptions];
    return [subject, options];
  } catch {
    return ['', {}];
  }
}

/** Returns the key of the list to which an item belongs, or undefined if the item is not part of a list. */
const listOf = (itemKey: string): string | undefined => /^(?:list|used|more\/[^/]*)\/(.*)/s.exec(itemKey)?.[1];

const listsOf = (itemKeys: string[]): string[] => [...new Set(itemKeys.flatMap((itemKey) => listOf(itemKey) ?? []))];

/**
 * Caches lists in the store, and evicts them when space runs out. A list also works without the cache, so a failed load
 * or save is reported but does not reject.
 *
 * @internal
 */
export class ListCache {
  /** The lists with these keys have listeners. */
  readonly _open = new Set<string>();

  private _slots = new Map<string, Slot>(); // The most recently used slot comes last.
  private _launchCounted = new Set<string>(); // This client has already raised the launch count of these lists.
  private _queues = new Map<string, Promise<unknown>>(); // This map holds the last unfinished job of each list.
  private _deleting: Promise<unknown> = Promise.resolve();

  constructor(private _userStore: UserStore, private _maxBytes: number) {}

  /**
   * Returns a stored list, and whether it was unconfirmed: the last time its rows were loaded, they may have crashed
   * the app. The list is then marked as unconfirmed until `_confirm` is called or it is saved.
   */
  _load(key: string): Promise<[StoredList, boolean] | undefined> {
    return this._enqueue(key, async (slot, usage) => {
      const list = slot._layers._storedList;
      if (!list) return undefined;
      await this._writeUsage(key, { ...this._touched(key, usage), _unconfirmed: 1 }).catch(this._userStore._report);
      return [list, !!usage._unconfirmed];
    });
  }

  /** Records that the app has survived showing the stored rows of a list. */
  _confirm(key: string): void {
    void this._enqueue(key, async (_, usage) => usage._unconfirmed && this._writeUsage(key, { ...usage, _unconfirmed: 0 }));
  }

  _save(key: string, list: StoredList): void {
    // The rows are another user's, and the store could be unlocked again before a queued save runs.
    if (this._userStore._isLocked) return;
    const slot = this._slot(key);
    const isQueued = slot._unsaved;
    slot._unsaved = list;
    if (isQueued) return;
    let taken: StoredList | undefined;
    void this._enqueue(key, (_, usage, itemKeys) => {
      taken = slot._unsaved ?? list;
      slot._unsaved = undefined;
      return this._write(key, slot, taken, this._touched(key, usage), itemKeys);
    }).then(() => {
      if (!taken) slot._unsaved = undefined;
    });
  }

  /**
   * Returns fallback rows for a list, taken from the newest stored list that covers its subject with the same filter.
   * Only lists that are newer than `asOf` count.
   */
  async _findFallback(key: string, asOf: number): Promise<StoredList | undefined> {
    const [subject, { filter, order }] = queryOf(key);
    const mayHaveRows = (other: string): boolean => covers(queryOf(other)[0], subject) && queryOf(other)[1].filter === filter;
    await this._idle(); // Open lists save their latest changes when the connection is lost, so we wait for those saves.
    const candidates = await this._userStore._keys().then((itemKeys) => this._readUsages(listsOf(itemKeys).filter(mayHaveRows))).catch(this._userStore._report);
    for (const [other] of (candidates ?? []).sort(([, a], [, b]) => b._asOf - a._asOf)) {
      const list = await this._enqueue(other, (slot) => Promise.resolve(slot._layers._storedList));
      if (!list || list._head.asOf <= asOf) continue;
      const all = new Map([...list._all].filter(([one]) => covers(subject, one)));
      if (!list._head.next || all.has(subject)) return { _head: { ...list._head, next: undefined }, _all: all };
      if (all.size && queryOf(other)[1].order === order) return { _head: list._head, _all: all };
    }
    return undefined;
  }

  /** Deletes the lists for which `matches` returns true. Rejects if the store fails. */
  _delete(matches: (subject: string, key: string) => boolean): Promise<void> {
    const deleted = this._idle().then(async () => {
      const itemKeys = await this._userStore._keys();
      await Promise.all(listsOf(itemKeys).filter((key) => matches(queryOf(key)[0], key)).map((key) => this._remove(key, itemKeys)));
    });
    this._deleting = deleted.catch(this._userStore._report);
    return deleted;
  }

  /**
   * Runs a write, and evicts one list before each retry. Only lists with an eviction score below `score` are evicted,
   * and never the list `key`.
   */
  async _withEviction<T>(write: () => Promise<T>, key = '', score = Infinity): Promise<T> {
    let victims: string[] | undefined;
    let itemKeys: string[] = [];
    for (;;) {
      try {
        return await write();
      } catch (error) {
        if (!mayBeFull(error)) throw error;
        if (!victims) {
          itemKeys = await this._userStore._keys();
          victims = (await this._otherLists(key, itemKeys)).filter((other) => other._evictionScore < score).map((other) => other._key);
        }
        const victim = victims.pop();
        if (victim === undefined) throw error;
        await this._remove(victim, itemKeys);
      }
    }
  }

  /** Resolves when all jobs that are queued now have finished. */
  async _idle(): Promise<void> {
    await Promise.all([this._deleting, ...this._queues.values()]);
  }

  private async _write(key: string, slot: Slot, list: StoredList, usage: ListUsage, itemKeys: string[]): Promise<void> {
    const plan = slot._layers._plan(list);
    const score = this._evictionScore(key, usage);
    if (plan._size > Math.min(1.1 * slot._reservedSize, this._maxBytes) || !usage._size) {
      if (!(await this._evictToFit(key, score, plan._size, itemKeys))) return this._remove(key, itemKeys);
      slot._reservedSize = plan._size;
    }
    const next = { ...usage, _size: plan._size, _unconfirmed: 0, _asOf: list._head.asOf, _ids: plan._ids };
    await this._withEviction(() => this._writeUsage(key, next), key, score);
    try {
      for (const [itemKey, text] of plan._writes) await this._withEviction(() => this._userStore._set(itemKey, text), key, score);
    } catch (error) {
      // New chunks need space in addition to the layers that they replace. Deleting the whole list lets the next save
      // fit.
      if (plan._writes.length > 1) await this._remove(key, await this._userStore._keys());
      throw error;
    }
    plan._done();
    await this._remove(key, itemKeys.filter((itemKey) => itemKey.startsWith('more/') && !plan._keys.includes(itemKey)));
  }

  /** Evicts lists with a lower score until this one fits within the limits. Returns false if it cannot fit. */
  private async _evictToFit(key: string, score: number, size: number, itemKeys: string[]): Promise<boolean> {
    if (size > this._maxBytes) return false;
    let count = 1;
    for (const other of await this._otherLists(key, itemKeys)) {
      if (size + other._size <= this._maxBytes && count < MAX_LISTS) {
        size += other._size;
        count++;
      } else if (other._evictionScore > score) return false;
      else await this._remove(other._key, itemKeys);
    }
    return true;
  }

  /** Returns all other lists, the highest eviction score first. An open list gets a bonus of one day. */
  private async _otherLists(except: string, itemKeys: string[]): Promise<{ _key: string; _evictionScore: number; _size: number }[]> {
    const usages = await this._readUsages(listsOf(itemKeys).filter((key) => key !== except));
    return usages
      .map(([key, usage]) => ({ _key: key, _evictionScore: this._evictionScore(key, usage) + DAY_MS * Number(this._open.has(key)), _size: usage._size }))
      .sort((a, b) => b._evictionScore - a._evictionScore);
  }

  /**
   * Returns the time of the last use, plus a day for each launch that used the list and a day if it has no filter. The
   * lowest score is evicted first, so one-off searches do not displace the lists that the app opens at each launch.
   */
  private _evictionScore(key: string, usage: ListUsage): number {
    const time = Math.min(usage._time, Date.now()); // The clock may have been set back.
    return time + DAY_MS * (usage._launches + Number(!queryOf(key)[1].filter));
  }

  private _readUsages(keys: string[]): Promise<[string, ListUsage][]> {
    return Promise.all(keys.map(async (key): Promise<[string, ListUsage]> => [key, await this._readUsage(key)]));
  }

  private async _readUsage(key: string): Promise<ListUsage> {
    const fields = (await this._userStore._get(`used/${key}`))?.split(' ') ?? [];
    const [time = 0, size = 0, launches = time ? 1 : 0, unconfirmed = 0, asOf = time] = fields.map((field) => Number(field) || 0);
    return { _time: time, _size: size, _launches: launches, _unconfirmed: unconfirmed, _asOf: asOf, _ids: fields[5] ?? '' };
  }

  /** Returns the usage updated for a use at this moment. Each client raises the launch count once. */
  private _touched(key: string, usage: ListUsage): ListUsage {
    const launches = usage._launches + Number(!this._launchCounted.has(key)) || 1;
    if (this._launchCounted.size > 10 * MAX_LISTS) this._launchCounted.clear();
    this._launchCounted.add(key);
    return { ...usage, _time: Date.now(), _launches: Math.min(launches, MAX_LAUNCHES) };
  }

  private _writeUsage(key: string, usage: ListUsage): Promise<unknown> {
    return this._userStore._set(`used/${key}`, [usage._time, usage._size, usage._launches, usage._unconfirmed, usage._asOf, usage._ids].join(' '));
  }

  private async _remove(key: string, itemKeys: string[]): Promise<void> {
    await Promise.all(itemKeys.filter((itemKey) => listOf(itemKey) === key).map((itemKey) => this._userStore._remove(itemKey)));
  }

  private _slot(key: string): Slot {
    const slot = this._slots.get(key) ?? { _layers: new Layers(this._userStore, key), _reservedSize: 0 };
    this._slots.delete(key);
    const unused = [...this._slots.keys()].filter((other) => !this._open.has(other) && !this._queues.has(other));
    for (const other of unused.slice(0, -MAX_CLOSED_IN_MEMORY)) this._slots.delete(other);
    this._slots.set(key, slot);
    return slot;
  }

  /**
   * Runs a job after the earlier jobs of the same list. The layers are read again first, because another tab may have
   * changed them.
   */
  private _enqueue<T>(key: string, job: (slot: Slot, usage: ListUsage, itemKeys: string[]) => Promise<T>): Promise<T | undefined> {
    const slot = this._slot(key);
    const run = async (): Promise<T> => {
      const [usage, itemKeys] = await Promise.all([this._readUsage(key), this._userStore._keys()]);
      await slot._layers._read(usage._ids, new Set(itemKeys));
      return job(slot, usage, itemKeys);
    };
    const before = Promise.all([this._deleting, this._queues.get(key)]);
    const queued = before.then(() => this._userStore._tabs._withLock(key, run)).catch(this._userStore._report).finally(() => {
      if (this._queues.get(key) === queued) this._queues.delete(key);
    });
    this._queues.set(key, queued);
    return queued;
  }
}
