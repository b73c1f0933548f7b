import { now } from './clock.js';
import { newID } from './id.js';
import { CHUNK_LENGTH } from './layers.js';
import type { ListCache } from './list-cache.js';
import { pendingOf, type Announcement, type OutboxEntry } from './outbox-entry.js';
import type { Pending } from './publish.js';
import type { TabMessage } from './tabs.js';
import type { Identity } from './user.js';
import type { UserStore } from './user-store.js';

/** An `EntrySender` takes over the entries that a scan finds in the store. `Outbox` implements it. @internal */
export interface EntrySender {
  /** Returns whether the sender has queued a publish to this subject that was made after the one with this key. */
  _waitsFor(subject: string, key: string): boolean;
  /** Returns whether a request of the sender names this message id in `after`. */
  _dependsOn(mid: string): boolean;
  /** Returns whether the application is taking this publish back, for which the sender must have it. */
  _isCancelling(mid: string): boolean;
  /** `OutboxStore._others` has changed. */
  _othersChanged(): void;
  /** Takes over a waiting or refused entry that is stored in this session. Entries of each kind arrive oldest first. */
  _adopt(key: string, entry: OutboxEntry, session: string): void;
  /** Sends what can be sent. It is called when this client has got the lock of another one. */
  _resend(): void;
}

// After this time, an item that the store fails to read no longer blocks the other publishes.
const UNREADABLE_TIMEOUT_MS = 30_000;

/**
 * Persists outbox entries, and finds those that other tabs or earlier page loads have left in the store.
 *
 * An entry's key is `TIME-NUMBER/CLIENT`, so keys sort in the order of the calls. The key of its item in the store adds
 * a prefix: `out/` while it waits, `wait/` for a request that has been sent, and `back/` once it is refused. If an
 * entry has several items, `back/` wins over `wait/`, and `wait/` over `out/`. Earlier releases ignore `wait/`.
 *
 * A client holds a Web Lock named after its id while it has entries. Another client takes them over when it gets that
 * lock. It also does so when it has a later publish to the same subject, because the lock's holder may be frozen.
 * Without Web Locks, every client takes over all entries. In each case the message id prevents duplicates in Kafka.
 *
 * A client announces each entry that it stores or deletes, so that the others list it and wait for its lock. They do
 * not read the store for that, because their reads would delay its writes.
 *
 * A client keeps the lock of another one only while it is connected. A client that is paused or offline still lists the
 * entries as pending, but leaves the lock to whichever tab can send them, and asks for it again once it has connected.
 *
 * A request under `wait/` is only taken over together with the lock, so that only one tab reports its reply. The
 * exception is one on which a request of this client depends: it is watched here too, but not reported.
 *
 * @internal
 */
export class OutboxStore {
  /** It is set while a scan runs that may find entries older than all others, so no publish is sent before its end. */
  _urgentScan: Promise<void> | undefined;
  /** This is false if the last scan failed, in which case the store may hold entries that this client does not know. */
  _isRead = true;
  /** Other open tabs send the publishes with these keys. */
  _others = new Map<string, Pending>();

  private _id = newID();
  private _count = 0;
  private _time = 0;
  private _ownKeys = new Set<string>(); // This client is responsible for sending the entries with these keys.
  private _refusedKeys = new Set<string>(); // This client knows the refused entries with these keys.
  private _requestKeys = new Set<string>(); // These entries are requests, so they may also have an item under `wait/`.
  private _pendingDeletes = new Set<string>(); // These entries have ended, but their items are still in the store.
  // Another tab has a result for each of these entries, which is an acknowledgement if the value is true.
  private _results = new Map<string, boolean>();
  // This map caches each scanned entry and its public view by item key. A corrupt item maps to undefined.
  private _parsed = new Map<string, [OutboxEntry, Pending] | undefined>();
  // The store accepted these entries, but failed to read them back with this error.
  private _tooLong = new WeakMap<OutboxEntry, unknown>();
  private _failingSince: number | undefined; // Every scan since this time has failed to read some item.
  // This map holds the release function of each lock that we hold, by client id.
  private _locks = new Map<string, () => void>();
  private _requestedLocks = new Set<string>(); // We are waiting for the locks of these clients.
  private _closed = new AbortController();
  private _lastScan = Promise.resolve();
  private _isScanDue = false;
  private _isTakeoverDue = false; // The next scan may take over entries.
  private _isConnected = false;
  private _ownLock: Promise<unknown> | undefined;

  constructor(readonly _userStore: UserStore, private _listCache: ListCache, readonly _author: Identity) {}

  /** Another scan is needed, because a read or a deletion has failed. */
  get _needsScan(): boolean {
    return !this._isRead || this._failingSince !== undefined || !!this._pendingDeletes.size;
  }

  /**
   * Scans the store for the entries of other clients. A call joins the next scan if one is queued and has not started.
   * With `onlyLists`, the entries are left to their tabs.
   */
  _scan(sender: EntrySender, onlyLists = false): Promise<void> {
    this._isTakeoverDue ||= !onlyLists;
    if (this._isScanDue) return this._lastScan;
    this._isScanDue = true;
    return (this._lastScan = this._lastScan.then(async () => {
      const mayTakeOver = this._isTakeoverDue;
      this._isScanDue = this._isTakeoverDue = false;
      try {
        if (!this._closed.signal.aborted) await this._scanOnce(sender, mayTakeOver);
        this._isRead = true;
      } catch (error) {
        if (this._isRead) this._userStore._report(error);
        this._isRead = false;
      }
      this._yieldLocks();
    }));
  }

  /** Gives up the locks of other clients when the connection ends, and asks for them when there is a new one. */
  _setConnected(isConnected: boolean, sender: EntrySender): void {
    this._isConnected = isConnected;
    if (!isConnected) return this._yieldLocks();
    for (const key of this._ownKeys) this._awaitLock(clientOf(key), sender);
  }

  /**
   * Returns a new key that sorts after all waiting entries that this client knows. A page that is being left takes no
   * lock, which would keep it out of the back/forward cache. So any tab may take such an entry over at once.
   */
  _newKey(isPageLeft = false): string {
    this._time = Math.max(this._time, Date.now());
    const id = isPageLeft && !this._ownLock ? newID() : this._id;
    const key = `${String(this._time).padStart(15, '0')}-${String(++this._count).padStart(9, '0')}/${id}`;
    this._ownKeys.add(key);
    if (!isPageLeft) this._ownLock ??= this._lock(this._id, {});
    return key;
  }

  /** Makes new keys sort after this one, also in the same millisecond or when the clock has been set back. */
  private _orderAfter(key: string): void {
    this._time = Math.max(this._time, parseInt(key) + 1 || 0);
  }

  /**
   * Writes an entry, and evicts cached lists if the store is full. Returns the session in which the entry is stored.
   * The write begins when `after` has resolved.
   */
  async _write(key: string, entry: OutboxEntry, after?: Promise<unknown>): Promise<string> {
    if (entry.refusal) this._refusedKeys.add(key);
    if (entry.reply) this._requestKeys.add(key);
    await this._ownLock;
    if (this._tooLong.has(entry)) throw this._tooLong.get(entry);
    const itemKey = `${entry.refusal ? 'back' : entry.until ? 'wait' : 'out'}/${key}`;
    const text = JSON.stringify(entry);
    const session = await this._listCache._withEviction(() => this._userStore._set(itemKey, text, this._author, after));
    try {
      if (text.length > CHUNK_LENGTH) await this._userStore._get(itemKey);
    } catch (error) {
      await this._userStore._remove(itemKey);
      this._tooLong.set(entry, error);
      throw error;
    }
    if (entry.until) await this._userStore._remove(`out/${key}`).catch(this._userStore._report);
    if (entry.until) this._announce({ key, stored: { entry, session } });
    return session;
  }

  /** Begins to write a waiting entry in this task, because the page is being left. */
  _writeNow(key: string, entry: OutboxEntry): void {
    const text = JSON.stringify(entry);
    // A longer text could be unreadable, and there is no time to check that.
    if (text.length <= CHUNK_LENGTH) this._userStore._setNow(`out/${key}`, text, this._author);
  }

  /** Reads the current version of a waiting entry, which another tab may have changed. */
  async _read(key: string): Promise<OutboxEntry | undefined> {
    // Reading `out/` first ensures that we find a request that another tab is moving to `wait/`.
    const queued = await this._userStore._get(`out/${key}`);
    const text = (this._requestKeys.has(key) && (await this._userStore._get(`wait/${key}`))) || queued;
    return text ? (JSON.parse(text) as OutboxEntry) : undefined;
  }

  async _remove(key: string): Promise<void> {
    await this._userStore._remove(`out/${key}`);
    if (this._requestKeys.has(key)) await this._userStore._remove(`wait/${key}`);
  }

  /** Returns whether this client holds the lock that covers an entry. */
  _hasLock(key: string): boolean {
    return this._locks.has(clientOf(key));
  }

  /** Deletes an entry that was written before the client knew that the store is another user's. */
  async _removeForeign(key: string): Promise<void> {
    await this._userStore._removeForeign(`out/${key}`);
  }

  /** Deletes an entry that has ended. If the store fails, a later scan retries. */
  async _discard(key: string): Promise<void> {
    try {
      await this._userStore._tabs._withLock(key, () => this._remove(key));
    } catch (error) {
      if (!this._pendingDeletes.has(key)) this._userStore._report(error);
      this._pendingDeletes.add(key);
      return;
    }
    this._pendingDeletes.delete(key);
    this._ownKeys.delete(key);
    this._requestKeys.delete(key);
    this._releaseLock(clientOf(key));
    this._announce({ key });
  }

  /** Deletes a refused entry, and tells the other tabs. */
  async _dismiss(key: string): Promise<void> {
    await this._remove(key);
    await this._userStore._remove(`back/${key}`);
    this._refusedKeys.delete(key);
    this._userStore._tabs._broadcast({ key });
  }

  /** Has the other tabs list an entry and wait for its lock, or stop listing it. Tabs of 0.12.0 scan for that. */
  _announce(announced: Announcement): void {
    const request = hasLocks() ? scanRequest(clientOf(announced.key)) : { isChanged: true };
    this._userStore._tabs._broadcast({ ...request, announced });
  }

  /** Applies another tab's change after the scans that have begun, which may still show the state before it. */
  _onAnnouncement(announced: Announcement, sender: EntrySender): void {
    this._lastScan = this._lastScan.then(() => {
      // Without Web Locks, a scan would take the entry over at once.
      if (!this._closed.signal.aborted && !this._apply(announced, sender)) void this._scan(sender, !hasLocks());
    });
  }

  /** Returns false if only a scan can tell what an announcement means for this client. */
  private _apply({ key, stored }: Announcement, sender: EntrySender): boolean {
    if (!stored) {
      this._results.delete(key);
      if (this._others.delete(key)) sender._othersChanged();
      return true;
    }
    if (this._ownKeys.has(key)) return true;
    this._orderAfter(key); // A page that is left makes its keys without a scan.
    if (!this._isRead || !this._userStore._knows(stored.session)) return false;
    const pending = pendingOf(stored.entry, true);
    if (this._hasLock(key) || sender._waitsFor(pending.subject, key) || sender._dependsOn(pending.mid)) return false;
    if (this._hasEnded(key, pending)) return true;
    this._others.set(key, pending);
    if (hasLocks()) this._awaitLock(clientOf(key), sender);
    sender._othersChanged();
    return true;
  }

  /** Stops listing an entry for which another tab has a result. An acknowledgement does not end a request. */
  _unlist(key: string, isAck: boolean, sender: EntrySender): void {
    this._results.set(key, isAck);
    const pending = this._others.get(key);
    if (!pending || !this._hasEnded(key, pending)) return;
    this._others.delete(key);
    sender._othersChanged();
  }

  private _hasEnded(key: string, { state }: Pending): boolean {
    return this._results.has(key) && !(state && this._results.get(key));
  }

  /** Tells the other tabs that this client is about to end. Without Web Locks, nothing else would. */
  _handOver(): void {
    if (this._ownKeys.size) this._askForScan(this._id);
  }

  private _askForScan(id: string): void {
    this._userStore._tabs._broadcast(scanRequest(id));
  }

  /** Releases all locks, so that other clients can take over the remaining entries. */
  _close(): void {
    this._closed.abort();
    const releaseAll = (): void => {
      for (const release of this._locks.values()) release();
    };
    // No other tab may send the entries that a logout is about to delete.
    const logout = this._userStore._runningLogout;
    if (logout) return void logout.then(releaseAll);
    releaseAll();
    this._handOver();
  }

  private async _scanOnce(sender: EntrySender, mayTakeOver: boolean): Promise<void> {
    const itemKeys = new Set(await this._userStore._keys());
    const under = (start: string): string[] => [...itemKeys].filter((itemKey) => itemKey.startsWith(start)).map((itemKey) => itemKey.slice(start.length));
    for (const itemKey of this._parsed.keys()) if (!itemKeys.has(itemKey)) this._parsed.delete(itemKey);
    for (const key of under('wait/')) this._requestKeys.add(key);
    const open = [...new Set([...under('out/'), ...under('wait/')])].sort();
    for (const key of this._results.keys()) if (!itemKeys.has(`out/${key}`) && !itemKeys.has(`wait/${key}`)) this._results.delete(key);
    for (const key of open) {
      this._orderAfter(key);
      if (itemKeys.has(`back/${key}`) && !this._ownKeys.has(key)) this._pendingDeletes.add(key);
    }
    const waiting = open
      .filter((key) => !this._ownKeys.has(key) && !this._pendingDeletes.has(key))
      .map((key) => (itemKeys.has(`wait/${key}`) ? 'wait/' : 'out/') + key);
    const refused = under('back/').filter((key) => !this._refusedKeys.has(key)).map((key) => `back/${key}`);
    await Promise.all(Array.from(this._pendingDeletes, (key) => this._discard(key)));
    const isEmpty = !waiting.length && !refused.length;
    await this._readItems([...waiting, ...refused]);
    if (!isEmpty && mayTakeOver) await this._adoptEntries(sender, waiting, refused);
    this._listOthers(sender, waiting);
    for (const id of [...this._locks.keys()]) this._releaseLock(id);
  }

  private _listOthers(sender: EntrySender, waiting: string[]): void {
    const before = [...this._others.values()];
    this._others = new Map();
    for (const itemKey of waiting) {
      const [, pending] = this._parsed.get(itemKey) ?? [];
      if (pending && !this._hasEnded(keyOf(itemKey), pending)) this._others.set(keyOf(itemKey), pending);
    }
    const isSame = before.length === this._others.size && [...this._others.values()].every((pending, i) => pending === before[i]);
    if (!isSame) sender._othersChanged();
  }

  /**
   * Reads the items that are not cached yet. A corrupt item stays in the store, because a later release may be able to
   * read it.
   */
  private async _readItems(itemKeys: string[]): Promise<void> {
    const results = await Promise.allSettled(itemKeys.filter((itemKey) => !this._parsed.has(itemKey)).map(async (itemKey) => {
      const text = await this._userStore._get(itemKey);
      if (text === undefined) return;
      try {
        const entry = JSON.parse(text) as OutboxEntry;
        if (entry.tried && !Array.isArray(entry.tried)) throw new TypeError('no times');
        this._parsed.set(itemKey, [entry, pendingOf(entry, true)]);
      } catch {
        this._parsed.set(itemKey, undefined);
        this._userStore._report(`${itemKey} is not a publish that this release can read, and stays there`);
      }
    }));
    const failed = results.find((result) => result.status === 'rejected');
    this._failingSince = failed && (this._failingSince ?? now());
    if (failed && now() - (this._failingSince as number) < UNREADABLE_TIMEOUT_MS) throw failed.reason;
  }

  /** Passes the entries that this client may take over to the sender. Both arrays hold item keys, the oldest first. */
  private async _adoptEntries(sender: EntrySender, waiting: string[], refused: string[]): Promise<void> {
    const session = await this._userStore._currentSession(true);
    const readable = waiting.filter((itemKey) => this._parsed.get(itemKey));
    const ids = new Set(readable.map(keyOf).map(clientOf));
    for (const id of ids) {
      if (!this._locks.has(id) && !this._requestedLocks.has(id)) await this._lock(id, { ifAvailable: true });
    }
    const left = new Set(await this._userStore._keys()); // The store may have been wiped since the items were read.
    const isLeft = (itemKey: string): boolean => left.has(itemKey) || left.has(`wait/${keyOf(itemKey)}`);
    for (const id of ids) this._awaitLock(id, sender);
    // We go from newest to oldest, because taking over an entry means taking over all earlier ones of its subject.
    const subjects = new Set<string>();
    const dependencies = new Set<string | undefined>();
    const taken = readable.reverse().filter((itemKey) => {
      const key = keyOf(itemKey);
      const [{ until, after }, { subject, mid }] = this._parsed.get(itemKey) as [OutboxEntry, Pending];
      const isNeeded = this._hasLock(key) || dependencies.has(mid) || sender._dependsOn(mid) || sender._isCancelling(mid);
      if (until) return isNeeded;
      if (isNeeded || sender._waitsFor(subject, key)) subjects.add(subject);
      if (subjects.has(subject)) dependencies.add(after);
      return subjects.has(subject);
    });
    const adopt = (itemKeys: string[], known: Set<string>): void => {
      for (const itemKey of itemKeys) {
        const key = keyOf(itemKey);
        const [entry] = this._parsed.get(itemKey) ?? [];
        if (!entry || !isLeft(itemKey)) continue;
        this._parsed.delete(itemKey);
        if (!entry.refusal) this._others.delete(key); // The sender lists it from now on.
        if (entry.reply) this._requestKeys.add(key);
        known.add(key);
        sender._adopt(key, entry, session);
      }
    };
    adopt(taken.reverse(), this._ownKeys);
    adopt(refused, this._refusedKeys);
    for (const itemKey of readable) if (!isLeft(itemKey)) this._parsed.delete(itemKey);
  }

  /** Waits in the background for the lock of another client, and then takes over its entries. */
  private _awaitLock(id: string, sender: EntrySender): void {
    if (id === this._id || this._locks.has(id) || this._requestedLocks.has(id) || this._closed.signal.aborted) return;
    this._requestedLocks.add(id);
    void this._lock(id, { signal: this._closed.signal }).then(async (isMine) => {
      this._requestedLocks.delete(id);
      if (!isMine) return;
      await this._lastScan;
      // A client that releases its lock because its publishes have ended has left nothing to take over.
      if (this._isRead && ![...this._others.keys(), ...this._ownKeys].some((key) => clientOf(key) === id)) return this._releaseLock(id);
      await this._scan(sender);
      sender._resend();
    });
  }

  /** Releases the locks of other clients if there is no connection, so that a tab that has one sends their entries. */
  private _yieldLocks(): void {
    if (this._isConnected || this._closed.signal.aborted) return;
    for (const [id, release] of [...this._locks]) {
      if (id === this._id) continue;
      release();
      this._locks.delete(id);
      if ([...this._ownKeys].some((key) => clientOf(key) === id)) this._askForScan(id);
    }
  }

  /** Requests the lock of a client, and resolves to whether it was granted. */
  private _lock(id: string, options: LockOptions): Promise<boolean> {
    return new Promise((resolve) => {
      const hold = (lock: unknown): Promise<void> | undefined => {
        const isMine = !!lock && !this._closed.signal.aborted;
        resolve(isMine);
        return isMine ? new Promise((release) => this._locks.set(id, release)) : undefined;
      };
      const locks = globalThis.navigator?.locks;
      // A page may be denied locks, as in a sandboxed frame. It then acts as if it had the lock.
      void (locks ? locks.request(this._userStore._prefix + id, options, hold).catch(() => hold(true)) : hold(true));
    });
  }

  /**
   * Releases a lock that covers none of our entries, because a held lock keeps a page out of the back/forward cache.
   */
  private _releaseLock(id: string): void {
    for (const key of this._ownKeys) if (clientOf(key) === id) return;
    this._locks.get(id)?.();
    this._locks.delete(id);
    if (id !== this._id) return;
    this._ownLock = undefined;
    // We need a new id, because a tab that was waiting for the old lock may get it and then be frozen.
    this._id = newID();
  }
}

const hasLocks = (): boolean => !!globalThis.navigator?.locks;

/** Tabs of every release scan the store after an error, and no entry has a client's id as its key. */
const scanRequest = (id: string): TabMessage => ({ key: id, answer: { op: 'error' } });

const keyOf = (itemKey: string): string => itemKey.slice(itemKey.indexOf('/') + 1);

/** Returns the id of the client that created an entry. @internal */
export const clientOf = (key: string): string => key.slice(key.indexOf('/') + 1);
