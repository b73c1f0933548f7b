import { now } from './clock.js';
import type { TidewireError } from './errors.js';
import type { Message } from './message.js';
import type { OutboxEntry } from './outbox-entry.js';
import type { Subscription } from './subscription.js';

/** `Replies` calls these methods of the outbox. `R` is the type of a request. @internal */
export interface ReplyHandler<R> {
  /** Subscribes with `state`. Throws if that needs too many connections. */
  _watch(subject: string): Subscription;
  /** Returns whether a caller or a listener in this client could receive the reply now. */
  _isAwaited(request: R): boolean;
  /** The permission check has ended, so waiting requests can be sent, or start a check of their own. */
  _checked(): void;
  _replied(request: R, reply: Message): void;
  /** The reply cannot be read, or has not come in time. */
  _missed(request: R, why: Pick<TidewireError, 'code' | 'message'>): void;
}

/** A watch tracks one request that waits for its reply. Its times come from the monotonic clock `now`. */
interface Watch {
  _sub?: Subscription;
  _isLast?: boolean; // The subscription began after the request's deadline.
  _liveSince?: number;
  _notBefore?: number;
}

const MAX_WATCHES = 64; // A node limits the subscriptions of a session, and the application needs some too.
// A live watch gives way to waiting requests after this time. It is also the delay after a failure.
const ROTATE_MS = 5000;

/**
 * Subscribes to the subjects at which replies will appear. A reply is the current state of its key, so a subscription
 * finds it no matter when or on which node it begins.
 *
 * @internal
 */
export class Replies<R extends { _entry: OutboxEntry }> {
  /** This user may read replies: a subscription has become live, and none has been refused since. */
  _areReadable = false;

  private _watches = new Map<R, Watch>(); // The request that has waited longest comes first.
  private _checking: Subscription | undefined;

  constructor(private _handler: ReplyHandler<R>) {}

  /** Checks that the user may read the reply to a request, before the request is sent. */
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

  /** Rotates the limited number of subscriptions among the requests that wait for a reply. */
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
    // If the store fails while the request is being ended, the request is watched again after this delay.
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

  /** Ends the subscription of a request, and moves the request to the back of the queue for at least `ms`. */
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
