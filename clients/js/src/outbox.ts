import { now, unref, type Timer } from './clock.js';
import { errorOf, retryMs, type Answer, type Connection, type Sender } from './connection.js';
import { TidewireError } from './errors.js';
import { newID } from './id.js';
import { accounted } from './lost-publishes.js';
import type { Message } from './message.js';
import type { Settings } from './options.js';
import { Dependents } from './outbox-dependents.js';
import { deadlineOf, errorFor, pendingOf, mergeTried, newEntry, REPLY_MS, type Origin, type OutboxEntry, type Tried } from './outbox-entry.js';
import { Pipeline } from './outbox-pipeline.js';
import { asPending, byKey, isExpired, isIn, type Publish } from './outbox-publish.js';
import { clientOf, type OutboxStore, type EntrySender } from './outbox-store.js';
import { OutboxWriter } from './outbox-writer.js';
import { position } from './position.js';
import type { Acked, Pending, PublishOptions } from './publish.js';
import { Refusals } from './refusals.js';
import { noSubscription, Replies, type ReplyHandler } from './replies.js';
import type { Reply, RequestOptions } from './request.js';
import { START_WAIT_MS, type Starts } from './starts.js';
import { utf8Length } from './subject.js';
import type { Subscription } from './subscription.js';
import type { TabMessage } from './tabs.js';

/** The outbox calls these methods of the client. @internal */
export interface OutboxEvents {
  _changed(what: 'pending' | 'refused'): void;
  _failed(error: TidewireError): void;
  _isPaused(): boolean;
  _isPageLeft(): boolean;
  _watch(subject: string, state: boolean): Subscription;
  /** Returns whether the application listens for the replies to requests without a caller. */
  _listens(): boolean;
  _replied(reply: Reply): void;
}

const LOGIN_POLL_MS = 5000; // A stored publish checks this often whether the user has logged in.
const TICK_MS = 1000; // The outbox checks this often for expired publishes, and retries a store that has failed.
const MAX_REPAIR_FAILURES = 3; // One repair stops writing after this many failures.
// A request that nobody listens for is deleted this long after its deadline, so that such requests cannot fill the
// outbox.
const ABANDONED_MS = 7 * REPLY_MS;
// A request with `after` is retried after these delays if it is forbidden. Topics have no common order, so the row that
// permits it may reach the node after the reply to the earlier request.
const FORBIDDEN_RETRY_MS = [50, 200, 800, 3200];
const TICKS_PER_CHECK = 10; // Every so many ticks, the outbox checks whether a working store was wiped.

/**
 * Queues, sends and retries the publishes of one user. `PublishState` lists the steps of each.
 *
 * 1. Each subject has a queue. Its first publish is retried with the same message id until it is acknowledged or
 *    refused. `Pipeline` says how many may follow it, and the node writes each only after the one before it.
 *    `_sendBehind` and `_rush` are the exceptions.
 * 2. With a store, a publish and the time of each attempt are written there before the attempt is sent. If the write
 *    fails, the application gets an error, and the publish continues in memory only. A publish that cannot be removed
 *    from the store is not sent until its attempt can be recorded. A page that is left does not wait for the store.
 * 3. The application learns of a refusal only once the stored entry can no longer be sent by a later client.
 * 4. Another tab may be sending the same entry, so each store job first reads the entry's current version.
 * 5. A request that may have been written does not end. It leaves its subject's queue and waits for the reply.
 *    Unless it was acknowledged, it ends after one check for that reply.
 * 6. A request with `after` stays in its queue, and blocks it, until the earlier request is answered or has ended.
 * 7. A publish also blocks its queue while it waits for the start of an earlier subscription, as `Starts` explains.
 *
 * @internal
 */
export class Outbox implements EntrySender, ReplyHandler<Publish> {
  readonly _refusals: Refusals;
  readonly _all = new Set<Publish>();

  private _queues = new Map<string, Publish[]>(); // Each subject has a queue, unless it would be empty.
  private _pipeline: Pipeline | undefined; // It belongs to the last connection that was used.
  private _replies: Replies<Publish>;
  private _dependents = new Dependents(this._all);
  // This many publishes have ended in this client, but are still stored and count towards the limits.
  private _leftInStore = 0;
  private _bytes = 0; // This is the size of those publishes and of the ones in `_all`.
  private _listed: readonly Pending[] | undefined;
  private _jobs = new Set<Promise<unknown>>();
  private _ticker: Timer;
  private _ticks = 0;
  private _repairing: Promise<void> | undefined;
  private _isClosed = false;
  private _cancelling = new Set<string>(); // A scan takes over the publishes with these message ids from other tabs.
  private _writer!: OutboxWriter; // It exists, and is used, only with a store.

  constructor(
    private _link: Sender,
    private _settings: Settings,
    private _outboxStore: OutboxStore | undefined,
    private _starts: Starts,
    private _events: OutboxEvents,
  ) {
    this._replies = new Replies<Publish>(this, _settings.replies);
    this._refusals = new Refusals(_settings, _outboxStore, () => _events._changed('refused'), (error) => _events._failed(error));
    if (!_outboxStore) return;
    this._writer = new OutboxWriter(_outboxStore, () => this._changed(), (error) => _events._failed(error));
    _outboxStore._setConnected(!!_link._conn, this);
  }

  get _pending(): readonly Pending[] {
    if (this._listed) return this._listed;
    const own = Array.from(this._all, (p) => ({ _key: p._key, _pending: asPending(p) }));
    const others = this._others.map(([key, pending]) => ({ _key: key, _pending: pending }));
    return (this._listed = [...own, ...others].sort(byKey).map(({ _pending: pending }) => pending));
  }

  /** Other open tabs send these publishes, which are given with their keys. */
  private get _others(): [string, Pending][] {
    return this._outboxStore && !this._isClosed ? [...this._outboxStore._others] : [];
  }

  /** These publishes wait for an acknowledgement. Requests that wait for a reply are not among them. */
  private get _unsent(): Publish[] {
    return [...this._queues.values()].flat();
  }

  /**
   * A publish waits for its acknowledgement, and was not made during the current pause. One that waits with `after`
   * counts too, because the earlier request may be answered at any moment. One that is left to its own tab does not.
   */
  get _hasUnsent(): boolean {
    return [...this._queues.values()].some((queue) => queue.some((p) => !isIn(p, 'deferred') && (!p._isOfOpenTab || this._isOurs(p))));
  }

  /** Returns whether this client must send a publish, and so the earlier ones of its subject. */
  private _isOurs(p: Publish): boolean {
    return !!p._resolve || this._dependsOn(p.mid) || !!this._outboxStore?._hasLock(p._key as string);
  }

  /** A publish that may not be retried is in flight, so it would fail if the connection were replaced. */
  get _needsConnection(): boolean {
    return this._unsent.some((p) => isIn(p, 'sent') && p._entry.once);
  }

  _inOrder(): Publish[] {
    return [...this._all].sort(byKey);
  }

  /** Resolves to the acknowledgement, or for a request to the reply. */
  _publish(subject: string, value: unknown, o: PublishOptions & RequestOptions, origin: Origin): Promise<Acked | Message> {
    const mid = o.mid ?? newID();
    const fail = (code: string, message: string): never => {
      throw new TidewireError(code, message, { mid, subject, value });
    };
    if (typeof mid !== 'string' || utf8Length(mid) > 128) fail('bad_request', 'a message id is a text of at most 128 bytes');
    if (o.signal?.aborted) throw accounted(new TidewireError('aborted', 'aborted before it was sent', { mid, subject, value }));
    for (const name of ['expiresMs', 'replyMs'] as const) {
      if (!((o[name] ?? 1) > 0)) throw new TypeError(`${name} is ${o[name]}: pass a time above 0`);
    }
    if (typeof (o.after ?? '') !== 'string') throw new TypeError('after is not a text: pass the mid of the earlier request');
    if (value === null && (o.as ? o.as !== 'json' : ['value', 'data'].some((name) => (o as Record<string, unknown>)[name] != null))) {
      throw new TypeError("null would delete the key: pass the value as the second argument, or { as: 'json' } for JSON's null");
    }
    const p = this._make(subject, mid, newEntry({ subject, mid }, value, o, origin, this._settings.replies));
    if (p._bytes > this._settings.maxPublishBytes) {
      fail('too_large', `the publish has ${p._bytes} bytes, and maxPublishBytes is ${this._settings.maxPublishBytes}: send a smaller value`);
    }
    const waiting = this._all.size + this._leftInStore;
    if (waiting >= this._settings.maxPublishes || this._bytes + p._bytes > this._settings.maxPublishBytes) {
      fail('queue_full', `${waiting} publishes of ${this._bytes} bytes wait already (see maxPublishes, maxPublishBytes): await some`);
    }
    return new Promise((resolve, reject) => {
      const abort = (): void => this._abort(p, 'aborted by its signal');
      o.signal?.addEventListener('abort', abort);
      p._unlisten = () => o.signal?.removeEventListener('abort', abort);
      p._resolve = resolve;
      p._reject = reject;
      p._wait = this._starts._newWait();
      if (!this._starts._isEmpty) p._entry.reservedUntil = Date.now() + START_WAIT_MS;
      if (this._events._isPaused()) p._state = 'deferred';
      p._lastJob = this._track(this._storeNew(p, !!o.mid));
      this._add(p);
      if (this._events._isPageLeft()) this._rush([p]);
    });
  }

  /** Cancels the publishes with this message id if none can have been written. Returns whether all were cancelled. */
  async _withdraw(mid: string): Promise<boolean> {
    const find = (): Publish[] => [...this._all].filter((p) => p.mid === mid);
    if (this._outboxStore && (!find().length || this._others.some(([, other]) => other.mid === mid))) await this._takeOver(mid);
    const found = find();
    if (!found.length || found.some((p) => !!p._tried || isIn(p, 'ending'))) return false;
    // The newest goes first, because the end of a publish sends the next one of its subject.
    return (await Promise.all(found.reverse().map((p) => this._withdrawOne(p)))).every(Boolean);
  }

  private async _takeOver(mid: string): Promise<void> {
    this._cancelling.add(mid);
    await this._scan();
    this._cancelling.delete(mid);
  }

  _isCancelling(mid: string): boolean {
    return this._cancelling.has(mid);
  }

  _othersChanged(): void {
    if (!this._isClosed) this._changed();
  }

  private async _withdrawOne(p: Publish): Promise<boolean> {
    const wasDeferred = isIn(p, 'deferred');
    const end = (): boolean => {
      this._fail(p, accounted(this._errorOf(p, 'aborted', 'withdrawn')));
      return true;
    };
    if (!this._outboxStore) return end();
    p._state = 'ending';
    const isDone = await this._enqueue(p, async (outboxStore, key) => {
      if (p._tried) return false;
      try {
        await outboxStore._remove(key);
      } catch (error) {
        await this._writer._store(p); // The failed call may have deleted the entry anyway.
        throw error;
      }
      return end();
    });
    if (isIn(p, 'ending')) p._state = wasDeferred && this._events._isPaused() ? 'deferred' : 'queued';
    this._retry(p);
    return !!isDone;
  }

  /**
   * Gives up a request that waits for its reply or has no caller. One that the application has just made again with the
   * id of a refused one is neither, so it survives the dismissal of that one.
   */
  async _giveUp(mid: string): Promise<void> {
    if (this._others.some(([, other]) => other.mid === mid && other.state === 'sent')) await this._takeOver(mid);
    const requests = [...this._all].filter((p) => p.mid === mid && p._entry.reply && (p._entry.until || !p._resolve));
    for (const p of requests) this._abort(p, 'dismissed');
    await Promise.all(requests.map((p) => Promise.resolve(p._lastJob)));
  }

  /** Lets the publishes that were made during a pause be sent. */
  _endDeferral(): void {
    for (const p of this._all) if (isIn(p, 'deferred')) p._state = 'queued';
  }

  /** Handles a connection that has become ready. */
  _connected(): void {
    this._outboxStore?._setConnected(!!this._link._conn, this);
    this._resend();
    void this._scan(); // Another tab may have been closed without a network.
  }

  /** Sends what can be sent of each subject. */
  _resend(): void {
    for (const subject of [...this._queues.keys()]) this._send(subject);
    this._watchReplies();
  }

  /**
   * Sends the publishes that have only waited for subscriptions, because the client closes or its page is left. Returns
   * whether one needs the connection until `_close` has resolved, because its attempt must be stored first.
   */
  _sendLast(): boolean {
    let isPreparing = false;
    for (const [p, ...later] of [...this._queues.values()] as [Publish, ...Publish[]][]) {
      // Nobody waits for the answer, so a stored publish that may not be retried is better left to the next client.
      if (!isIn(p, 'queued') || !p._wait || (this._outboxStore && p._entry.once)) continue;
      if (p._entry.reply && (!this._replies._areReadable || this._dependents._mustWait(p))) continue;
      this._send(p._subject);
      p._isLast = isIn(p, 'preparing');
      isPreparing ||= p._isLast;
      if (!this._outboxStore) this._sendBehind(p, later);
    }
    return isPreparing;
  }

  /** Stores and sends what it can in this task, because the page is being left. */
  _leavePage(): void {
    this._sendLast();
    this._rush(this._inOrder());
  }

  /**
   * Begins to write this client's publishes, and sends those that only wait for the store. Their usual store jobs still
   * run if the page lives on.
   */
  private _rush(publishes: Publish[]): void {
    const outboxStore = this._outboxStore;
    if (!outboxStore) return;
    for (const p of publishes) {
      if (!p._resolve || !isIn(p, 'deferred', 'queued', 'preparing')) continue;
      p._key ??= outboxStore._newKey(true);
      const queue = this._queues.get(p._subject) ?? [];
      const earlier = queue.slice(0, queue.indexOf(p));
      const c = (earlier[0] ?? p)._connection;
      // A browser may drop the writes of this task, so a queue with an unstored publish does not wait for answers.
      const mayFollow = earlier.every((one) => isIn(one, 'sent')) && !isIn(p, 'deferred') && !p._entry.reply && queue.some((one) => !one._session);
      const isDue = earlier.length ? mayFollow : isIn(p, 'preparing');
      const [tried, send] = (c && isDue && this._maySkipStore(p, c, outboxStore) && this._attempt(p, c)) || [];
      if (send) p._entry = { ...p._entry, tried };
      if (send || (!p._session && !isIn(p, 'ending'))) outboxStore._writeNow(p._key, p._entry);
      if (!send) continue;
      this._overtake(p);
      p._connection = c;
      send();
      void this._enqueue(p, () => this._writer._storeOrRemove(p)); // An earlier write may yet replace the attempt.
    }
    outboxStore._handOver();
  }

  private _maySkipStore(p: Publish, c: Connection, outboxStore: OutboxStore): boolean {
    if (this._dependents._mustWait(p) || this._isAnonymous(c, outboxStore)) return false;
    // A stored publish is left to the next client if it may not be retried, or if older ones may be unknown.
    if (p._session && (p._entry.once || !outboxStore._isRead || outboxStore._urgentScan)) return false;
    return !this._others.some(([key, other]) => key < (p._key as string) && other.subject === p._subject && other.state !== 'sent');
  }

  /** Returns whether a connection would write the publishes of a user as nobody's. */
  private _isAnonymous(c: Connection, outboxStore: OutboxStore): boolean {
    return [outboxStore._userStore._owner, outboxStore._author].some((who) => c._hasLost(who));
  }

  /** Sends the rest of a queue without waiting for answers, since no store keeps it. The node keeps its order. */
  private _sendBehind(previous: Publish, later: Publish[]): void {
    for (const p of later) {
      if (!isIn(previous, 'sent') || !isIn(p, 'queued', 'sent') || p._entry.reply) return;
      if (isIn(p, 'queued')) {
        if (isExpired(p)) continue;
        this._overtake(p);
        p._connection = previous._connection;
        this._attempt(p, p._connection as Connection)?.[1]();
      }
      previous = p;
    }
  }

  /** Ends the retries of the publishes in flight before `p`, which is sent whatever becomes of them. */
  private _overtake(p: Publish): void {
    for (const earlier of this._queues.get(p._subject) ?? []) {
      if (earlier === p) return;
      if (isIn(earlier, 'sent')) earlier._isOvertaken = true;
    }
  }

  /** Subscribes to replies, but only while connected: if nobody is logged in, the subscriptions would be refused. */
  _watchReplies(): void {
    if (this._link._conn && !this._isClosed) this._replies._updateWatches();
  }

  _watch(subject: string, state: boolean): Subscription {
    return this._events._watch(subject, state);
  }

  _isAwaited(p: Publish): boolean {
    return !!p._resolve || this._hasListener(p) || (!p._isAnswered && this._dependsOn(p.mid));
  }

  private _hasListener(p: Publish): boolean {
    return this._events._listens() && !!this._outboxStore?._hasLock(p._key as string);
  }

  _dependsOn(mid: string): boolean {
    return this._dependents._has(mid);
  }

  private _sendDependents(p: Publish): void {
    for (const dependent of this._dependents._of(p.mid)) this._send(dependent._subject);
  }

  _checked(): void {
    this._resend();
  }

  _limited(subject: string, isTemporary: boolean): void {
    if (!this._isClosed) this._replies._limited(subject, isTemporary);
  }

  _checkLimited(): void {
    for (const p of this._unsent) {
      if (!p._entry.reply || !isIn(p, 'queued') || this._dependents._mustWait(p) || !this._isAwaited(p)) continue;
      p._limitedSince ??= now();
      if (now() - p._limitedSince >= (p._entry.replyMs ?? REPLY_MS)) this._missed(p, noSubscription(p._entry));
    }
  }

  _replied(p: Publish, reply: Message): void {
    const end = (): void => {
      this._finish(p);
      this._outboxStore?._userStore._tabs._broadcast({ key: p._key, answer: { op: 'replied' } });
    };
    if (p._resolve) {
      p._resolve(reply);
      return end();
    }
    p._isAnswered = true;
    this._sendDependents(p);
    if (!this._hasListener(p)) return;
    // The listener is called and the entry is deleted under the entry's lock, so that no other tab reports the reply
    // too.
    void this._enqueue(p, async (outboxStore, key) => {
      if (this._isClosed || !this._events._listens()) return;
      this._events._replied({ request: asPending(p), reply });
      await outboxStore._remove(key).finally(end);
    });
  }

  _missed(p: Publish, { code, message }: Pick<TidewireError, 'code' | 'message'>): void {
    if (code !== 'unauthenticated') return this._refuse(p, code, message);
    // The token function may have a token at its next call, when the reply is watched again.
    if (Date.now() < (p._entry.until ?? 0) && typeof this._settings.token === 'function') return;
    if (isIn(p, 'queued') && this._link._conn) {
      p._state = 'backoff';
      p._connection = this._link._conn;
    }
    // The permission check can be refused before the request is stored, so we wait for that write.
    void Promise.resolve(p._lastJob).then(() => this._isClosed || this._hasNoToken(p, code, message));
  }

  /**
   * Handles the end of a connection. `blame` is the id of the op that was too large for the server, if there was one.
   */
  _dropped(c: Connection, blame: number | undefined): void {
    for (const p of [...this._all]) {
      if (p._connection !== c) continue;
      if (p.id === blame) this._answered(p, { op: 'error', code: 'too_large', message: 'the server refused the frame' });
      else this._requeue(p);
    }
    this._outboxStore?._setConnected(false, this);
  }

  /**
   * Rejects every caller's promise. Stored entries stay in the store, and the result resolves when another client can
   * take them over. `isForeign` means that the callers turned out not to be the store's owner: their entries are
   * deleted, or they would later be sent in the owner's name.
   */
  async _close(code: string, message: string, isForeign = false): Promise<void> {
    const hadOthers = this._others.length > 0;
    this._isClosed = true;
    if (hadOthers) this._changed();
    clearTimeout(this._ticker);
    this._replies._close();
    if (this._outboxStore) {
      await Promise.all([...this._jobs, this._repairing]);
      await (isForeign ? this._removeForeign(this._outboxStore) : this._repair());
    }
    for (const p of this._inOrder()) this._release(p, code, message);
    await Promise.all(this._jobs);
    this._outboxStore?._close();
  }

  /** Takes over the entries that other tabs or earlier page loads have stored. */
  async _scan(onlyLists = false): Promise<void> {
    await this._outboxStore?._scan(this, onlyLists);
    this._watchReplies();
    this._tickLater();
  }

  /** Takes over entries that have been moved into the store, ahead of the publishes that wait. */
  _scanFirst(): void {
    const outboxStore = this._outboxStore;
    if (outboxStore) outboxStore._urgentScan = this._scan().finally(() => (outboxStore._urgentScan = undefined));
  }

  /** Writes the entries that are missing from the store, because a write failed or the store was wiped. */
  _repair(): Promise<void> {
    const repair = async (outboxStore: OutboxStore): Promise<void> => {
      if (this._all.size || this._refusals._all.size) {
        const session = await outboxStore._userStore._currentSession(true);
        const lost = this._inOrder().filter((p) => p._key && p._session !== session);
        let failures = 0;
        for (const p of lost) {
          const before = p._session;
          if (before === session) continue;
          // One failure may mean that an entry is too large. After several, the remaining writes would most likely fail
          // too.
          if (failures < MAX_REPAIR_FAILURES) await this._enqueue(p, async () => p._session !== before || this._writer._store(p));
          if (isIn(p, 'ended') || (p._session && p._session !== before)) continue;
          failures++;
          this._writer._reportUnstored(p, 'the store has lost it');
        }
        await this._refusals._repair(session);
      }
      if (outboxStore._needsScan && !this._isClosed) await this._scan();
    };
    if (!this._outboxStore) return Promise.resolve();
    return (this._repairing ??= repair(this._outboxStore).catch(() => {}).finally(() => (this._repairing = undefined)));
  }

  _onTabMessage({ key, answer, isChanged, announced }: TabMessage): void {
    if (announced) return this._outboxStore?._onAnnouncement(announced, this);
    if (isChanged && !this._isClosed) void this._scan(true);
    if (!key) return;
    if (!answer) return this._refusals._drop(key);
    const p = [...this._all].find((one) => one._key === key);
    if (p && answer.op === 'replied' && p._resolve) this._awaitReply(p);
    else if (p) this._endAs(p, answer, true);
    else this._outboxStore?._unlist(key, answer.op === 'acked', this);
    if (answer.op === 'error' && !this._isClosed) void this._scan();
  }

  _waitsFor(subject: string, key: string): boolean {
    const last = this._queues.get(subject)?.at(-1);
    return !!last && key < (last._key ?? '~');
  }

  _adopt(key: string, entry: OutboxEntry, session: string): void {
    if (this._isClosed) return;
    if (entry.refusal) return this._refusals._add(key, entry, session);
    const { subject, mid } = pendingOf(entry, true);
    // Earlier releases did not record attempts. Of their entries, only each client's first one for a subject can have
    // been sent.
    const isFirst = (): boolean => !this._queues.get(subject)?.some((p) => clientOf(p._key ?? '') === clientOf(key));
    const { tried = (entry.once ? entry.sent : isFirst()) ? [0, parseInt(key)] : null } = entry;
    const isOfOpenTab = !this._outboxStore?._hasLock(key);
    this._add({ ...this._make(subject, mid, entry), _key: key, _session: session, _lastWrite: 'stored', _tried: tried, _isOfOpenTab: isOfOpenTab });
  }

  private async _removeForeign(outboxStore: OutboxStore): Promise<void> {
    const own = [...this._all].filter((p) => p._reject && p._session);
    await Promise.all(own.map((p) => outboxStore._removeForeign(p._key as string).then(() => this._writer._setSession(p, undefined), outboxStore._userStore._report)));
  }

  private _make(subject: string, mid: string, entry: OutboxEntry): Publish {
    return { id: this._link._nextID(), mid, _subject: subject, _entry: entry, _bytes: utf8Length(entry.op), _state: entry.until ? 'awaitingReply' : 'queued', _lastWrite: 'new' };
  }

  /** Stores a new publish after all entries of other tabs. It replaces a refused publish with the same message id and subject. */
  private async _storeNew(p: Publish, mayReplace: boolean): Promise<void> {
    if (this._outboxStore) {
      await this._scan();
      p._key ??= this._outboxStore._newKey();
      if (!(await this._writer._storeNew(p))) return;
      const [oldest] = this._all;
      // The session has changed, so the store was wiped.
      if (oldest?._session && oldest._session !== p._session) void this._repair();
    }
    if (mayReplace) await this._refusals._dismiss(p.mid, p._subject).catch(this._outboxStore?._userStore._report);
  }

  private _add(p: Publish): void {
    if (p._entry.until) this._replies._add(p);
    else this._addToQueue(p);
    this._all.add(p);
    this._dependents._add(p);
    this._bytes += p._bytes;
    if (this._outboxStore || p._entry.expires || p._entry.reply) this._tickLater();
    this._send(p._subject);
    this._changed();
  }

  private _addToQueue(p: Publish): void {
    const queue = this._queues.get(p._subject) ?? [];
    this._queues.set(p._subject, queue);
    const later = p._key ? queue.findIndex((other) => byKey(p, other) < 0 && !isIn(other, 'sent')) : -1;
    queue.splice(later < 0 ? queue.length : later, 0, p);
  }

  /**
   * Removes a publish from its subject's queue. The next publish waits for `stored`, the store job that records this.
   */
  private _removeFromQueue(p: Publish, stored?: Promise<unknown>): void {
    clearTimeout(p._timer);
    p._connection?._forget(p.id);
    this._pipeline?._forget(p);
    const queue = this._queues.get(p._subject) ?? [];
    if (!queue.includes(p)) return;
    queue.splice(queue.indexOf(p), 1);
    const [next] = queue;
    // If the next publish reached Kafka while this one is still stored, a reload could send this one again, out of
    // order.
    if (!next) this._queues.delete(p._subject);
    else if (stored) next._lastJob = Promise.all([next._lastJob, stored]);
    this._send(p._subject);
  }

  private _changed(): void {
    this._listed = undefined;
    this._events._changed('pending');
  }

  private _tickLater(): void {
    const isUnstored = (): boolean => [...this._all, ...this._refusals._all.values()].some((p) => !p._session);
    const needsRepair = (): boolean => !!this._outboxStore && (this._outboxStore._needsScan || isUnstored());
    if (this._ticker || this._isClosed || !(this._all.size || needsRepair())) return;
    this._ticker = unref(setTimeout(() => {
      this._ticker = undefined;
      for (const p of this._unsent) if (isExpired(p) && !isIn(p, 'sent')) this._expire(p);
      for (const p of [...this._all]) if (this._isAbandoned(p)) this._dropAbandoned(p);
      this._watchReplies();
      this._ticks++;
      // A store that never works, as in some private windows, is not retried every second while no publish waits.
      if ((this._all.size && needsRepair()) || this._ticks < TICKS_PER_CHECK || this._ticks % TICKS_PER_CHECK === 0) void this._repair();
      this._tickLater();
    }, TICK_MS));
  }

  private _isAbandoned(p: Publish): boolean {
    return Date.now() - ABANDONED_MS > (p._entry.until ?? Infinity) && !p._resolve && !this._events._listens();
  }

  /** Deletes a request that nobody listens for. One that was never acknowledged has failed, so it is reported. */
  private _dropAbandoned(p: Publish): void {
    this._finish(p);
    if (p._entry.replyMs === 0) this._events._failed(errorFor(p._entry, 'uncertain', 'nobody has listened for the end of the request'));
  }

  private _pipelineOf(c: Connection): Pipeline {
    return this._pipeline?._connection === c ? this._pipeline : (this._pipeline = new Pipeline(c));
  }

  private _send(subject: string): void {
    for (let last: Publish | undefined; ;) {
      const queue = this._queues.get(subject);
      const c = this._link._conn;
      const p = queue && c && !this._isClosed ? this._pipelineOf(c)._next(queue) : undefined;
      if (!queue || !c || !p || p === last) return;
      this._begin((last = p), queue, c);
    }
  }

  /** Begins an attempt of a publish whose turn has come, unless it waits for something else. */
  private _begin(p: Publish, queue: Publish[], c: Connection): void {
    const index = queue.indexOf(p);
    // The tab that has the lock sends what a closed tab has left, unless a publish of this client waits behind it.
    if (!queue.some((one, i) => i >= index && this._isOurs(one))) return;
    if (this._dependents._mustWait(p)) return this._watchReplies();
    if (p._entry.reply && !this._replies._areReadable) return this._replies._check(p);
    if (this._starts._mustWait(p._wait, c)) return;
    const reservedMs = this._reservedMs(p);
    if (reservedMs) return this._retryAfter(p, reservedMs);
    clearTimeout(p._timer);
    p._state = 'preparing';
    p._connection = c;
    this._pipelineOf(c)._prepare(p);
    const previous = queue[index - 1];
    if (!this._outboxStore) {
      this._attempt(p, c)?.[1](previous);
      return;
    }
    const turn = previous && isIn(previous, 'preparing') ? previous._lastJob : undefined;
    void this._enqueue(p, (outboxStore) => this._sendStored(p, c, outboxStore, turn)).then((isDone) => {
      if (!isDone && p._connection === c && isIn(p, 'preparing')) this._retryAfter(p, TICK_MS);
    });
  }

  /** Returns how long a publish is still left to the open tab that has made it, whose subscription may be starting. */
  private _reservedMs(p: Publish): number {
    const ms = (p._entry.reservedUntil ?? 0) - Date.now();
    const isReserved = ms > 0 && ms <= START_WAIT_MS; // A longer time means that the clock was set back.
    return isReserved && !p._resolve && !this._outboxStore?._hasLock(p._key as string) && !this._events._isPaused() ? ms : 0;
  }

  /**
   * Records an attempt in the store, and sends it after `turn`, the job that sends the previous publish. Returns false
   * if the caller must retry later.
   */
  private async _sendStored(p: Publish, c: Connection, outboxStore: OutboxStore, turn?: Promise<unknown>): Promise<boolean> {
    const queue = this._queues.get(p._subject) ?? [];
    const isDue = (): boolean => {
      if (p._connection !== c || !isIn(p, 'preparing')) return false;
      // An earlier publish may have got an error meanwhile, or an older one may have been taken over.
      if (!this._pipelineOf(c)._hasTurn(p, queue) || this._dependents._mustWait(p)) this._requeue(p);
      return isIn(p, 'preparing') && (!this._isClosed || !!p._isLast);
    };
    if (outboxStore._urgentScan) await outboxStore._urgentScan;
    if (!isDue()) return true;
    // The last scan failed, so the store may hold older publishes.
    if (p._session && !outboxStore._isRead) return false;
    if (this._isAnonymous(c, outboxStore)) {
      this._awaitLogin(p, c, { op: 'error', code: 'unauthenticated', message: "the store's user is not logged in" });
      return true;
    }
    const [tried, send] = this._attempt(p, c) ?? [];
    if (!send) return true;
    p._entry = { ...p._entry, tried };
    await this._writer._storeOrRemove(p);
    if (turn) await turn;
    if (!isDue()) return true;
    const previous = queue[queue.indexOf(p) - 1];
    if (previous && !isIn(previous, 'sent')) this._requeue(p); // The answer to that one sends this one again.
    else send(previous);
    return true;
  }

  /**
   * Prepares an attempt. Returns the time range of all attempts including this one, and a function that sends it.
   * With `previous`, the node writes the publish only after that one. If the publish has expired, or a retry could
   * write a duplicate, it refuses the publish instead.
   */
  private _attempt(p: Publish, c: Connection): [Tried, (previous?: Publish) => void] | void {
    if (isExpired(p)) return this._expire(p);
    if (p._isOvertaken) return this._refuse(p, 'unavailable', 'a later publish was sent, so a retry could change their order');
    if (c._skew === undefined) return this._refuse(p, 'unavailable', 'the node is too old to recognise a retry: upgrade it');
    if (p._tried && p._entry.once) return this._refuse(p, 'unavailable', 'the answer was lost');
    const sent = Date.now() + c._skew;
    const { made } = p._entry;
    const before = made ? mergeTried(p._tried, [Math.min(made + c._skew, sent), sent]) : p._tried;
    const tried = mergeTried(before, [sent, sent]);
    const expires = c._hasPipelining ? deadlineOf(p._entry, c._skew) : undefined;
    return [tried, (previous) => {
      p._triedBefore = before;
      p._tried = tried;
      p._state = 'sent';
      this._pipelineOf(c)._sent(p);
      const more = JSON.stringify({ id: p.id, sent, tried: before ?? undefined, follows: previous?.id, expires });
      c._send(p, (a) => this._answered(p, a), `${p._entry.op.slice(0, -1)},${more.slice(1)}`);
    }];
  }

  private _answered(p: Publish, a: Answer): void {
    if (isIn(p, 'ended')) return;
    if (isIn(p, 'sent')) p._state = 'backoff';
    this._pipeline?._answered(p, this._queues.get(p._subject) ?? [], a.op === 'acked');
    if (a.op === 'acked') {
      this._outboxStore?._userStore._tabs._broadcast({ key: p._key, answer: a });
      return this._endAs(p, a);
    }
    if (a.code !== 'unavailable') p._tried = p._triedBefore; // The node did not write this attempt.
    const { code, message } = errorOf(a);
    const retries = p._forbiddenRetries ?? 0;
    if (code === 'skipped') this._retry(p);
    else if (a.op === 'error' && (a.retry_ms > 0 || code === 'unavailable' || code === 'rate_limited')) this._retryAfter(p, Math.max(50, retryMs(a)));
    else if (code === 'unauthenticated') this._awaitLogin(p, p._connection as Connection, a);
    else if (code === 'forbidden' && p._entry.after && retries < FORBIDDEN_RETRY_MS.length) {
      p._forbiddenRetries = retries + 1;
      this._retryAfter(p, FORBIDDEN_RETRY_MS[retries] as number);
    } else this._refuse(p, code, message);
  }

  /** Moves a request that may have been written from sending to waiting for its reply. */
  private _awaitReply(p: Publish, replyMs = p._entry.replyMs ?? REPLY_MS): void {
    if (isIn(p, 'ended') || p._entry.until) return;
    p._tried ??= [0, Date.now()]; // If this client made no attempt, another tab has sent the request.
    p._entry = { ...p._entry, tried: p._tried, replyMs, until: Date.now() + replyMs };
    p._state = 'awaitingReply';
    p._pending = undefined;
    // If this write fails, the store keeps the request as queued. The next client then retries it, and also finds the
    // reply.
    const store = async (outboxStore: OutboxStore, key: string): Promise<unknown> =>
      p._lastWrite === 'deleted' || (p._session ? outboxStore._write(key, p._entry) : this._writer._store(p));
    this._replies._add(p);
    this._removeFromQueue(p, this._outboxStore && this._enqueue(p, store));
    p._connection = undefined;
    this._replies._endCheck(p);
    this._watchReplies();
    this._changed();
  }

  /** Handles `unauthenticated`. A stored publish is never dropped just because there is no token. */
  private _awaitLogin(p: Publish, c: Connection, a: Answer): void {
    if (isIn(p, 'preparing')) p._state = 'backoff';
    c._refused(a, (hasToken) => {
      if (hasToken) this._retry(p);
      else this._hasNoToken(p, a.code, a.message);
    });
  }

  private _hasNoToken(p: Publish, code: string, message: string): void {
    if (!p._session) this._refuse(p, code, message);
    else if (typeof this._settings.token === 'function') this._retryAfter(p, LOGIN_POLL_MS);
    else this._release(p, code, message);
  }

  /** Gives up the current attempt, if there is one. */
  private _requeue(p: Publish): void {
    p._connection = undefined;
    if (isIn(p, 'preparing', 'sent', 'backoff')) p._state = 'queued';
  }

  private _retry(p: Publish): void {
    if (!isIn(p, 'queued', 'backoff')) return;
    this._requeue(p);
    this._send(p._subject);
  }

  private _retryAfter(p: Publish, ms: number): void {
    if (isIn(p, 'preparing')) p._state = 'backoff';
    if (!isIn(p, 'queued', 'backoff')) return;
    clearTimeout(p._timer);
    p._timer = setTimeout(() => this._retry(p), ms);
  }

  private _expire(p: Publish): void {
    this._refuse(p, 'expired', 'it was not sent within expiresMs');
  }

  /**
   * Moves a publish to the refused ones and reports its error. A request that may have been written first gets one
   * check for its reply.
   */
  private _refuse(p: Publish, code: string, message: string): void {
    if (isIn(p, 'ending', 'ended')) return;
    p._state = 'ending';
    const isQueuedRequest = p._entry.reply && !p._entry.until;
    const mayBeAnswered = (): boolean => {
      if (!isQueuedRequest || !(p._tried || code === 'uncertain')) return false;
      this._awaitReply(p, 0);
      return true;
    };
    const refused = (): [TidewireError, OutboxEntry] => {
      const error = this._errorOf(p, code, message);
      return [error, { op: p._entry.op, refusal: { code: error.code, message: error.message } }];
    };
    const end = ([error, entry]: [TidewireError, OutboxEntry], session?: string): boolean => {
      this._refusals._add(p._key ?? String(p.id).padStart(16), entry, session);
      if (!p._reject && p._entry.reply && this._events._listens()) this._events._replied({ request: asPending(p), error });
      else if (!p._reject) this._events._failed(error);
      this._fail(p, accounted(error));
      return true;
    };
    if (!this._outboxStore) return void (mayBeAnswered() || end(refused()));
    const store = async (): Promise<void> => {
      const isDone = await this._enqueue(p, async (outboxStore, key) => {
        if (mayBeAnswered()) return true;
        const [error, entry] = refused();
        const session = await outboxStore._write(key, entry).catch((cause: unknown) => this._writer._removeFromStore(p, cause));
        return end([error, entry], session);
      });
      if (!isDone && !isIn(p, 'ended')) p._timer = setTimeout(() => void store(), TICK_MS);
    };
    void store();
  }

  /** Ends a publish that the application has given up, even if it may have been written. */
  private _abort(p: Publish, why: string): void {
    p._state = 'ending';
    const end = (): void => this._fail(p, accounted(this._errorOf(p, 'aborted', why)));
    if (!this._outboxStore) return end();
    void this._enqueue(p, async (outboxStore, key) => {
      if (p._session) await outboxStore._remove(key);
      end();
    }).then(() => this._fail(p, accounted(errorFor(p._entry, 'uncertain', 'aborted, but the store has failed to delete it'))));
  }

  /** Ends a publish in this client only. If it is stored, a later client sends it. */
  private _release(p: Publish, code: string, message: string): void {
    if (isIn(p, 'ended')) return;
    if (!p._session) return this._fail(p, this._errorOf(p, code, message));
    const cause = errorFor(p._entry, code, message);
    const next = `the next client with this store ${p._entry.until ? 'gets the reply to' : 'sends it with'} mid ${p.mid}`;
    p._reject?.(accounted(errorFor(p._entry, 'uncertain', `${message}; ${next}`, cause)));
    this._leftInStore++;
    this._forget(p);
  }

  private _errorOf(p: Publish, code: string, message: string): TidewireError {
    const error = errorFor(p._entry, code, message);
    if (!p._tried || code === 'uncertain') return error;
    return errorFor(p._entry, 'uncertain', `${message}; it may have been written: publish again with mid ${p.mid}`, error);
  }

  private _fail(p: Publish, error: TidewireError): void {
    if (isIn(p, 'ended')) return;
    p._reject?.(error);
    this._finish(p);
    const answer = { op: 'error', code: error.code, message: error.message };
    this._outboxStore?._userStore._tabs._broadcast({ key: p._key, answer });
  }

  /** Ends a publish with the server's answer. A tab that has relayed an error has refused or withdrawn the publish. */
  private _endAs(p: Publish, a: Answer, isRelayed = false): void {
    if (a.op === 'acked') {
      if (p._entry.reply) return this._awaitReply(p);
      p._acked = { mid: p.mid, partition: a.partition, offset: a.offset, duplicate: !!a.duplicate, ...(a.pos && { position: position(a.pos) }) };
      p._resolve?.(p._acked as Acked);
    } else {
      const error = this._errorOf(p, a.code, a.message);
      p._reject?.(isRelayed ? accounted(error) : error);
    }
    this._finish(p);
  }

  private _finish(p: Publish): void {
    if (isIn(p, 'ended')) return;
    this._bytes -= p._bytes;
    const outboxStore = this._outboxStore;
    this._forget(p, outboxStore && this._track(Promise.resolve(p._lastJob).then(() => outboxStore._discard(p._key as string))));
  }

  private _forget(p: Publish, removed?: Promise<unknown>): void {
    p._state = 'ended';
    p._unlisten?.();
    this._all.delete(p);
    this._dependents._remove(p);
    this._removeFromQueue(p, removed);
    this._sendDependents(p);
    if (this._replies._remove(p)) this._watchReplies();
    if (!this._isClosed) this._replies._endCheck(p);
    this._changed();
  }

  /**
   * Runs a store job under the entry's lock, after the earlier jobs of this publish. Resolves to undefined if the job
   * fails or the publish has ended.
   */
  private _enqueue<T>(p: Publish, job: (outboxStore: OutboxStore, key: string) => Promise<T>): Promise<T | undefined> {
    const outboxStore = this._outboxStore as OutboxStore;
    const run = async (): Promise<T | undefined> => {
      if (p._session && !isIn(p, 'ended')) await this._syncFromStore(p, outboxStore);
      return isIn(p, 'ended') ? undefined : job(outboxStore, p._key as string);
    };
    const queued = Promise.resolve(p._lastJob).then(() => outboxStore._userStore._tabs._withLock(p._key as string, run)).catch(outboxStore._userStore._report);
    p._lastJob = queued;
    return this._track(queued);
  }

  /** Reads the stored entry, and applies what another tab or a wipe has done to it. */
  private async _syncFromStore(p: Publish, outboxStore: OutboxStore): Promise<void> {
    const stored = await outboxStore._read(p._key as string);
    if (stored?.tried && stored.tried.join() !== p._entry.tried?.join()) {
      p._tried = mergeTried(p._tried, stored.tried);
      p._triedBefore = mergeTried(p._triedBefore, stored.tried);
    }
    if (stored?.until) this._awaitReply(p, stored.replyMs);
    if (stored) return;
    if (p._lastWrite === 'failed' || p._session !== (await outboxStore._userStore._currentSession(true))) await this._writer._store(p);
    else if (p._entry.until && p._resolve) p._lastWrite = 'deleted';
    else this._endAs(p, { op: 'error', code: 'uncertain', message: 'another tab has sent or withdrawn it' });
  }

  private _track<T>(job: Promise<T>): Promise<T> {
    this._jobs.add(job);
    void job.then(() => this._jobs.delete(job));
    return job;
  }
}
