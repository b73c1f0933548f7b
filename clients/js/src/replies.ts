import { now } from './clock.js';
import type { TidewireError } from './errors.js';
import type { OutboxEntry } from './outbox-entry.js';
import type { Message } from './message.js';
import type { Subscription } from './subscription.js';

/** What replies need of their publisher, and report to it. `R` is a request. @internal */
export interface ReplyHandler<R> {
  /** Subscribes with `state`. Throws if that needs too many connections. */
  _watch(subject: string): Subscription;
  /** Returns whether this client could tell somebody of the reply now. */
  _isAwaited(request: R): boolean;
  /** A check has ended, so other requests can be sent, or check for themselves. */
  _checked(): void;
  _replied(request: R, reply: Message): void;
  /** The reply cannot be read, or has not come in time. */
  _missed(request: R, why: Pick<TidewireError, 'code' | 'message'>): void;
}

/** A request that waits for its reply. Times are by `now`. */
interface Watch {
  _sub?: Subscription;
  _isLast?: boolean; // the watch has begun after the request's time was over
  _liveSince?: number;
  _notBefore?: number;
}

const MAX_WATCHES = 64; // the application needs subscriptions too, and a session has a limit
const ROTATE_MS = 5000; // how long a watch keeps its place while others wait, and how long a request rests after a failure

/**
 * Watches the keys at which the replies to requests will be. A reply is state, so it does not matter when, or on which
 * node, a watch begins.
 *
 * @internal
 */
export class Replies<R extends { _entry: OutboxEntry }> {
  /** A watch has been live, and none was refused since: this user can read replies. */
  _areReadable = false;

  private _watches = new Map<R, Watch>(); // the one that has waited longest is first
  private _checking: Subscription | undefined;

  constructor(private _handler: ReplyHandler<R>) {}

  /** Finds out whether the reply to a request could be read, before that is sent. */
  _check(request: R): void {
    const end = (): void => {
      void this._checking?.close();
      this._checking = undefined;
      this._handler._checked();
    };
    this._checking ??= this._watch(request, end, end);
  }

  _add(request: R): void {
    this._watches.set(request, {});
  }

  _remove(request: R): boolean {
    void this._watches.get(request)?._sub?.close();
    return this._watches.delete(request);
  }

  /** Ends the watches whose turn is over, and begins those that are due. */
  _updateWatches(): void {
    const isDue = (request: R, watch: Watch): boolean => !(now() < (watch._notBefore ?? 0)) && this._handler._isAwaited(request);
    const isLate = (request: R): boolean => Date.now() > (request._entry.until as number);
    let excess = [...this._watches].filter(([request, watch]) => isDue(request, watch)).length - MAX_WATCHES;
    let room = MAX_WATCHES;
    for (const [request, watch] of [...this._watches]) {
      if (!watch._sub) continue;
      // A watch that seems live may be on a dead connection, so only a new one can show that there is no reply.
      const isStale = isLate(request) && !watch._isLast;
      const mustYield = now() - (watch._liveSince ?? Infinity) > ROTATE_MS && excess-- > 0;
      if (isStale || mustYield || !isDue(request, watch)) this._requeue(request, 0);
      else room--;
    }
    for (const [request, watch] of [...this._watches]) {
      if (!watch._sub && isDue(request, watch) && room-- > 0) this._begin(request, watch, isLate(request));
    }
  }

  _close(): void {
    void this._checking?.close();
    for (const request of [...this._watches.keys()]) this._remove(request);
  }

  private _begin(request: R, watch: Watch, isLast: boolean): void {
    // If the store fails while the request is ended, it comes up again after this rest.
    const requeue = (): void => this._requeue(request, ROTATE_MS);
    watch._isLast = isLast;
    watch._sub = this._watch(request, (reply) => {
      watch._liveSince ??= now();
      if (!reply && !isLast) return;
      requeue();
      if (reply) this._handler._replied(request, reply);
      else this._handler._missed(request, { code: 'uncertain', message: `no reply has come at ${request._entry.reply} within replyMs` });
    }, requeue);
  }

  /** Ends a watch, and puts its request behind the others. */
  private _requeue(request: R, ms: number): void {
    if (this._remove(request)) this._watches.set(request, { _notBefore: now() + ms });
  }

  private _watch(request: R, seen: (reply: Message | undefined) => void, ended: () => void): Subscription | undefined {
    const subject = request._entry.reply as string;
    const denied = ({ code, message }: TidewireError): void => {
      this._areReadable = false;
      this._handler._missed(request, { code, message: `cannot read the reply at ${subject}: ${message}` });
      ended();
    };
    try {
      const sub = this._handler._watch(subject);
      sub.on('denied', denied);
      sub.on('state', (all) => {
        this._areReadable = true;
        seen(all.get(subject));
      });
      return sub;
    } catch (error) {
      denied(error as TidewireError);
      return undefined;
    }
  }
}
