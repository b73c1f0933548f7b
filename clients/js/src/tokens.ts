import { now } from './clock.js';
import { TidewireError } from './errors.js';
import type { Options } from './options.js';
import { isKnown, isSame, merged, subOf, type Identity } from './user.js';

const FRESH_MS = 60_000; // a token that was kept for longer may have expired
// The store waits only this long for the first token, because without a network there may be none.
const FIRST_TOKEN_WAIT_MS = 300;

/**
 * Gets tokens from the application. The token function is not called again until it has returned, however long that
 * takes. If a connection could not be made, its token is kept for the next one.
 *
 * @internal
 */
export class Tokens {
  /** Whom the latest token that names somebody has named. It is the same object until the user changes. */
  _who: Identity = {};
  /** The application has given the same token each time, so its user was there from the start. */
  _isSteady = true;

  private _last: string | null | undefined; // the last answer of the token function
  private _hasAnswered = false;
  private _asked: Promise<string | undefined> | undefined;
  private _kept: { _token: string | undefined; _since: number } | undefined;

  /** `seen` is called when `_who` was set, and before the token is used. */
  constructor(private _source: Options['token'], private _seen: (isOther: boolean) => void) {}

  /** Gets a token for the next `_take`, if there is one. Rejects if the token function does. */
  async _fetch(): Promise<void> {
    if (!this._kept?._token || now() - this._kept._since > FRESH_MS) {
      const token = await this._ask();
      this._kept = { _token: token, _since: now() };
    }
  }

  /** Returns the token to send; undefined if there is none. */
  async _take(): Promise<string | undefined> {
    const kept = this._kept;
    this._kept = undefined;
    return kept ? kept._token : this._ask();
  }

  /** Resolves when the token function has answered once, or has had a moment for it. */
  async _awaitFirstToken(): Promise<void> {
    if (this._hasAnswered) return;
    await new Promise<void>((resolve) => {
      const timer = setTimeout(resolve, FIRST_TOKEN_WAIT_MS);
      void this._fetch().catch(() => {}).then(resolve).then(() => clearTimeout(timer));
    });
  }

  /** Notes whom a token names. `user` is what a node has said of it. */
  _see(token: string | undefined, user?: string): void {
    const seen = { user, sub: subOf(token) };
    if (!isKnown(seen)) return;
    const isOther = !isSame(this._who, seen);
    this._who = isOther ? merged({}, seen) : Object.assign(this._who, merged(this._who, seen));
    if (isOther) this._drop();
    this._seen(isOther);
  }

  /** Returns whether a token was replaced while it was on its way to a node, and names another user than the current one. */
  _isOutdated(token: string, user?: string): boolean {
    return token !== this._last && !isSame(this._who, { user, sub: subOf(token) });
  }

  /** The next connection asks for a new token. */
  _drop(): void {
    this._kept = undefined;
  }

  private _ask(): Promise<string | undefined> {
    const ask = async (): Promise<string | undefined> => {
      const token = await (typeof this._source === 'function' ? this._source() : this._source);
      if (token && typeof token !== 'string') throw new TidewireError('unauthenticated', 'token must be a string');
      if (this._hasAnswered && token !== this._last) this._isSteady = false;
      this._last = token;
      if (token) this._see(token);
      return token || undefined;
    };
    return (this._asked ??= ask().finally(() => {
      this._asked = undefined;
      this._hasAnswered = true;
    }));
  }
}
