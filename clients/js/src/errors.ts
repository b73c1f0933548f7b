/**
 * What went wrong, for code to branch on. The codes of the cluster are those of the protocol (`bad_request`,
 * `bad_subject`, `unauthenticated`, `forbidden`, `already_subscribed`, `not_subscribed`, `too_large`, `rate_limited`,
 * `unavailable`, `limit`, `no_state`, and what a newer server may know). The client adds:
 *
 * | code | means |
 * | --- | --- |
 * | `topic_gone` | the subscription ended because its topic was deleted |
 * | `queue_full` | too many publishes are already waiting, or they have too many bytes |
 * | `uncertain` | a publish has failed, but may have been written: publish again with its `mid`. `cause` says why it
 * failed |
 * | `aborted` | the `signal` or `withdraw` has ended a publish, and nothing was written; or the `signal` has ended `earlier` |
 * | `expired` | a publish has not reached a node within its `expiresMs`, and nothing was written |
 * | `other_user` | the token names another user than the one before, or than the owner of the `store` |
 * | `connections` | a subscription needs one more connection than `maxConnections` allows |
 * | `closed` | the client or the subscription was closed by the application |
 * | `storage` | the `storage` of a subscription or the client's `store` has failed, or the store needs a `storeKey` |
 *
 * @example
 * if (error instanceof TidewireError && error.code === 'queue_full') await later();
 */
export type ErrorCode =
  | 'bad_request' | 'bad_subject' | 'unauthenticated' | 'forbidden' | 'already_subscribed' | 'not_subscribed'
  | 'too_large' | 'rate_limited' | 'unavailable' | 'limit' | 'no_state'
  | 'topic_gone' | 'queue_full' | 'uncertain' | 'aborted' | 'closed' | 'connections' | 'storage' | 'expired' | 'other_user'
  | (string & {});

/**
 * Every error of this package. If the cluster has refused something, the message is the cluster's and says what would
 * be right.
 *
 * @example
 * try {
 *   await k.publish('/orders/42', order);
 * } catch (error) {
 *   if (error instanceof TidewireError) console.warn(error.code, error.mid, error.message);
 * }
 */
export class TidewireError extends Error {
  /** What went wrong, for code to branch on. */
  readonly code: ErrorCode;
  /** For a publish: its message id. If you publish again with this id, the message is not written twice. */
  readonly mid?: string;
  /** For a publish: its subject. */
  declare readonly subject?: string;
  /** For a publish: its value, so that nothing that the user has typed is lost. */
  declare readonly value?: unknown;

  constructor(code: ErrorCode, message: string, extra: { mid?: string; subject?: string; value?: unknown; cause?: unknown } = {}) {
    super(message, { cause: extra.cause });
    this.name = 'TidewireError';
    this.code = code;
    if (extra.mid !== undefined) this.mid = extra.mid;
    if (extra.subject === undefined) return;
    this.subject = extra.subject;
    this.value = extra.value;
  }
}
