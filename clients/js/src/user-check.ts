import { identityOf } from './user.js';

/**
 * Decides when a store without a `storeKey` may show its lists and publishes. The users of a device take turns at
 * such a store, so it waits until the client knows who its user is, or cannot find out:
 *
 * 1. A JWT tells that by itself. A token function that fails or has no token leaves nobody else to ask.
 * 2. Any other token needs a node. So does a client without the option `token`, because a proxy may add one.
 * 3. A refused token and a token function that hangs end no wait, because both can happen while the next user logs in.
 *
 * @internal
 */
export class UserCheck {
  /** From now on, the store's owner and the client's user alone decide what is shown. */
  _isDone: boolean;

  private _failed = new Set<string>(); // An attempt at each of these addresses has reached no node that could name the user.
  private _end!: (isDone: boolean) => void;
  private _ended = new Promise<boolean>((resolve) => (this._end = resolve));

  /** `begin` starts to find out who the user is, and returns false if the client cannot. */
  constructor(isShared: boolean, private _hasToken: boolean, private _nodes: string[], private _begin: () => boolean) {
    this._isDone = !isShared;
  }

  /** Resolves to true when the check is done, and to false if it never will be. */
  async _wait(): Promise<boolean> {
    return this._begin() && this._ended;
  }

  /** The token function has returned this token, or has returned none or failed. */
  _tokenAnswered(token?: string): void {
    if (this._hasToken && (!token || identityOf(token).claims)) this._finish();
  }

  /** The store has no owner, so an app without a login need not wait for a node. */
  _noOwner(): void {
    if (!this._hasToken) this._finish();
  }

  _attemptFailed(address: string, isTokenRefused: boolean): void {
    if (isTokenRefused) this._failed.clear();
    else this._failed.add(address);
    if (this._nodes.every((node) => this._failed.has(node))) this._finish();
  }

  _finish(): void {
    this._isDone = true;
    this._end(true);
  }

  /** The client has ended. */
  _cancel(): void {
    this._end(false);
  }
}
