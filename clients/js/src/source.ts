import { backoff, now, unref, type Timer } from './clock.js';
import type { Connection } from './connection.js';
import { Emitter } from './emitter.js';
import { TidewireError } from './errors.js';
import type { StoredList } from './layers.js';
import { EMPTY, type ListOptions, type Snapshot } from './list.js';
import type { ListCache } from './list-cache.js';
import type { Follower, ListFeed } from './listfeed.js';
import { Pager, type Paged } from './pager.js';
import type { Position } from './position.js';
import { reaches, Rows } from './rows.js';
import type { Subscription } from './subscription.js';

/** What a list needs of the client. @internal */
export interface ListOwner {
  readonly _listCache: ListCache | undefined;
  _isClosed(): boolean;
  /** The client is closed, or its only token was refused. */
  _hasEnded(): boolean;
  /** The client is paused, or its last attempt to connect has failed. */
  _isOffline(): boolean;
  /** The user may no longer see the records of this subject. */
  _forbidden(subject: string): void;
  /** A list that was forbidden is live again. */
  _permitted(): void;
  /** Returns whether it is this list's turn to repeat a request that the node has counted as bad. */
  _mayErr(): boolean;
  /** Starts the subscription of a list. Throws if the client has ended or cannot connect. */
  _follow(subject: string, list: Follower): Subscription;
}

// A change after a quiet time is shown at once. While changes keep coming, the time between two snapshots doubles.
const FIRST_PAUSE_MS = 16;
const LONGEST_PAUSE_MS = 250;
const SAVE_MS = 2000;
// A list waits this long for the cluster before it falls back to the rows of another cached list.
const FALLBACK_AFTER_MS = 1000;
// A list waits this long for the cluster before it shows unconfirmed rows, which may have crashed the app last time.
const WITHHOLD_MS = 10_000;
const CONFIRM_AFTER_MS = 2000; // Cached rows are confirmed if the list still has a listener after this time.

/** Returns whether an error says that the user may no longer have the records. @internal */
export const takesRecords = ({ code }: TidewireError): boolean => code === 'forbidden' || code === 'topic_gone';

/** Keeps the rows of all equal lists up to date while somebody listens, stores them, and makes their snapshots. @internal */
export class Source extends Emitter<{ snapshot: Snapshot; checked: void }> implements Follower, Paged {
  _snapshot = EMPTY;
  _rows: Rows;
  _isLive = false; // The list is loaded and gets changes. Unlike `isLive` of a snapshot, this is also true while it is stale.
  _refusedAt = 0;

  private _users = 0;
  private _staleSince: number | undefined;
  private _run: { _sub?: Subscription } | undefined; // set from the first listener until the last one has left
  private _pager = new Pager(this);
  private _wanted: number; // how many rows the application has asked for
  private _isResuming = false; // it has started with rows and a vector, and was not live since

  private _error: TidewireError | undefined; // of the subscription
  private _refusal: TidewireError | undefined; // stays while the list asks again
  private _refusals = 0;
  private _retry: Timer;

  private _fallback: Rows | undefined; // These rows of another cached list are shown until this list is live.
  private _isFindingFallback = false;
  private _fallbackRetry: Timer; // This timer starts the next search for fallback rows.
  private _isWithheld = false; // The cached rows are unconfirmed, so they are not shown yet.
  // It runs while the list waits for the cluster before it shows fallback or unconfirmed rows.
  private _offlineTimer: Timer;
  private _confirmTimer: Timer; // It runs from when cached rows are shown until they are confirmed.
  private _isForgotten = false; // The application has called `forget`, so the list is not saved.
  private _saving: Timer; // It runs while a change waits to be saved.

  private _isDue = false; // something may have changed since the last snapshot
  private _pause: Timer;

  constructor(private _owner: ListOwner, private _key: string, readonly _subject: string, readonly _options: ListOptions) {
    super();
    this._rows = this._newRows();
    this._wanted = _options.limit ?? Infinity;
  }

  get _conn(): Connection | undefined {
    return this._run?._sub?._link._conn;
  }

  get _isUsed(): boolean {
    return !!(this._users || this._run);
  }

  /** The list has no subscription, or it was refused. */
  get _isOver(): boolean {
    if (!this._run) return this._owner._isClosed() || !this._users;
    return this._run._sub ? this._run._sub.state === 'denied' : !!this._error;
  }

  /**
   * Returns the latest snapshot, which stops being live without waiting for a timer. React calls this while it renders,
   * so the new snapshot is kept, and listeners hear of it later.
   */
  _get(): Snapshot {
    this._conn?._lateness?._check();
    if (this._snapshot.isLive && this._staleSince) {
      this._snapshot = Object.freeze({ ...this._snapshot, isLive: false, asOf: this._staleSince });
      queueMicrotask(() => this._emit('snapshot', this._snapshot));
    }
    return this._snapshot;
  }

  _listen(listener: (snapshot: Snapshot) => void): () => void {
    let last: Snapshot | undefined;
    let isOn = true;
    // A listener may add or remove another one while a snapshot is given out.
    const tell = (): void => {
      if (isOn && last !== this._get()) listener((last = this._snapshot));
    };
    const off = this.on('snapshot', tell);
    this._users++;
    // Wait for a microtask: frameworks remove a listener and add the next one, and a server that renders a page removes
    // its listener at once.
    queueMicrotask(() => this._start());
    this._call(tell, undefined);
    return () => {
      if (!isOn) return;
      isOn = false;
      off();
      this._users--;
      queueMicrotask(() => this._users || this._stop());
    };
  }

  /** Lets a refused list ask again. The user may just have got the permission, so no earlier token is fresh enough. */
  _retryNow(): void {
    if (this._isOver && this._refusedAt) this._refusedAt = now();
    this._start();
  }

  /** Starts the list if somebody listens, or starts it again if it was refused. */
  _start(): void {
    if (!this._users || (this._run && !this._isOver)) return;
    const run = {};
    this._run = run;
    this._error = undefined;
    clearTimeout(this._retry);
    const listCache = this._owner._listCache;
    listCache?._open.add(this._key);
    if (!listCache || this._rows._asOf || this._refusal || this._owner._isClosed()) return this._follow(run);
    const rows = this._rows;
    void listCache._load(this._key).then((stored) => {
      if (this._run !== run) return;
      if (stored && rows === this._rows) {
        this._rows = this._newRows(stored[0]);
        this._isWithheld = stored[1];
        if (!this._isWithheld) this._confirmLater();
      }
      this._follow(run);
    });
  }

  private _follow(run: NonNullable<Source['_run']>): void {
    this._rows._shorten(this._wanted);
    this._isResuming = !!this._rows._at;
    this._touch();
    if (this._owner._listCache && !this._refusal) this._offlineTimer = unref(setTimeout(() => this._offline(), this._isWithheld ? WITHHOLD_MS : FALLBACK_AFTER_MS));
    if (this._owner._isOffline()) this._offline();
    try {
      run._sub = this._owner._follow(this._subject, this);
      run._sub.on('denied', (error) => this._denied(error));
    } catch (error) {
      this._denied(error instanceof TidewireError ? error : new TidewireError('bad_request', (error as Error).message, { cause: error }));
    }
  }

  /** The cluster does not answer, so the list shows unconfirmed or fallback rows if the cache has any. */
  _offline(): void {
    if (!this._offlineTimer) return;
    this._stopWaiting();
    if (this._isWithheld) {
      this._isWithheld = false;
      this._confirmLater();
      this._touch();
    }
    this._findFallback(0);
  }

  /**
   * Looks for fallback rows. A list without rows keeps retrying, because the store may have failed, or another tab may
   * save them later.
   */
  private _findFallback(misses: number): void {
    const rows = this._rows;
    const asOf = rows._asOf;
    if ((asOf && this._subject.endsWith('/*')) || (this._refusal && takesRecords(this._refusal))) return;
    this._isFindingFallback = true;
    void this._owner._listCache?._findFallback(this._key, asOf ?? 0).then((list) => {
      this._isFindingFallback = false;
      if (!this._run || rows !== this._rows || asOf !== rows._asOf) return;
      clearTimeout(this._fallbackRetry);
      if (!list) {
        if (!asOf) this._fallbackRetry = unref(setTimeout(() => this._findFallback(misses + 1), backoff(misses)));
        return;
      }
      this._fallback = this._newRows(list);
      this._fallback._window = this._wanted;
      this._touch();
    });
  }

  private _stopWaiting(): void {
    clearTimeout(this._fallbackRetry);
    clearTimeout(this._offlineTimer);
    this._offlineTimer = undefined;
  }

  /**
   * Guards against a crash loop. A cached row may make the UI throw, which ends the list or the whole app before a
   * corrected row can arrive. So the cache marks rows as unconfirmed until their listener has survived them, and at the
   * next launch unconfirmed rows are withheld while the list waits for the cluster.
   */
  private _confirmLater(): void {
    this._confirmTimer = unref(setTimeout(() => this._confirmNow(), CONFIRM_AFTER_MS));
  }

  private _confirmNow(): void {
    if (this._confirmTimer && this._users) this._owner._listCache?._confirm(this._key);
    clearTimeout(this._confirmTimer);
    this._confirmTimer = undefined;
  }

  /**
   * Ends the subscription. The rows are kept, so the next start needs only what has changed. `why` is the error of a list
   * that is not loaded, or it would seem to load for ever.
   */
  _stop(why?: TidewireError): void {
    if (!this._run) return;
    void this._run._sub?.close();
    this._run = this._refusal = undefined;
    this._refusals = 0;
    clearTimeout(this._retry);
    this._pager._stop();
    this._stopWaiting();
    this._confirmNow();
    this._owner._listCache?._open.delete(this._key);
    this._broken(why && (this._rows._asOf ? this._error : why), 0);
    this._isForgotten = false;
    this._show();
    clearTimeout(this._pause);
    this._pause = undefined;
  }

  /** Drops the rows, which the user may no longer see. */
  _forget(): void {
    if (!this._run?._sub || this._isOver) this._empty();
    else if (this._rows._asOf || this._fallback || this._isFindingFallback) this._restart();
  }

  /** Looks into the store again, unless the list has rows that may be newer. */
  _reload(): void {
    if (!this._rows._asOf) this._restart();
  }

  /** Starts from nothing. */
  _restart(): void {
    this._empty();
    this._stop();
    queueMicrotask(() => this._start());
  }

  private _empty(): void {
    this._rows = this._newRows();
    this._fallback = undefined;
    this._isLive = this._isWithheld = false;
    this._show();
  }

  /** Keeps the list out of the cache until it is started again. A list that is not live also drops its rows. */
  _stopStoring(): void {
    if (this._isLive) this._isForgotten = true;
    else this._forget();
  }

  _isTooLong(): boolean {
    const isResuming = this._isResuming;
    this._isResuming = false;
    return isResuming && this._rows._shorten(this._wanted);
  }

  _live(): void {
    if (this._refusal && takesRecords(this._refusal)) this._owner._permitted();
    this._isLive = true;
    this._isWithheld = false;
    this._error = this._refusal = this._fallback = undefined;
    this._refusals = 0;
    this._stopWaiting();
    this._confirmNow();
    this._rows._asOf = this._staleSince ?? Date.now();
    if (this._owner._listCache) this._saving ??= setTimeout(() => this._save(), SAVE_MS);
    this._touch();
  }

  _setStale(since: number | undefined): void {
    if (since === this._staleSince) return;
    this._staleSince = since;
    if (this._isLive) this._live();
  }

  _broken(error: TidewireError | undefined, agoMs: number): void {
    if (this._isLive) {
      this._live();
      this._rows._asOf = this._staleSince ?? Date.now() - Math.round(agoMs);
    }
    this._isLive = false;
    this._error = error;
    this._save();
    this._touch();
  }

  private _denied(error: TidewireError): void {
    this._broken(error, 0);
    const isNews = error.code !== this._refusal?.code;
    if (isNews) this._refusal = error;
    if (isNews && takesRecords(error)) this._owner._forbidden(this._subject);
    this._offline();
    if (this._owner._hasEnded() || !this._run) return;
    if (error.code === 'forbidden') this._refusedAt = now();
    this._startAfter(backoff(this._refusals++), /^(bad_request|bad_subject|limit)$/.test(error.code));
  }

  /** `isBad`: the node counts this refusal against the connection, so all such lists take turns. */
  private _startAfter(ms: number, isBad: boolean): void {
    this._retry = unref(setTimeout(() => {
      if (isBad && !this._owner._mayErr()) this._startAfter(backoff(0), isBad);
      else this._start();
    }, ms));
  }

  /** Confirms and saves the rows now, because the app may be about to end. */
  _flush(): void {
    this._confirmNow();
    this._save();
  }

  /** Stores the rows now, if they have changed. */
  private _save(): void {
    if (!this._saving) return;
    clearTimeout(this._saving);
    this._saving = undefined;
    const list = this._isForgotten ? undefined : this._rows._storedList();
    if (list) this._owner._listCache?._save(this._key, list);
  }

  private _newRows(stored?: StoredList): Rows {
    return new Rows(this._options.order ?? 'key', stored);
  }

  /** Makes a snapshot soon. */
  private _touch(): void {
    this._isDue = true;
    if (!this._pause) this._showAfter(0);
  }

  private _showAfter(ms: number): void {
    this._pause = setTimeout(() => {
      this._pause = undefined;
      if (!this._isDue) return;
      this._showAfter(Math.min(2 * ms || FIRST_PAUSE_MS, LONGEST_PAUSE_MS));
      this._show();
    }, ms);
  }

  /** Makes a snapshot now, if there is news. */
  _show(): void {
    this._conn?._lateness?._check();
    this._isDue = false;
    this._pager._fill();
    const was = this._snapshot;
    const rows = this._isWithheld ? this._newRows() : this._fallback ?? this._rows;
    const error = this._refusal ?? this._error ?? this._pager._error;
    const next: Snapshot = { records: rows._records(), isLive: this._isLive && !this._staleSince, asOf: rows._asOf, hasMore: !!rows._next || rows._hasHidden, error };
    // While the list is live, a later time alone is no news.
    const isNews = (['records', 'isLive', 'hasMore', 'error'] as const).some((name) => next[name] !== was[name]) || (!next.isLive && next.asOf !== was.asOf);
    if (isNews && (next.asOf || next.error || was !== EMPTY)) this._emit('snapshot', (this._snapshot = Object.freeze(next)));
    this._emit('checked', undefined);
  }

  /** Resolves when a condition is true for the rows of a snapshot, or when the list is over. */
  _until(isTrue: () => boolean): Promise<void> {
    return new Promise((resolve) => {
      const off = this.on('checked', () => {
        if (!this._isOver && !(this._isLive && this._rows._isSettled && isTrue())) return;
        off();
        resolve();
      });
      this._touch();
    });
  }

  /** Subscribes again on the same connection. `continues`: because it has one more page. */
  _again(continues?: true): void {
    (this._run?._sub?._feed as ListFeed | undefined)?._again(continues);
  }

  /** Resolves when a snapshot has everything up to a position. */
  async _reach(pos: Position): Promise<void> {
    let timer: ReturnType<typeof setTimeout>;
    // No frame comes for a record that does not match the filter, so the list must ask how far the node is.
    const ask = (ms: number): void => {
      timer = setTimeout(() => {
        if (!reaches(this._rows._at, pos)) this._again();
        ask(Math.min(2 * ms, 10_000));
      }, ms);
    };
    ask(500);
    await this._until(() => reaches(this._rows._at, pos));
    clearTimeout(timer!);
  }

  /** Shows more of the rows that are on the device, or else loads the next page. */
  async _more(): Promise<void> {
    const rows = this._fallback ?? this._rows;
    const { limit = 0 } = this._options;
    if (rows._hasHidden) {
      rows._window += limit;
      this._show();
    } else await this._pager._more();
    this._wanted = Math.max(this._wanted, this._snapshot.records.size);
  }
}
