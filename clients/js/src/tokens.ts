import { now, unref, type Timer } from './clock.js';
import { TidewireError } from './errors.js';
import type { Options } from './options.js';
import { followed, identityOf, isBlank, isSame, type Identity } from './user.js';

const FRESH_MS = 60_000; // a token that was kept for longer may have expired
// The store opens after this time without a first token, because without a network there may be none.
const FIRST_TOKEN_WAIT_MS = 300;
const TIMEOUT_MS = 60_000; // A call that takes longer counts as failed.
const RESTART_AFTER_MS = 5000; // A call this old gives way to a new one when the app or its network comes back.

/** The token function has not answered in time. @internal */
export class TokenTimeout extends Error {}

/** This is what one call of the token function has returned. Its times come from the monotonic clock `now`. @internal */
export interface TokenResult {
  _token: string | undefined;
  _askedAt: number;
  _answeredAt: number;
}

/** All who need a token at the same time share one request. It may take several calls of the function. */
interface TokenRequest {
  _result: Promise<TokenResult>;
  _resolve(result: TokenResult): void;
  _reject(error: unknown): void;
  _askedAt: number; // The latest call began at this time.
  _timer?: Timer; // This timer replaces the latest call, or lets it time out.
}

/**
 * Gets tokens from the application.
 *
 * 1. One call of the token function runs at a time, unless it has timed out or `_restart` has replaced it.
 * 2. Such a call may have been showing a login, so its token is still used, but only if no later call has answered:
 *    a token of the previous user must never replace one of the next.
 * 3. If a connection could not be made, its token is kept for the next one.
 *
 * @internal
 */
export class Tokens {
  /** Whom the latest token that names somebody has named. It is the same object until the user changes. */
  _who: Identity = {};
  /** The application has given the same token each time, so its user was there from the start. */
  _isSteady = true;
  /** A node has answered for `_who`. */
  _isConfirmed = false;

  private _last: string | null | undefined; // the last answer of the token function
  private _calls = 0; // This many calls have begun. It is also the number of the latest one.
  private _answered = 0; // This is the highest number of a call that has returned or thrown.
  private _request: TokenRequest | undefined;
  private _kept: TokenResult | undefined; // No connection has used this result yet.
  private _latest: TokenResult | undefined;

  /**
   * `seen` is called when `_who` was set, and before the token is used. It gets the `previous` user if that seems to be
   * another one.
   */
  constructor(private _source: Options['token'], private _seen: (previous: Identity | undefined, isAnswer: boolean) => void) {}

  /** Gets a token for the next `_take`, if there is one. Rejects if the token function does. */
  async _fetch(): Promise<void> {
    if (!this._kept?._token || now() - this._kept._answeredAt > FRESH_MS) this._kept = await this._ask();
  }

  /** Returns the token to send. With `since`, the result of any call that began after that time is good enough. */
  async _take(since = Infinity): Promise<TokenResult> {
    const ready = this._kept ?? (this._latest && this._latest._askedAt > since ? this._latest : undefined);
    this._kept = undefined;
    // The limit is wider than that of `_fetch`, so that a token does not go stale while its connection is being made.
    return ready && now() - ready._answeredAt <= 2 * FRESH_MS ? ready : this._ask();
  }

  /** Replaces the running call once it is five seconds old, because a request over a lost network may hang. */
  _restart(): void {
    const request = this._request;
    if (!request) return;
    const leftMs = request._askedAt + RESTART_AFTER_MS - now();
    if (leftMs <= 0) return this._call(request);
    clearTimeout(request._timer);
    request._timer = unref(setTimeout(() => this._call(request), leftMs));
  }

  /** Makes no further call for the running request, because the client has paused or ended. */
  _cancelRestart(): void {
    if (this._request) this._limit(this._request);
  }

  /** Lets the next connection use the last token again, if there is one, so that it need not wait for the function. */
  _reuseLast(): void {
    if (!this._last) return;
    this._kept = { _token: this._last, _askedAt: -Infinity, _answeredAt: now() };
    this._endRequest()?._resolve(this._kept);
  }

  /** Resolves when the token function has answered once, or has had `ms` for it. */
  async _awaitFirstToken(ms = FIRST_TOKEN_WAIT_MS): Promise<void> {
    if (this._answered) return;
    await new Promise<void>((resolve) => {
      const timer = setTimeout(resolve, ms);
      void this._fetch().catch(() => {}).then(resolve).then(() => clearTimeout(timer));
    });
  }

  /** Notes whom a token names. `answer` is the `welcome` or `authed` in which a node has said so. */
  _see(token: string | undefined, answer?: object): void {
    const seen = identityOf(token, answer);
    if (isBlank(seen)) return;
    const previous = isSame(this._who, seen) ? undefined : this._who;
    this._who = previous ? { ...seen, claim: seen.claim ?? previous.claim } : Object.assign(this._who, followed(this._who, seen));
    this._isConfirmed = !!answer || (this._isConfirmed && !previous);
    if (previous) this._drop();
    this._seen(previous, !!answer);
  }

  /** Returns whether a token was replaced while it was on its way to a node, and names another user than the current one. */
  _isOutdated(token: string, answer: object): boolean {
    return token !== this._last && !isSame(this._who, identityOf(token, answer));
  }

  /** The next connection asks for a new token. */
  _drop(): void {
    this._kept = this._latest = undefined;
  }

  private _ask(): Promise<TokenResult> {
    if (this._request) return this._request._result;
    const request = {} as TokenRequest;
    request._result = new Promise((resolve, reject) => {
      request._resolve = resolve;
      request._reject = reject;
    });
    this._request = request;
    this._call(request);
    return request._result;
  }

  private _call(request: TokenRequest): void {
    const number = ++this._calls;
    const askedAt = now();
    request._askedAt = askedAt;
    this._limit(request);
    const call = async (): Promise<void> => {
      const token = await (typeof this._source === 'function' ? this._source() : this._source);
      if (token && typeof token !== 'string') throw new TidewireError('unauthenticated', 'token must be a string');
      // A call that was replaced counts only if it brings a token. Otherwise the later call decides.
      if (number < this._answered || (number < this._calls && !token)) return;
      if (this._answered && token !== this._last) this._isSteady = false;
      this._answered = number;
      this._last = token;
      if (token) this._see(token);
      this._latest = { _token: token || undefined, _askedAt: askedAt, _answeredAt: now() };
      const waiting = this._endRequest();
      if (waiting) waiting._resolve(this._latest);
      else this._kept = token ? this._latest : undefined;
    };
    call().catch((error: unknown) => {
      if (number < this._calls) return;
      this._answered = number;
      this._endRequest()?._reject(error);
    });
  }

  private _limit(request: TokenRequest): void {
    clearTimeout(request._timer);
    request._timer = unref(setTimeout(() => {
      this._endRequest()?._reject(new TokenTimeout('the token function has not returned for a minute: give it a timeout'));
    }, request._askedAt + TIMEOUT_MS - now()));
  }

  private _endRequest(): TokenRequest | undefined {
    const request = this._request;
    clearTimeout(request?._timer);
    this._request = undefined;
    return request;
  }
}
