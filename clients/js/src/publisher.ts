import { unref, type Timer } from './clock.js';
import { errorOf, retryMs, type Answer, type Connection, type Sender } from './connection.js';
import { isShut } from './drawer.js';
import { edited } from './edit.js';
import { TidewireError } from './errors.js';
import { newID } from './id.js';
import { errorFor, pendingOf, widen, type Letter, type Tried } from './letter.js';
import type { Message } from './message.js';
import type { Settings } from './options.js';
import { clientOf, type Outbox, type Postman } from './outbox.js';
import { position } from './position.js';
import type { Acked, Pending, PublishOptions } from './publish.js';
import { Refusals } from './refusals.js';
import { Replies, type Asker } from './replies.js';
import type { Reply, RequestOptions } from './request.js';
import { subject as subjectOf, utf8Length } from './subject.js';
import type { Subscription } from './subscription.js';
import type { News } from './tabs.js';
import { isKnown } from './user.js';
import { field, headersOf } from './value.js';

/** A publish, from its call or its adoption to its end. @internal */
export interface Publish {
  id: number;
  mid: string;
  _subject: string;
  _letter: Letter;
  _bytes: number;
  _pending?: Pending;
  _acked?: Acked;

  // Sending.
  _on?: Connection; // the connection that it uses, from the start of an attempt to that of the next
  _isSent?: boolean; // and waits for the answer
  _tried?: Tried; // the attempts that may have been written
  _before?: Tried; // the value of _tried before the last attempt
  _timer?: Timer;
  _isHeld?: boolean; // it was made during a pause
  _isEnding?: boolean; // no attempt starts
  _over?: boolean;

  // Storing.
  _key?: string;
  _session?: string; // of the store, while it is stored
  _isUnsafe?: boolean; // the application knows that it is not stored
  _isTold?: boolean; // another tab has ended this request in the store, but its caller still waits for the reply
  _turn?: Promise<unknown>; // its last job with the store

  // The caller. A publish of another page or process has none.
  _resolve?(result: Acked | Message): void;
  _reject?(error: TidewireError): void;
  _unlisten?(): void;
}

/** What a publisher needs of the client, and reports to it. @internal */
export interface PublisherEvents {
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

const LOGIN_MS = 5000; // how often a stored publish asks whether the user has logged in
const OLD_NODE_MS = 60_000; // how long a publish is repeated at nodes that cannot search for earlier attempts
const TICK_MS = 1000; // how often expiry is checked, and a store that has failed is tried again
const MEND_FAILURES = 3; // how many writes may fail each time
const REPLY_MS = 86_400_000;
const UNHEARD_MS = 7 * REPLY_MS; // an application that never listens for replies must not fill its outbox
const TICKS_A_CHECK = 10; // after how many of those a store that works is checked for having vanished

/** Those without a key yet are the latest. */
const byKey = ({ _key: a = '~' }: Publish, { _key: b = '~' }: Publish): number => (a < b ? -1 : Number(a > b));

const isExpired = (p: Publish): boolean => Date.now() > (p._letter.expires ?? Infinity);

/** Returns a publish as the application sees it. @internal */
export const shown = (p: Publish): Pending => (p._pending ??= pendingOf(p._letter, !!p._session));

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
export class Publisher implements Postman, Asker<Publish> {
  readonly _refusals: Refusals;
  readonly _all = new Set<Publish>();

  private _lanes = new Map<string, Publish[]>(); // by subject; the first of each is running
  private _replies = new Replies<Publish>(this);
  private _stayed = 0; // how many have ended here, but still take room in the outbox
  private _bytes = 0; // of those and of _all
  private _listed: readonly Pending[] | undefined;
  private _jobs = new Set<Promise<unknown>>();
  private _ticker: Timer;
  private _ticks = 0;
  private _mending: Promise<void> | undefined;
  private _isClosed = false;

  constructor(private _link: Sender, private _settings: Settings, private _outbox: Outbox | undefined, private _events: PublisherEvents) {
    this._refusals = new Refusals(_settings, _outbox, () => _events._changed('refused'), (error) => _events._failed(error));
  }

  get _pending(): readonly Pending[] {
    return (this._listed ??= this._inOrder().map(shown));
  }

  /** The publishes that wait for the cluster, and not for a reply. */
  get _unsent(): Publish[] {
    return [...this._lanes.values()].flat();
  }

  _inOrder(): Publish[] {
    return [...this._all].sort(byKey);
  }

  /** Resolves to the acknowledgement, or for a request to the reply. */
  _publish(subject: string, value: unknown, o: PublishOptions & RequestOptions, isHeld: boolean, origin: Origin): Promise<Acked | Message> {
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
    const waiting = this._all.size + this._stayed;
    if (waiting >= this._settings.maxPublishes || this._bytes + p._bytes > this._settings.maxPublishBytes) {
      fail('queue_full', `${waiting} publishes of ${this._bytes} bytes wait already (see maxPublishes, maxPublishBytes): await some`);
    }
    return new Promise((resolve, reject) => {
      const abort = (): void => this._abort(p);
      o.signal?.addEventListener('abort', abort);
      p._unlisten = () => o.signal?.removeEventListener('abort', abort);
      p._resolve = resolve;
      p._reject = reject;
      p._isHeld = isHeld;
      p._turn = this._track(this._admit(p, !!o.mid));
      this._enter(p);
    });
  }

  /** Ends a publish if it was surely not written. Returns whether it has. */
  async _withdraw(mid: string): Promise<boolean> {
    const find = (): Publish | undefined => [...this._all].find((p) => p.mid === mid);
    if (!find() && this._outbox) await this._scan();
    const p = find();
    if (!p || p._tried || p._isEnding) return false;
    const end = (): boolean => {
      this._fail(p, this._errorOf(p, 'aborted', 'withdrawn'));
      return true;
    };
    if (!this._outbox) return end();
    p._isEnding = true;
    const isDone = await this._inTurn(p, async (outbox, key) => {
      if (p._tried) return false;
      try {
        await outbox._remove(key);
      } catch (error) {
        await this._store(p); // the store may have deleted it nevertheless
        throw error;
      }
      return end();
    });
    this._again(p);
    return !!isDone;
  }

  /** Sends the first publish of each subject. `all`: a pause is over. */
  _resend(all = false): void {
    if (all) for (const p of this._all) p._isHeld = false;
    for (const subject of [...this._lanes.keys()]) this._send(subject);
    this._watchReplies();
  }

  /** Watches wait for a connection: while nobody is logged in, they would only be refused. */
  _watchReplies(): void {
    if (this._link._conn && !this._isClosed) this._replies._review();
  }

  _watch(subject: string): Subscription {
    return this._events._watch(subject);
  }

  _isAwaited(p: Publish): boolean {
    return !!p._resolve || (this._events._listens() && !!this._outbox?._hasLock(p._key as string));
  }

  _checked(): void {
    this._resend();
  }

  _replied(p: Publish, reply: Message): void {
    const end = (): void => {
      this._finish(p);
      this._outbox?._drawer._tabs._tell({ key: p._key, answer: { op: 'replied' } });
    };
    if (p._resolve) {
      p._resolve(reply);
      return end();
    }
    // It is deleted within its turn, so that the next tab does not find it.
    void this._inTurn(p, async (outbox, key) => {
      if (this._isClosed || !this._events._listens()) return;
      this._events._replied({ request: shown(p), reply });
      await outbox._remove(key).finally(end);
    });
  }

  _missed(p: Publish, { code, message }: Pick<TidewireError, 'code' | 'message'>): void {
    if (code !== 'unauthenticated') return this._refuse(p, code, message);
    p._on = this._link._conn;
    // A check can be refused before the store has taken the request.
    void Promise.resolve(p._turn).then(() => this._isClosed || this._hasNoToken(p, code, message));
  }

  /** Called when a connection has ended. `blame` is the id of the op that was too large for the server, if there was one. */
  _dropped(c: Connection, blame: number | undefined): void {
    for (const p of [...this._all]) {
      if (p._on !== c) continue;
      p._isSent = false;
      if (p.id === blame) this._answered(p, { op: 'error', code: 'too_large', message: 'the server refused the frame' });
      else p._on = undefined;
    }
  }

  /**
   * Ends every publish for its caller. Stored ones stay in the outbox. Resolves when the next client can have them.
   * `isStranger`: the callers have turned out not to be the store's owner, who must not send what they have published.
   */
  async _close(code: string, message: string, isStranger = false): Promise<void> {
    this._isClosed = true;
    clearTimeout(this._ticker);
    this._replies._close();
    if (this._outbox) {
      await Promise.all([...this._jobs, this._mending]);
      await (isStranger ? this._retract(this._outbox) : this._mend());
    }
    for (const p of this._inOrder()) this._leave(p, code, message);
    await Promise.all(this._jobs);
    this._outbox?._close();
  }

  /** Looks for what other pages or processes have stored. */
  async _scan(): Promise<void> {
    await this._outbox?._scan(this);
    this._watchReplies();
    this._tickLater();
  }

  /** Stores what the store has failed to take, or has lost. */
  _mend(): Promise<void> {
    const mend = async (outbox: Outbox): Promise<void> => {
      if (this._all.size || this._refusals._all.size) {
        const session = await outbox._drawer._current(true);
        const lost = this._inOrder().filter((p) => p._key && p._session !== session);
        let failures = 0;
        for (const p of lost) {
          const before = p._session;
          if (before === session) continue;
          // One may be too large. After more failures the others would fail as well.
          if (failures < MEND_FAILURES) await this._inTurn(p, async () => p._session !== before || this._store(p));
          if (p._over || (p._session && p._session !== before)) continue;
          failures++;
          this._warn(p, 'the store has lost it');
        }
        await this._refusals._mend(session);
      }
      if (outbox._isUntidy && !this._isClosed) await this._scan();
    };
    if (!this._outbox) return Promise.resolve();
    return (this._mending ??= mend(this._outbox).catch(() => {}).finally(() => (this._mending = undefined)));
  }

  _heard({ key, answer }: News): void {
    if (!key) return;
    if (!answer) return this._refusals._drop(key);
    const p = [...this._all].find((one) => one._key === key);
    if (p && answer.op === 'replied' && p._resolve) this._awaitReply(p);
    else if (p) this._endAs(p, answer);
    if (answer.op === 'error' && !this._isClosed) void this._scan();
  }

  _waitsFor(subject: string, key: string): boolean {
    const last = this._lanes.get(subject)?.at(-1);
    return !!last && key < (last._key ?? '~');
  }

  _adopt(key: string, letter: Letter, session: string): void {
    if (this._isClosed) return;
    if (letter.refusal) return this._refusals._add(key, letter, session);
    const { subject, mid } = pendingOf(letter, true);
    // Earlier releases did not store their attempts. Only each client's first publish of a subject can have been sent.
    const isFirst = (): boolean => !this._lanes.get(subject)?.some((p) => clientOf(p._key ?? '') === clientOf(key));
    const { tried = (letter.once ? letter.sent : isFirst()) ? [0, parseInt(key)] : null } = letter;
    this._enter({ ...this._make(subject, mid, letter), _key: key, _session: session, _tried: tried });
  }

  private async _retract(outbox: Outbox): Promise<void> {
    const own = [...this._all].filter((p) => p._reject && p._session);
    await Promise.all(own.map((p) => outbox._retract(p._key as string).then(() => this._mark(p, undefined), outbox._drawer._report)));
  }

  private _make(subject: string, mid: string, letter: Letter): Publish {
    return { id: this._link._nextID(), mid, _subject: subject, _letter: letter, _bytes: utf8Length(letter.op) };
  }

  /** Stores a new publish behind all that other tabs have stored. It replaces a refused one with its id. */
  private async _admit(p: Publish, mayReplace: boolean): Promise<void> {
    if (this._outbox) {
      await this._scan();
      p._key = this._outbox._newKey();
      if (!(await this._store(p))) return;
      const [oldest] = this._all;
      if (oldest?._session && oldest._session !== p._session) void this._mend(); // the store has vanished since
    }
    if (mayReplace) await this._refusals._dismiss(p.mid).catch(this._outbox?._drawer._report);
  }

  private _enter(p: Publish): void {
    if (p._letter.until) this._replies._add(p);
    else this._enterLane(p);
    this._all.add(p);
    this._bytes += p._bytes;
    if (this._outbox || p._letter.expires || p._letter.reply) this._tickLater();
    this._send(p._subject);
    this._changed();
  }

  private _enterLane(p: Publish): void {
    const lane = this._lanes.get(p._subject) ?? [];
    this._lanes.set(p._subject, lane);
    const later = p._key ? lane.findIndex((other) => byKey(p, other) < 0 && !other._isSent) : -1;
    lane.splice(later < 0 ? lane.length : later, 0, p);
  }

  /** Takes a publish out of its lane. The next one waits until the store has learned of that. */
  private _leaveLane(p: Publish, stored?: Promise<unknown>): void {
    clearTimeout(p._timer);
    p._on?._forget(p.id);
    const lane = this._lanes.get(p._subject) ?? [];
    if (!lane.includes(p)) return;
    lane.splice(lane.indexOf(p), 1);
    const [next] = lane;
    // If the next one were written while this one is still stored, a reload could send this one after it.
    if (!next) this._lanes.delete(p._subject);
    else if (stored) next._turn = Promise.all([next._turn, stored]);
    this._send(p._subject);
  }

  private _changed(): void {
    this._listed = undefined;
    this._events._changed('pending');
  }

  private _tickLater(): void {
    const isUnstored = (): boolean => [...this._all, ...this._refusals._all.values()].some((p) => !p._session);
    const needsMending = (): boolean => !!this._outbox && (this._outbox._isUntidy || isUnstored());
    if (this._ticker || this._isClosed || !(this._all.size || needsMending())) return;
    this._ticker = unref(setTimeout(() => {
      this._ticker = undefined;
      for (const p of this._unsent) if (isExpired(p) && !p._isSent) this._expire(p);
      for (const p of [...this._all]) if (this._isUnheard(p)) this._finish(p);
      this._watchReplies();
      this._ticks++;
      // A store that never works, as in some private windows, is not asked each second while nothing waits.
      if ((this._all.size && needsMending()) || this._ticks < TICKS_A_CHECK || this._ticks % TICKS_A_CHECK === 0) void this._mend();
      this._tickLater();
    }, TICK_MS));
  }

  private _isUnheard(p: Publish): boolean {
    return Date.now() - UNHEARD_MS > (p._letter.until ?? Infinity) && !p._resolve && !this._events._listens();
  }

  private _send(subject: string): void {
    const p = this._lanes.get(subject)?.[0];
    const c = this._link._conn;
    if (!p || !c || p._on === c || p._isHeld || p._isEnding || this._isClosed) return;
    if (p._letter.reply && !this._replies._areReadable) return this._replies._check(p);
    clearTimeout(p._timer);
    p._on = c;
    if (!this._outbox) {
      this._attempt(p, c)?.[1]();
      return;
    }
    void this._inTurn(p, (outbox) => this._sendStored(p, c, outbox)).then((isDone) => {
      if (!isDone && p._on === c) this._againAfter(p, TICK_MS);
    });
  }

  /** Returns false if it must be tried again. */
  private async _sendStored(p: Publish, c: Connection, outbox: Outbox): Promise<boolean> {
    const isDue = (): boolean => {
      if (this._lanes.get(p._subject)?.[0] !== p) p._on = undefined; // it is over, or an adopted publish has come before it
      return p._on === c && !p._isEnding && !p._isSent && !this._isClosed;
    };
    if (!isDue()) return true;
    if (p._session && !outbox._isRead) return false; // the store may have earlier ones
    if ([outbox._drawer._owner, outbox._author].some(isKnown) && !c._hasUser) {
      this._awaitLogin(p, c, { op: 'error', code: 'unauthenticated', message: "the store's user is not logged in" });
      return true;
    }
    const [tried, send] = this._attempt(p, c) ?? [];
    if (!send) return true;
    p._letter = { ...p._letter, sent: p._letter.once, tried };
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
    if (before && (p._letter.once || (isOld && (before[0] || Math.abs(sent - before[1]) > OLD_NODE_MS)))) {
      return this._refuse(p, 'unavailable', 'the answer was lost');
    }
    const tried = widen(before, [isOld ? 0 : sent, sent]);
    return [tried, () => {
      p._before = before;
      p._tried = tried;
      p._isSent = true;
      const more = JSON.stringify({ id: p.id, ...(!isOld && { sent, tried: before ?? undefined }) });
      c._send(p, (a) => this._answered(p, a), `${p._letter.op.slice(0, -1)},${more.slice(1)}`);
    }];
  }

  private _answered(p: Publish, a: Answer): void {
    if (p._over) return;
    p._isSent = false;
    if (a.op === 'acked') {
      this._outbox?._drawer._tabs._tell({ key: p._key, answer: a });
      return this._endAs(p, a);
    }
    if (a.code !== 'unavailable') p._tried = p._before; // this attempt has written nothing
    const { code, message } = errorOf(a);
    if (a.op === 'error' && (a.retry_ms > 0 || code === 'unavailable' || code === 'rate_limited')) this._againAfter(p, Math.max(50, retryMs(a)));
    else if (code === 'unauthenticated') this._awaitLogin(p, p._on as Connection, a);
    else this._refuse(p, code, message);
  }

  /** Lets a request that may have been written wait for its reply. */
  private _awaitReply(p: Publish): void {
    if (p._over || p._letter.until) return;
    p._tried ??= [0, Date.now()]; // another tab has sent it
    p._letter = { ...p._letter, tried: p._tried, until: Date.now() + (p._letter.replyMs ?? REPLY_MS) };
    p._isEnding = p._isSent = false;
    p._pending = undefined;
    // If the store fails, it keeps the request as queued. The next client repeats that, and finds the reply as well.
    const store = async (outbox: Outbox, key: string): Promise<unknown> => p._isTold || (p._session ? outbox._write(key, p._letter) : this._store(p));
    this._replies._add(p);
    this._leaveLane(p, this._outbox && this._inTurn(p, store));
    p._on = undefined;
    this._watchReplies();
    this._changed();
  }

  /** A missing token never empties the outbox. */
  private _awaitLogin(p: Publish, c: Connection, a: Answer): void {
    c._refused(a, (hasToken) => {
      if (hasToken) this._again(p);
      else this._hasNoToken(p, a.code, a.message);
    });
  }

  private _hasNoToken(p: Publish, code: string, message: string): void {
    if (!p._session) this._refuse(p, code, message);
    else if (typeof this._settings.token === 'function') this._againAfter(p, LOGIN_MS);
    else this._leave(p, code, message);
  }

  private _again(p: Publish): void {
    p._on = undefined;
    p._isEnding = false;
    this._send(p._subject);
  }

  private _againAfter(p: Publish, ms: number): void {
    clearTimeout(p._timer);
    if (!p._over) p._timer = setTimeout(() => p._isEnding || p._isSent || this._again(p), ms);
  }

  private _expire(p: Publish): void {
    this._refuse(p, 'expired', 'it was not sent within expiresMs');
  }

  /** Hands a publish back. */
  private _refuse(p: Publish, code: string, message: string): void {
    if (p._isEnding || p._over) return;
    p._isEnding = true;
    const isQueuedRequest = p._letter.reply && !p._letter.until;
    const mayBeAnswered = (): boolean => {
      if (!isQueuedRequest || !(p._tried || code === 'uncertain')) return false;
      this._awaitReply(p);
      return true;
    };
    const refused = (): [TidewireError, Letter] => {
      const error = this._errorOf(p, code, message);
      return [error, { op: p._letter.op, refusal: { code: error.code, message: error.message } }];
    };
    const end = ([error, letter]: [TidewireError, Letter], session?: string): boolean => {
      this._refusals._add(p._key ?? String(p.id).padStart(16), letter, session);
      if (!p._reject && p._letter.reply && this._events._listens()) this._events._replied({ request: shown(p), error });
      else if (!p._reject) this._events._failed(error);
      this._fail(p, error);
      return true;
    };
    if (!this._outbox) return void (mayBeAnswered() || end(refused()));
    const store = async (): Promise<void> => {
      const isDone = await this._inTurn(p, async (outbox, key) => {
        if (mayBeAnswered()) return true;
        const [error, letter] = refused();
        const session = await outbox._write(key, letter).catch((cause: unknown) => this._unstore(p, cause));
        return end([error, letter], session);
      });
      if (!isDone && !p._over) p._timer = setTimeout(() => void store(), TICK_MS);
    };
    void store();
  }

  /** Ends a publish whose caller has given up, whatever has become of it. */
  private _abort(p: Publish): void {
    p._isEnding = true;
    const end = (): void => this._fail(p, this._errorOf(p, 'aborted', 'given up'));
    if (!this._outbox) return end();
    void this._inTurn(p, async (outbox, key) => {
      if (p._session) await outbox._remove(key);
      end();
    }).then(() => this._fail(p, errorFor(p._letter, 'uncertain', 'given up, but the store has failed to delete it')));
  }

  /** Ends a publish in this client. If it is stored, a later client sends it. */
  private _leave(p: Publish, code: string, message: string): void {
    if (p._over) return;
    if (!p._session) return this._fail(p, this._errorOf(p, code, message));
    const cause = errorFor(p._letter, code, message);
    p._reject?.(errorFor(p._letter, 'uncertain', `${message}; the next client with this store ${p._letter.until ? 'gets the reply to' : 'sends it with'} mid ${p.mid}`, cause));
    this._stayed++;
    this._forget(p);
  }

  private _errorOf(p: Publish, code: string, message: string): TidewireError {
    const error = errorFor(p._letter, code, message);
    if (!p._tried || code === 'uncertain') return error;
    return errorFor(p._letter, 'uncertain', `${message}; it may have been written: publish again with mid ${p.mid}`, error);
  }

  private _fail(p: Publish, error: TidewireError): void {
    if (p._over) return;
    p._reject?.(error);
    this._finish(p);
    const answer = { op: 'error', code: error.code, message: error.message };
    this._outbox?._drawer._tabs._tell({ key: p._key, answer });
  }

  /** Ends a publish with the answer of the server, or with that which another tab has got. */
  private _endAs(p: Publish, a: Answer): void {
    if (a.op === 'acked') {
      if (p._letter.reply) return this._awaitReply(p);
      p._acked = { mid: p.mid, partition: a.partition, offset: a.offset, duplicate: !!a.duplicate, ...(a.pos && { position: position(a.pos) }) };
      p._resolve?.(p._acked as Acked);
    } else p._reject?.(this._errorOf(p, a.code, a.message));
    this._finish(p);
  }

  private _finish(p: Publish): void {
    if (p._over) return;
    this._bytes -= p._bytes;
    const outbox = this._outbox;
    this._forget(p, outbox && this._track(Promise.resolve(p._turn).then(() => outbox._discard(p._key as string))));
  }

  private _forget(p: Publish, removed?: Promise<unknown>): void {
    p._over = true;
    p._unlisten?.();
    this._all.delete(p);
    this._leaveLane(p, removed);
    if (this._replies._remove(p)) this._watchReplies();
    this._changed();
  }

  /** Returns whether the publish is stored now. If not, the application knows. */
  private async _store(p: Publish): Promise<boolean> {
    try {
      this._mark(p, await (this._outbox as Outbox)._write(p._key as string, p._letter));
    } catch (cause) {
      this._warn(p, cause);
    }
    return !!p._session;
  }

  /** Rejects if the store keeps the publish as it was. */
  private async _storeOrRemove(p: Publish): Promise<void> {
    try {
      this._mark(p, await (this._outbox as Outbox)._write(p._key as string, p._letter));
    } catch (cause) {
      await this._unstore(p, cause);
    }
  }

  /** Takes a publish out of a store that cannot change it. The application hears first, since the process may end at any time. */
  private async _unstore(p: Publish, cause: unknown): Promise<undefined> {
    const session = p._session;
    this._warn(p, cause);
    try {
      await (this._outbox as Outbox)._remove(p._key as string);
    } catch (error) {
      p._session = session;
      if (session) throw error;
    }
  }

  private _warn(p: Publish, cause: unknown): void {
    const isNews = !p._isUnsafe && !isShut(cause);
    this._mark(p, undefined);
    if (isNews) this._events._failed(errorFor(p._letter, 'storage', `a publish to ${p._subject} is not stored, and is lost if the app ends before it is sent: ${String(cause)}`, cause));
  }

  private _mark(p: Publish, session: string | undefined): void {
    p._session = session;
    p._isUnsafe = !session;
    if (p._pending?.isStored === !!session) return;
    p._pending = undefined;
    this._changed();
  }

  /** Runs a job with the store after the earlier ones of this publish. Gives undefined if it fails, or the publish is over. */
  private _inTurn<T>(p: Publish, job: (outbox: Outbox, key: string) => Promise<T>): Promise<T | undefined> {
    const outbox = this._outbox as Outbox;
    const run = async (): Promise<T | undefined> => {
      if (p._session && !p._over) await this._catchUp(p, outbox);
      return p._over ? undefined : job(outbox, p._key as string);
    };
    const turn = Promise.resolve(p._turn).then(() => outbox._drawer._tabs._alone(p._key as string, run)).catch(outbox._drawer._report);
    p._turn = turn;
    return this._track(turn);
  }

  /** Learns what has happened to a publish in the store. */
  private async _catchUp(p: Publish, outbox: Outbox): Promise<void> {
    const stored = await outbox._read(p._key as string);
    if (stored?.tried && stored.tried.join() !== p._letter.tried?.join()) {
      p._tried = widen(p._tried, stored.tried);
      p._before = widen(p._before, stored.tried);
    }
    if (stored?.until) this._awaitReply(p);
    if (stored) return;
    if (p._isUnsafe || p._session !== (await outbox._drawer._current(true))) await this._store(p);
    else if (p._letter.until && p._resolve) p._isTold = true;
    else this._endAs(p, { op: 'error', code: 'uncertain', message: 'another tab has sent or withdrawn it' });
  }

  private _track<T>(job: Promise<T>): Promise<T> {
    this._jobs.add(job);
    void job.then(() => this._jobs.delete(job));
    return job;
  }
}
