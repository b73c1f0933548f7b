import { unref, type Timer } from './clock.js';
import { errorOf, retryMs, type Answer, type Connection, type Sender } from './connection.js';
import { isAccessDenied } from './user-store.js';
import { edited } from './edit.js';
import { TidewireError } from './errors.js';
import { newID } from './id.js';
import { errorFor, pendingOf, mergeTried, type OutboxEntry, type Tried } from './outbox-entry.js';
import type { Message } from './message.js';
import type { Settings } from './options.js';
import { clientOf, type OutboxStore, type EntrySender } from './outbox-store.js';
import { position } from './position.js';
import type { Acked, Pending, PublishOptions } from './publish.js';
import { Refusals } from './refusals.js';
import { Replies, type ReplyHandler } from './replies.js';
import type { Reply, RequestOptions } from './request.js';
import { subject as subjectOf, utf8Length } from './subject.js';
import type { Subscription } from './subscription.js';
import type { TabMessage } from './tabs.js';
import { isKnown } from './user.js';
import { field, headersOf } from './value.js';

/** A publish, from its call or its adoption to its end. @internal */
export interface Publish {
  id: number;
  mid: string;
  _subject: string;
  _entry: OutboxEntry;
  _bytes: number;
  _pending?: Pending;
  _acked?: Acked;

  // Sending.
  _connection?: Connection; // the connection that it uses, from the start of an attempt to that of the next
  _isSent?: boolean; // and waits for the answer
  _tried?: Tried; // the attempts that may have been written
  _triedBefore?: Tried; // the value of _tried before the last attempt
  _timer?: Timer;
  _waitsForResume?: boolean; // it was made during a pause
  _isEnding?: boolean; // no attempt starts
  _isFinished?: boolean;

  // Storing.
  _key?: string;
  _session?: string; // of the store, while it is stored
  _isKnownUnstored?: boolean; // the application knows that it is not stored
  _isDeletedByOtherTab?: boolean; // another tab has ended this request in the store, but its caller still waits for the reply
  _lastJob?: Promise<unknown>; // its last job with the store

  // The caller. A publish of another page or process has none.
  _resolve?(result: Acked | Message): void;
  _reject?(error: TidewireError): void;
  _unlisten?(): void;
}

/** What a publisher needs of the client, and reports to it. @internal */
export interface OutboxEvents {
  _changed(what: 'pending' | 'refused'): void;
  _failed(error: TidewireError): void;
  /** Subscribes with `state`. */
  _watch(subject: string): Subscription;
  /** Returns whether the application listens for the replies to requests without a caller. */
  _listens(): boolean;
  _replied(reply: Reply): void;
}

/** How a publish was made, beyond its options. @internal */
export interface Origin {
  /** The filter of the list through which it was published. */
  _filter?: string;
  _isRequest?: boolean;
}

const LOGIN_POLL_MS = 5000; // how often a stored publish asks whether the user has logged in
const OLD_NODE_RETRY_MS = 60_000; // how long a publish is repeated at nodes that cannot search for earlier attempts
const TICK_MS = 1000; // how often expiry is checked, and a store that has failed is tried again
const MAX_REPAIR_FAILURES = 3; // how many writes may fail each time
const REPLY_MS = 86_400_000;
const ABANDONED_MS = 7 * REPLY_MS; // an application that never listens for replies must not fill its outbox
const TICKS_PER_CHECK = 10; // after how many of those a store that works is checked for having vanished

/** Those without a key yet are the latest. */
const byKey = ({ _key: a = '~' }: Publish, { _key: b = '~' }: Publish): number => (a < b ? -1 : Number(a > b));

const isExpired = (p: Publish): boolean => Date.now() > (p._entry.expires ?? Infinity);

/** Returns a publish as the application sees it. @internal */
export const asPending = (p: Publish): Pending => (p._pending ??= pendingOf(p._entry, !!p._session));

/**
 * The publishes of one user.
 *
 * 1. Only one publish of each subject runs at a time. It is repeated with the same message id until it is acknowledged or
 *    refused.
 * 2. With a store, a publish and each attempt are written there first. If that fails, the application is told, and the
 *    publish goes on without the store. But while the store has a publish, it gets no attempt that the store does not know.
 * 3. A refusal is told only when the store would not send the publish again.
 * 4. Another tab may send a publish too, so each job with the store first reads what has become of it.
 * 5. A request that may have been written does not end. It leaves its lane and waits for the reply.
 *
 * @internal
 */
export class Outbox implements EntrySender, ReplyHandler<Publish> {
  readonly _refusals: Refusals;
  readonly _all = new Set<Publish>();

  private _queues = new Map<string, Publish[]>(); // by subject; the first of each is running
  private _replies = new Replies<Publish>(this);
  private _leftInStore = 0; // how many have ended here, but still take room in the outbox
  private _bytes = 0; // of those and of _all
  private _listed: readonly Pending[] | undefined;
  private _jobs = new Set<Promise<unknown>>();
  private _ticker: Timer;
  private _ticks = 0;
  private _repairing: Promise<void> | undefined;
  private _isClosed = false;

  constructor(private _link: Sender, private _settings: Settings, private _outboxStore: OutboxStore | undefined, private _events: OutboxEvents) {
    this._refusals = new Refusals(_settings, _outboxStore, () => _events._changed('refused'), (error) => _events._failed(error));
  }

  get _pending(): readonly Pending[] {
    return (this._listed ??= this._inOrder().map(asPending));
  }

  /** The publishes that wait for the cluster, and not for a reply. */
  get _unsent(): Publish[] {
    return [...this._queues.values()].flat();
  }

  _inOrder(): Publish[] {
    return [...this._all].sort(byKey);
  }

  /** Resolves to the acknowledgement, or for a request to the reply. */
  _publish(subject: string, value: unknown, o: PublishOptions & RequestOptions, waitsForResume: boolean, origin: Origin): Promise<Acked | Message> {
    const mid = o.mid ?? newID();
    const fail = (code: string, message: string): never => {
      throw new TidewireError(code, message, { mid, subject, value });
    };
    if (typeof mid !== 'string' || utf8Length(mid) > 128) fail('bad_request', 'a message id is a text of at most 128 bytes');
    if (o.signal?.aborted) fail('aborted', 'given up before it was sent');
    for (const name of ['expiresMs', 'replyMs'] as const) {
      if (!((o[name] ?? 1) > 0)) throw new TypeError(`${name} is ${o[name]}: pass a time above 0`);
    }
    // The application may change the value while the publish waits, so encode it now.
    const [whole, kept] = o.edits ? edited(value, o.edits) : [value];
    const headers = kept ? { ...kept, ...headersOf(o.headers) } : headersOf(o.headers);
    const op = `{${field(whole, o.as)}${JSON.stringify({ op: 'pub', subject, headers, mid, ack: o.ack, edit: kept && true }).slice(1)}`;
    const expires = o.expiresMs && Date.now() + o.expiresMs;
    const request = origin._isRequest && {
      reply: this._settings.replies + subjectOf('t', mid).slice('/t'.length),
      replyMs: Math.min(o.replyMs ?? REPLY_MS, Number.MAX_SAFE_INTEGER), // JSON has no Infinity
    };
    const p = this._make(subject, mid, { op, once: o.repeat === false || undefined, tried: null, expires, filter: origin._filter, ...request });
    const waiting = this._all.size + this._leftInStore;
    if (waiting >= this._settings.maxPublishes || this._bytes + p._bytes > this._settings.maxPublishBytes) {
      fail('queue_full', `${waiting} publishes of ${this._bytes} bytes wait already (see maxPublishes, maxPublishBytes): await some`);
    }
    return new Promise((resolve, reject) => {
      const abort = (): void => this._abort(p);
      o.signal?.addEventListener('abort', abort);
      p._unlisten = () => o.signal?.removeEventListener('abort', abort);
      p._resolve = resolve;
      p._reject = reject;
      p._waitsForResume = waitsForResume;
      p._lastJob = this._track(this._storeNew(p, !!o.mid));
      this._add(p);
    });
  }

  /** Ends a publish if it was surely not written. Returns whether it has. */
  async _withdraw(mid: string): Promise<boolean> {
    const find = (): Publish | undefined => [...this._all].find((p) => p.mid === mid);
    if (!find() && this._outboxStore) await this._scan();
    const p = find();
    if (!p || p._tried || p._isEnding) return false;
    const end = (): boolean => {
      this._fail(p, this._errorOf(p, 'aborted', 'withdrawn'));
      return true;
    };
    if (!this._outboxStore) return end();
    p._isEnding = true;
    const isDone = await this._enqueue(p, async (outboxStore, key) => {
      if (p._tried) return false;
      try {
        await outboxStore._remove(key);
      } catch (error) {
        await this._store(p); // the store may have deleted it nevertheless
        throw error;
      }
      return end();
    });
    this._retry(p);
    return !!isDone;
  }

  /** Sends the first publish of each subject. `all`: a pause is over. */
  _resend(all = false): void {
    if (all) for (const p of this._all) p._waitsForResume = false;
    for (const subject of [...this._queues.keys()]) this._send(subject);
    this._watchReplies();
  }

  /** Watches wait for a connection: while nobody is logged in, they would only be refused. */
  _watchReplies(): void {
    if (this._link._conn && !this._isClosed) this._replies._updateWatches();
  }

  _watch(subject: string): Subscription {
    return this._events._watch(subject);
  }

  _isAwaited(p: Publish): boolean {
    return !!p._resolve || (this._events._listens() && !!this._outboxStore?._hasLock(p._key as string));
  }

  _checked(): void {
    this._resend();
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
    // It is deleted within its turn, so that the next tab does not find it.
    void this._enqueue(p, async (outboxStore, key) => {
      if (this._isClosed || !this._events._listens()) return;
      this._events._replied({ request: asPending(p), reply });
      await outboxStore._remove(key).finally(end);
    });
  }

  _missed(p: Publish, { code, message }: Pick<TidewireError, 'code' | 'message'>): void {
    if (code !== 'unauthenticated') return this._refuse(p, code, message);
    p._connection = this._link._conn;
    // A check can be refused before the store has taken the request.
    void Promise.resolve(p._lastJob).then(() => this._isClosed || this._hasNoToken(p, code, message));
  }

  /** Called when a connection has ended. `blame` is the id of the op that was too large for the server, if there was one. */
  _dropped(c: Connection, blame: number | undefined): void {
    for (const p of [...this._all]) {
      if (p._connection !== c) continue;
      p._isSent = false;
      if (p.id === blame) this._answered(p, { op: 'error', code: 'too_large', message: 'the server refused the frame' });
      else p._connection = undefined;
    }
  }

  /**
   * Ends every publish for its caller. Stored ones stay in the outbox. Resolves when the next client can have them.
   * `isStranger`: the callers have turned out not to be the store's owner, who must not send what they have published.
   */
  async _close(code: string, message: string, isForeign = false): Promise<void> {
    this._isClosed = true;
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

  /** Looks for what other pages or processes have stored. */
  async _scan(): Promise<void> {
    await this._outboxStore?._scan(this);
    this._watchReplies();
    this._tickLater();
  }

  /** Stores what the store has failed to take, or has lost. */
  _repair(): Promise<void> {
    const repair = async (outboxStore: OutboxStore): Promise<void> => {
      if (this._all.size || this._refusals._all.size) {
        const session = await outboxStore._userStore._currentSession(true);
        const lost = this._inOrder().filter((p) => p._key && p._session !== session);
        let failures = 0;
        for (const p of lost) {
          const before = p._session;
          if (before === session) continue;
          // One may be too large. After more failures the others would fail as well.
          if (failures < MAX_REPAIR_FAILURES) await this._enqueue(p, async () => p._session !== before || this._store(p));
          if (p._isFinished || (p._session && p._session !== before)) continue;
          failures++;
          this._reportUnstored(p, 'the store has lost it');
        }
        await this._refusals._repair(session);
      }
      if (outboxStore._needsScan && !this._isClosed) await this._scan();
    };
    if (!this._outboxStore) return Promise.resolve();
    return (this._repairing ??= repair(this._outboxStore).catch(() => {}).finally(() => (this._repairing = undefined)));
  }

  _onTabMessage({ key, answer }: TabMessage): void {
    if (!key) return;
    if (!answer) return this._refusals._drop(key);
    const p = [...this._all].find((one) => one._key === key);
    if (p && answer.op === 'replied' && p._resolve) this._awaitReply(p);
    else if (p) this._endAs(p, answer);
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
    // Earlier releases did not store their attempts. Only each client's first publish of a subject can have been sent.
    const isFirst = (): boolean => !this._queues.get(subject)?.some((p) => clientOf(p._key ?? '') === clientOf(key));
    const { tried = (entry.once ? entry.sent : isFirst()) ? [0, parseInt(key)] : null } = entry;
    this._add({ ...this._make(subject, mid, entry), _key: key, _session: session, _tried: tried });
  }

  private async _removeForeign(outboxStore: OutboxStore): Promise<void> {
    const own = [...this._all].filter((p) => p._reject && p._session);
    await Promise.all(own.map((p) => outboxStore._removeForeign(p._key as string).then(() => this._setSession(p, undefined), outboxStore._userStore._report)));
  }

  private _make(subject: string, mid: string, entry: OutboxEntry): Publish {
    return { id: this._link._nextID(), mid, _subject: subject, _entry: entry, _bytes: utf8Length(entry.op) };
  }

  /** Stores a new publish behind all that other tabs have stored. It replaces a refused one with its id. */
  private async _storeNew(p: Publish, mayReplace: boolean): Promise<void> {
    if (this._outboxStore) {
      await this._scan();
      p._key = this._outboxStore._newKey();
      if (!(await this._store(p))) return;
      const [oldest] = this._all;
      if (oldest?._session && oldest._session !== p._session) void this._repair(); // the store has vanished since
    }
    if (mayReplace) await this._refusals._dismiss(p.mid).catch(this._outboxStore?._userStore._report);
  }

  private _add(p: Publish): void {
    if (p._entry.until) this._replies._add(p);
    else this._addToQueue(p);
    this._all.add(p);
    this._bytes += p._bytes;
    if (this._outboxStore || p._entry.expires || p._entry.reply) this._tickLater();
    this._send(p._subject);
    this._changed();
  }

  private _addToQueue(p: Publish): void {
    const queue = this._queues.get(p._subject) ?? [];
    this._queues.set(p._subject, queue);
    const later = p._key ? queue.findIndex((other) => byKey(p, other) < 0 && !other._isSent) : -1;
    queue.splice(later < 0 ? queue.length : later, 0, p);
  }

  /** Takes a publish out of its lane. The next one waits until the store has learned of that. */
  private _removeFromQueue(p: Publish, stored?: Promise<unknown>): void {
    clearTimeout(p._timer);
    p._connection?._forget(p.id);
    const queue = this._queues.get(p._subject) ?? [];
    if (!queue.includes(p)) return;
    queue.splice(queue.indexOf(p), 1);
    const [next] = queue;
    // If the next one were written while this one is still stored, a reload could send this one after it.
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
      for (const p of this._unsent) if (isExpired(p) && !p._isSent) this._expire(p);
      for (const p of [...this._all]) if (this._isAbandoned(p)) this._finish(p);
      this._watchReplies();
      this._ticks++;
      // A store that never works, as in some private windows, is not asked each second while nothing waits.
      if ((this._all.size && needsRepair()) || this._ticks < TICKS_PER_CHECK || this._ticks % TICKS_PER_CHECK === 0) void this._repair();
      this._tickLater();
    }, TICK_MS));
  }

  private _isAbandoned(p: Publish): boolean {
    return Date.now() - ABANDONED_MS > (p._entry.until ?? Infinity) && !p._resolve && !this._events._listens();
  }

  private _send(subject: string): void {
    const p = this._queues.get(subject)?.[0];
    const c = this._link._conn;
    if (!p || !c || p._connection === c || p._waitsForResume || p._isEnding || this._isClosed) return;
    if (p._entry.reply && !this._replies._areReadable) return this._replies._check(p);
    clearTimeout(p._timer);
    p._connection = c;
    if (!this._outboxStore) {
      this._attempt(p, c)?.[1]();
      return;
    }
    void this._enqueue(p, (outboxStore) => this._sendStored(p, c, outboxStore)).then((isDone) => {
      if (!isDone && p._connection === c) this._retryAfter(p, TICK_MS);
    });
  }

  /** Returns false if it must be tried again. */
  private async _sendStored(p: Publish, c: Connection, outboxStore: OutboxStore): Promise<boolean> {
    const isDue = (): boolean => {
      if (this._queues.get(p._subject)?.[0] !== p) p._connection = undefined; // it is over, or an adopted publish has come before it
      return p._connection === c && !p._isEnding && !p._isSent && !this._isClosed;
    };
    if (!isDue()) return true;
    if (p._session && !outboxStore._isRead) return false; // the store may have earlier ones
    if ([outboxStore._userStore._owner, outboxStore._author].some(isKnown) && !c._hasUser) {
      this._awaitLogin(p, c, { op: 'error', code: 'unauthenticated', message: "the store's user is not logged in" });
      return true;
    }
    const [tried, send] = this._attempt(p, c) ?? [];
    if (!send) return true;
    p._entry = { ...p._entry, sent: p._entry.once, tried };
    await this._storeOrRemove(p);
    if (isDue()) send();
    return true;
  }

  /**
   * Returns the attempts with one more, and a function that sends that. If it is too late, or a repeat could write a second
   * copy, it ends the publish instead.
   */
  private _attempt(p: Publish, c: Connection): [Tried, () => void] | void {
    if (isExpired(p)) return this._expire(p);
    const before = p._tried;
    const isOld = c._skew === undefined;
    const sent = Date.now() + (c._skew ?? 0);
    if (before && (p._entry.once || (isOld && (before[0] || Math.abs(sent - before[1]) > OLD_NODE_RETRY_MS)))) {
      return this._refuse(p, 'unavailable', 'the answer was lost');
    }
    const tried = mergeTried(before, [isOld ? 0 : sent, sent]);
    return [tried, () => {
      p._triedBefore = before;
      p._tried = tried;
      p._isSent = true;
      const more = JSON.stringify({ id: p.id, ...(!isOld && { sent, tried: before ?? undefined }) });
      c._send(p, (a) => this._answered(p, a), `${p._entry.op.slice(0, -1)},${more.slice(1)}`);
    }];
  }

  private _answered(p: Publish, a: Answer): void {
    if (p._isFinished) return;
    p._isSent = false;
    if (a.op === 'acked') {
      this._outboxStore?._userStore._tabs._broadcast({ key: p._key, answer: a });
      return this._endAs(p, a);
    }
    if (a.code !== 'unavailable') p._tried = p._triedBefore; // this attempt has written nothing
    const { code, message } = errorOf(a);
    if (a.op === 'error' && (a.retry_ms > 0 || code === 'unavailable' || code === 'rate_limited')) this._retryAfter(p, Math.max(50, retryMs(a)));
    else if (code === 'unauthenticated') this._awaitLogin(p, p._connection as Connection, a);
    else this._refuse(p, code, message);
  }

  /** Lets a request that may have been written wait for its reply. */
  private _awaitReply(p: Publish): void {
    if (p._isFinished || p._entry.until) return;
    p._tried ??= [0, Date.now()]; // another tab has sent it
    p._entry = { ...p._entry, tried: p._tried, until: Date.now() + (p._entry.replyMs ?? REPLY_MS) };
    p._isEnding = p._isSent = false;
    p._pending = undefined;
    // If the store fails, it keeps the request as queued. The next client repeats that, and finds the reply as well.
    const store = async (outboxStore: OutboxStore, key: string): Promise<unknown> => p._isDeletedByOtherTab || (p._session ? outboxStore._write(key, p._entry) : this._store(p));
    this._replies._add(p);
    this._removeFromQueue(p, this._outboxStore && this._enqueue(p, store));
    p._connection = undefined;
    this._watchReplies();
    this._changed();
  }

  /** A missing token never empties the outbox. */
  private _awaitLogin(p: Publish, c: Connection, a: Answer): void {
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

  private _retry(p: Publish): void {
    p._connection = undefined;
    p._isEnding = false;
    this._send(p._subject);
  }

  private _retryAfter(p: Publish, ms: number): void {
    clearTimeout(p._timer);
    if (!p._isFinished) p._timer = setTimeout(() => p._isEnding || p._isSent || this._retry(p), ms);
  }

  private _expire(p: Publish): void {
    this._refuse(p, 'expired', 'it was not sent within expiresMs');
  }

  /** Hands a publish back. */
  private _refuse(p: Publish, code: string, message: string): void {
    if (p._isEnding || p._isFinished) return;
    p._isEnding = true;
    const isQueuedRequest = p._entry.reply && !p._entry.until;
    const mayBeAnswered = (): boolean => {
      if (!isQueuedRequest || !(p._tried || code === 'uncertain')) return false;
      this._awaitReply(p);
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
      this._fail(p, error);
      return true;
    };
    if (!this._outboxStore) return void (mayBeAnswered() || end(refused()));
    const store = async (): Promise<void> => {
      const isDone = await this._enqueue(p, async (outboxStore, key) => {
        if (mayBeAnswered()) return true;
        const [error, entry] = refused();
        const session = await outboxStore._write(key, entry).catch((cause: unknown) => this._removeFromStore(p, cause));
        return end([error, entry], session);
      });
      if (!isDone && !p._isFinished) p._timer = setTimeout(() => void store(), TICK_MS);
    };
    void store();
  }

  /** Ends a publish whose caller has given up, whatever has become of it. */
  private _abort(p: Publish): void {
    p._isEnding = true;
    const end = (): void => this._fail(p, this._errorOf(p, 'aborted', 'given up'));
    if (!this._outboxStore) return end();
    void this._enqueue(p, async (outboxStore, key) => {
      if (p._session) await outboxStore._remove(key);
      end();
    }).then(() => this._fail(p, errorFor(p._entry, 'uncertain', 'given up, but the store has failed to delete it')));
  }

  /** Ends a publish in this client. If it is stored, a later client sends it. */
  private _release(p: Publish, code: string, message: string): void {
    if (p._isFinished) return;
    if (!p._session) return this._fail(p, this._errorOf(p, code, message));
    const cause = errorFor(p._entry, code, message);
    p._reject?.(errorFor(p._entry, 'uncertain', `${message}; the next client with this store ${p._entry.until ? 'gets the reply to' : 'sends it with'} mid ${p.mid}`, cause));
    this._leftInStore++;
    this._forget(p);
  }

  private _errorOf(p: Publish, code: string, message: string): TidewireError {
    const error = errorFor(p._entry, code, message);
    if (!p._tried || code === 'uncertain') return error;
    return errorFor(p._entry, 'uncertain', `${message}; it may have been written: publish again with mid ${p.mid}`, error);
  }

  private _fail(p: Publish, error: TidewireError): void {
    if (p._isFinished) return;
    p._reject?.(error);
    this._finish(p);
    const answer = { op: 'error', code: error.code, message: error.message };
    this._outboxStore?._userStore._tabs._broadcast({ key: p._key, answer });
  }

  /** Ends a publish with the answer of the server, or with that which another tab has got. */
  private _endAs(p: Publish, a: Answer): void {
    if (a.op === 'acked') {
      if (p._entry.reply) return this._awaitReply(p);
      p._acked = { mid: p.mid, partition: a.partition, offset: a.offset, duplicate: !!a.duplicate, ...(a.pos && { position: position(a.pos) }) };
      p._resolve?.(p._acked as Acked);
    } else p._reject?.(this._errorOf(p, a.code, a.message));
    this._finish(p);
  }

  private _finish(p: Publish): void {
    if (p._isFinished) return;
    this._bytes -= p._bytes;
    const outboxStore = this._outboxStore;
    this._forget(p, outboxStore && this._track(Promise.resolve(p._lastJob).then(() => outboxStore._discard(p._key as string))));
  }

  private _forget(p: Publish, removed?: Promise<unknown>): void {
    p._isFinished = true;
    p._unlisten?.();
    this._all.delete(p);
    this._removeFromQueue(p, removed);
    if (this._replies._remove(p)) this._watchReplies();
    this._changed();
  }

  /** Returns whether the publish is stored now. If not, the application knows. */
  private async _store(p: Publish): Promise<boolean> {
    try {
      this._setSession(p, await (this._outboxStore as OutboxStore)._write(p._key as string, p._entry));
    } catch (cause) {
      this._reportUnstored(p, cause);
    }
    return !!p._session;
  }

  /** Rejects if the store keeps the publish as it was. */
  private async _storeOrRemove(p: Publish): Promise<void> {
    try {
      this._setSession(p, await (this._outboxStore as OutboxStore)._write(p._key as string, p._entry));
    } catch (cause) {
      await this._removeFromStore(p, cause);
    }
  }

  /** Takes a publish out of a store that cannot change it. The application hears first, since the process may end at any time. */
  private async _removeFromStore(p: Publish, cause: unknown): Promise<undefined> {
    const session = p._session;
    this._reportUnstored(p, cause);
    try {
      await (this._outboxStore as OutboxStore)._remove(p._key as string);
    } catch (error) {
      p._session = session;
      if (session) throw error;
    }
  }

  private _reportUnstored(p: Publish, cause: unknown): void {
    const mustReport = !p._isKnownUnstored && !isAccessDenied(cause);
    this._setSession(p, undefined);
    if (mustReport) this._events._failed(errorFor(p._entry, 'storage', `a publish to ${p._subject} is not stored, and is lost if the app ends before it is sent: ${String(cause)}`, cause));
  }

  private _setSession(p: Publish, session: string | undefined): void {
    p._session = session;
    p._isKnownUnstored = !session;
    if (p._pending?.isStored === !!session) return;
    p._pending = undefined;
    this._changed();
  }

  /** Runs a job with the store after the earlier ones of this publish. Gives undefined if it fails, or the publish is over. */
  private _enqueue<T>(p: Publish, job: (outboxStore: OutboxStore, key: string) => Promise<T>): Promise<T | undefined> {
    const outboxStore = this._outboxStore as OutboxStore;
    const run = async (): Promise<T | undefined> => {
      if (p._session && !p._isFinished) await this._syncFromStore(p, outboxStore);
      return p._isFinished ? undefined : job(outboxStore, p._key as string);
    };
    const queued = Promise.resolve(p._lastJob).then(() => outboxStore._userStore._tabs._withLock(p._key as string, run)).catch(outboxStore._userStore._report);
    p._lastJob = queued;
    return this._track(queued);
  }

  /** Learns what has happened to a publish in the store. */
  private async _syncFromStore(p: Publish, outboxStore: OutboxStore): Promise<void> {
    const stored = await outboxStore._read(p._key as string);
    if (stored?.tried && stored.tried.join() !== p._entry.tried?.join()) {
      p._tried = mergeTried(p._tried, stored.tried);
      p._triedBefore = mergeTried(p._triedBefore, stored.tried);
    }
    if (stored?.until) this._awaitReply(p);
    if (stored) return;
    if (p._isKnownUnstored || p._session !== (await outboxStore._userStore._currentSession(true))) await this._store(p);
    else if (p._entry.until && p._resolve) p._isDeletedByOtherTab = true;
    else this._endAs(p, { op: 'error', code: 'uncertain', message: 'another tab has sent or withdrawn it' });
  }

  private _track<T>(job: Promise<T>): Promise<T> {
    this._jobs.add(job);
    void job.then(() => this._jobs.delete(job));
    return job;
  }
}
