import { now } from './clock.js';
import type { TidewireError } from './errors.js';
import type { Letter } from './letter.js';
import type { Message } from './message.js';
import type { Subscription } from './subscription.js';

/** What replies need of their publisher, and report to it. `R` is a request. @internal */
export interface Asker<R> {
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
interface Turn {
  _sub?: Subscription;
  _isLast?: boolean; // the watch has begun after the request's time was over
  _liveSince?: number;
  _notBefore?: number;
}

const MAX_WATCHES = 64; // the application needs subscriptions too, and a session has a limit
const TURN_MS = 5000; // how long a watch keeps its place while others wait, and how long a request rests after a failure

/**
 * Watches the keys at which the replies to requests will be. A reply is state, so it does not matter when, or on which
 * node, a watch begins.
 *
 * @internal
 */
export class Replies<R extends { _letter: Letter }> {
  /** A watch has been live, and none was refused since: this user can read replies. */
  _areReadable = false;

  private _turns = new Map<R, Turn>(); // the one that has waited longest is first
  private _checking: Subscription | undefined;

  constructor(private _asker: Asker<R>) {}

  /** Finds out whether the reply to a request could be read, before that is sent. */
  _check(request: R): void {
    const end = (): void => {
      void this._checking?.close();
      this._checking = undefined;
      this._asker._checked();
    };
    this._checking ??= this._watch(request, end, end);
  }

  _add(request: R): void {
    this._turns.set(request, {});
  }

  _remove(request: R): boolean {
    void this._turns.get(request)?._sub?.close();
    return this._turns.delete(request);
  }

  /** Ends the watches whose turn is over, and begins those that are due. */
  _review(): void {
    const isDue = (request: R, turn: Turn): boolean => !(now() < (turn._notBefore ?? 0)) && this._asker._isAwaited(request);
    const isLate = (request: R): boolean => Date.now() > (request._letter.until as number);
    let crowd = [...this._turns].filter(([request, turn]) => isDue(request, turn)).length - MAX_WATCHES;
    let room = MAX_WATCHES;
    for (const [request, turn] of [...this._turns]) {
      if (!turn._sub) continue;
      // A watch that seems live may be on a dead connection, so only a new one can show that there is no reply.
      const isStale = isLate(request) && !turn._isLast;
      const mustYield = now() - (turn._liveSince ?? Infinity) > TURN_MS && crowd-- > 0;
      if (isStale || mustYield || !isDue(request, turn)) this._rest(request, 0);
      else room--;
    }
    for (const [request, turn] of [...this._turns]) {
      if (!turn._sub && isDue(request, turn) && room-- > 0) this._begin(request, turn, isLate(request));
    }
  }

  _close(): void {
    void this._checking?.close();
    for (const request of [...this._turns.keys()]) this._remove(request);
  }

  private _begin(request: R, turn: Turn, isLast: boolean): void {
    // If the store fails while the request is ended, it comes up again after this rest.
    const rest = (): void => this._rest(request, TURN_MS);
    turn._isLast = isLast;
    turn._sub = this._watch(request, (reply) => {
      turn._liveSince ??= now();
      if (!reply && !isLast) return;
      rest();
      if (reply) this._asker._replied(request, reply);
      else this._asker._missed(request, { code: 'uncertain', message: `no reply has come at ${request._letter.reply} within replyMs` });
    }, rest);
  }

  /** Ends a watch, and puts its request behind the others. */
  private _rest(request: R, ms: number): void {
    if (this._remove(request)) this._turns.set(request, { _notBefore: now() + ms });
  }

  private _watch(request: R, seen: (reply: Message | undefined) => void, ended: () => void): Subscription | undefined {
    const subject = request._letter.reply as string;
    const denied = ({ code, message }: TidewireError): void => {
      this._areReadable = false;
      this._asker._missed(request, { code, message: `cannot read the reply at ${subject}: ${message}` });
      ended();
    };
    try {
      const sub = this._asker._watch(subject);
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
