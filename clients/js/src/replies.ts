import { now } from './clock.js';
import type { TidewireError } from './errors.js';
import type { Message } from './message.js';
import type { OutboxEntry } from './outbox-entry.js';
import type { Subscription } from './subscription.js';
import { WatchLimit } from './watch-limit.js';

/** `Replies` calls these methods of the outbox. `R` is the type of a request. @internal */
export interface ReplyHandler<R> {
  /** Subscribes. Throws if that needs too many connections. */
  _watch(subject: string, state: boolean): Subscription;
  /** Calls `_updateWatches` if there is a connection. */
  _watchReplies(): void;
  /** Returns whether a caller, a listener or a dependent request in this client waits for the reply. */
  _isAwaited(request: R): boolean;
  /** The permission check has ended, so waiting requests can be sent, or start a check of their own. */
  _checked(): void;
  /** The permission check was refused with `limit`, and is tried again. */
  _checkLimited(): void;
  _replied(request: R, reply: Message): void;
  /** The reply cannot be read, or has not come in time. */
  _missed(request: R, why: Pick<TidewireError, 'code' | 'message'>): void;
}

/** A watch tracks one request that waits for its reply. Its times come from the monotonic clock `now`. */
interface Watch {
  _sub?: Subscription;
  _isLast?: boolean; // A subscription has begun after the request's deadline.
  _isUrgent?: boolean; // The reply may have come since the last subscription began, or there was none yet.
  _hasGap?: boolean; // The reply may be among records that the cluster cannot read, so the deadline is now.
  _liveSince?: number;
  _notBefore?: number;
}

/** A check is the subscription that shows whether replies can be read, before a request is sent. */
interface Check<R> {
  _request: R;
  _sub?: Subscription;
}

const FEW = 8;
// A live watch gives way to waiting requests after this time. It is also the delay after a failure.
const ROTATE_MS = 5000;

/**
 * Subscribes to the subjects at which replies will appear. A reply is the current state of its key, so a subscription
 * finds it no matter when or on which node it begins.
 *
 * If more requests wait than there may be subscriptions, they take turns, and an urgent one goes first. One more
 * subscription, to all new replies of the user, then tells which are urgent. It only saves time: if the cluster refuses
 * it, each request still gets its turn.
 *
 * @internal
 */
export class Replies<R extends { _entry: OutboxEntry }> {
  /** This user may read replies: a subscription has become live, and none has been refused since. */
  _areReadable = false;

  private _watches = new Map<R, Watch>(); // The request that has waited longest comes first.
  private _limit = new WatchLimit();
  private _checking: Check<R> | undefined;
  private _newReplies: Subscription | undefined;

  /** `_prefix` is the client's option `replies`. */
  constructor(private _handler: ReplyHandler<R>, private _prefix: string) {}

  /** Checks that the user may read the reply to a request, before the request is sent. */
  _check(request: R): void {
    if (this._checking) return;
    const end = (): void => this._endCheck(request);
    const checking: Check<R> = { _request: request };
    this._checking = checking;
    checking._sub = this._watch(request, end, end);
  }

  /** Ends the check of this request, if one runs. */
  _endCheck(request: R | undefined): void {
    if (!this._checking || this._checking._request !== request) return;
    void this._checking._sub?.close();
    this._checking = undefined;
    this._handler._checked();
  }

  /** Frees subscriptions, because the cluster has refused one to `subject` with `limit`. */
  _limited(subject: string, isTemporary: boolean): void {
    const active = [...this._watches].filter(([, watch]) => watch._sub);
    const isOwn = active.some(([request]) => request._entry.reply === subject);
    const isCheck = this._checking?._request._entry.reply === subject;
    // A final refusal may be about a list that is too long, which no free subscription helps.
    if (!isTemporary && !isOwn && !isCheck && active.length <= FEW) return;
    const isExhausted = this._limit._reduce(active.length + (this._newReplies ? 1 : 0));
    const isLive = ([, watch]: [R, Watch]): boolean => watch._sub?.state === 'live';
    for (const entry of [...new Set([...active.filter(isLive), ...active])].slice(this._limit._size)) {
      stop(entry[1], entry[1]._isUrgent || !isLive(entry));
      this._moveToEnd(...entry);
    }
    for (const [request, watch] of isExhausted && isOwn ? [...this._watches] : []) {
      if (isLate(request, watch) && this._handler._isAwaited(request)) this._handler._missed(request, noSubscription(request._entry));
    }
    if (isCheck) this._handler._checkLimited();
    this._handler._watchReplies();
  }

  _add(request: R): void {
    this._watches.set(request, { _isUrgent: true });
  }

  _remove(request: R): boolean {
    void this._watches.get(request)?._sub?.close();
    return this._watches.delete(request);
  }

  /** Shares the limited number of subscriptions among the requests that wait for a reply. */
  _updateWatches(): void {
    const time = now();
    const active: [R, Watch][] = [];
    const urgent: [R, Watch][] = [];
    const others: [R, Watch][] = [];
    this._watches.forEach((watch, request) => {
      if (time < (watch._notBefore ?? 0) || !this._handler._isAwaited(request)) return stop(watch, true);
      // A watch that seems live may be on a dead connection, so only a new one can show that there is no reply.
      if (!watch._isLast && isLate(request, watch)) stop(watch, true);
      (watch._sub ? active : watch._isUrgent ? urgent : others).push([request, watch]);
    });
    const waiting = urgent.length + others.length;
    let room = this._limit._size - active.length;
    if (waiting > room) urgent.reverse(); // A new request must not wait until all old ones have had their turn.
    for (const [request, watch] of active) {
      if (watch._liveSince === undefined || room >= (time - watch._liveSince > ROTATE_MS ? waiting : urgent.length)) continue;
      stop(watch, watch._isUrgent);
      this._moveToEnd(request, watch);
      room++;
    }
    for (const [request, watch] of urgent.concat(others).slice(0, room)) {
      if (this._watches.has(request) && !watch._sub) this._begin(request, watch, isLate(request, watch));
    }
    // This comes last, so that it is the subscription that gets the additional connection.
    this._updateNewReplies(active.length + waiting);
  }

  _close(): void {
    void this._checking?._sub?.close();
    this._updateNewReplies(0);
    for (const request of [...this._watches.keys()]) this._remove(request);
  }

  private _updateNewReplies(count: number): void {
    // The subscription needs a connection of its own, so it is not closed as soon as all requests fit again.
    // It must not take the last place from the watches.
    const size = this._limit._size;
    if (count <= size / 2 || size === 1) {
      void this._newReplies?.close();
      this._newReplies = undefined;
    }
    if (count <= size || size === 1 || this._newReplies || !this._prefix) return;
    try {
      this._newReplies = this._handler._watch(`${this._prefix}/*`, false);
    } catch {
      return; // The application uses all connections, and the next update tries again.
    }
    const checkAll = (): void => {
      for (const watch of this._watches.values()) watch._isUrgent = true;
      this._handler._watchReplies();
    };
    this._newReplies.on('denied', ({ code }) => {
      if (code === 'unauthenticated' && !this._areReadable) this._newReplies = undefined; // It is needed again after the login.
    });
    this._newReplies.on('live', checkAll);
    this._newReplies.on('gap', checkAll);
    this._newReplies.on('message', ({ subject }) => {
      const named = [...this._watches.keys()].filter((request) => request._entry.reply === subject);
      for (const request of named) {
        const watch = this._watches.get(request) as Watch;
        watch._isUrgent = true;
        this._moveToEnd(request, watch);
        if (!watch._sub) this._handler._watchReplies();
      }
    });
  }

  private _begin(request: R, watch: Watch, isLast: boolean): void {
    // If the store fails while the request is being ended, the request is watched again after this delay.
    const delay = (): void => {
      stop(watch, true);
      watch._notBefore = now() + ROTATE_MS;
    };
    watch._isLast = isLast;
    watch._isUrgent = false;
    watch._sub = this._watch(request, (reply) => {
      watch._liveSince ??= now();
      if (reply || isLast) delay();
      if (reply) this._handler._replied(request, reply);
      else if (isLast) this._handler._missed(request, { code: 'uncertain', message: whyNoReply(request._entry, watch) });
      if (reply && !this._handler._isAwaited(request)) watch._notBefore = undefined; // A later listener needs no delay.
      if (this._watches.size > this._limit._size && this._watches.has(request)) this._handler._watchReplies();
    }, delay);
    watch._sub?.on('gap', ({ reason }) => {
      if (reason !== 'unreadable') return;
      watch._hasGap = true;
      this._handler._watchReplies();
    });
  }

  private _moveToEnd(request: R, watch: Watch): void {
    this._watches.delete(request);
    this._watches.set(request, watch);
  }

  private _watch(request: R, seen: (reply: Message | undefined) => void, ended: () => void): Subscription | undefined {
    const subject = request._entry.reply as string;
    const denied = ({ code, message }: TidewireError): void => {
      this._areReadable = false;
      this._handler._missed(request, { code, message: `cannot read the reply at ${subject}: ${message}` });
      ended();
    };
    try {
      const sub = this._handler._watch(subject, true);
      sub._outlastsLimit = true;
      sub.on('denied', denied);
      sub.on('state', (all) => {
        this._areReadable = true;
        seen(all.get(subject));
        this._endCheck(this._checking?._request);
      });
      return sub;
    } catch (error) {
      denied(error as TidewireError);
      return undefined;
    }
  }
}

/** Says why a request ends for which no subscription was free in its time. @internal */
export function noSubscription({ reply }: OutboxEntry): Pick<TidewireError, 'code' | 'message'> {
  return { code: 'limit', message: `cannot read the reply at ${reply} in its time: the limit of subscriptions or connections is reached` };
}

function isLate({ _entry: entry }: { _entry: OutboxEntry }, watch: Watch): boolean {
  return !!watch._hasGap || Date.now() >= (entry.until as number);
}

function stop(watch: Watch, isUrgent: boolean | undefined): void {
  void watch._sub?.close();
  watch._sub = watch._liveSince = undefined;
  watch._isUrgent = isUrgent;
}

function whyNoReply({ reply, replyMs }: OutboxEntry, watch: Watch): string {
  if (watch._hasGap) return `the reply at ${reply} may be among records that the cluster cannot read`;
  return `no reply has come at ${reply}${replyMs === 0 ? ', and the request has expired or was refused after an attempt without an answer' : ' within replyMs'}`;
}
