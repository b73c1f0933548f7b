import type { Timer } from './clock.js';
import type { Connection } from './connection.js';
import type { TidewireError } from './errors.js';
import type { Message } from './message.js';
import { pendingOf, type OutboxEntry, type Tried } from './outbox-entry.js';
import type { Acked, Pending } from './publish.js';
import type { Wait } from './starts.js';

/**
 * Says how far a publish is. It begins as `queued`, as `deferred` if the client is paused, or as `awaitingReply` if it
 * is a sent request from the store. Only `Outbox` changes it.
 *
 * | from | to | when |
 * | --- | --- | --- |
 * | `deferred` | `queued` | the client resumes |
 * | `queued` | `preparing` | it is the first of its subject or may follow the earlier ones, there is a connection, and it waits for no other request and no subscription. The attempt is being stored |
 * | `preparing` | `sent` | the attempt goes to the node |
 * | `queued`, `preparing`, `sent` | `backoff` | the node or the store asks for a later attempt, or a login is needed |
 * | `backoff` | `queued` | that wait is over, which after `skipped` is at once |
 * | `preparing`, `sent`, `backoff` | `queued` | the connection ends, or an earlier publish of its subject must be sent first |
 * | any but `ended` | `awaitingReply` | it is a request, and this tab or another one may have written it |
 * | any but `ended` | `ending` | it is refused, expires, or is withdrawn or aborted. The store must record that first |
 * | `ending` | `queued`, `deferred` | a withdrawal has failed |
 * | any | `ended` | it has its result, from a node, the store or another tab, or it is left to the next client |
 *
 * @internal
 */
export type PublishState = 'deferred' | 'queued' | 'preparing' | 'sent' | 'backoff' | 'awaitingReply' | 'ending' | 'ended';

/**
 * Says what became of the last write of an entry, which is independent of the sending. `new`: none has ended yet.
 * `stored`: it has succeeded. `failed`: it has failed, and that needs no further report. `deleted`: another tab has
 * deleted this request since, but the caller in this tab still waits for the reply.
 *
 * @internal
 */
export type WriteResult = 'new' | 'stored' | 'failed' | 'deleted';

/**
 * A `Publish` holds the in-memory state of an outbox entry, from when it is created or taken over until it ends.
 *
 * @internal
 */
export interface Publish {
  id: number;
  mid: string;
  _subject: string;
  _entry: OutboxEntry;
  _bytes: number;
  _pending?: Pending;
  _acked?: Acked;

  // These fields track the sending.
  _state: PublishState;
  _wait?: Wait; // It says for which subscriptions the publish waits. One that was taken over waits for none.
  _isOfOpenTab?: boolean; // It was taken over without its lock, because a publish of this client waited for it.
  _isLast?: boolean; // The close of the client has ended that wait, so the closed outbox still sends this attempt.
  _isOvertaken?: boolean; // A later publish of its subject was sent before the answer, so this one is not retried.
  _connection?: Connection; // The current attempt uses this connection. It is cleared for a retry.
  _tried?: Tried; // The attempts in this time range may have been written.
  _triedBefore?: Tried; // `_tried` had this value before the last attempt.
  _timer?: Timer;
  _forbiddenRetries?: number; // A request with `after` has been retried this often after `forbidden`.
  _limitedSince?: number; // The limit of subscriptions first kept the request from being sent at this time of `now`.
  _isAnswered?: boolean; // The reply has been seen. The request may still wait for a listener.

  // These fields track the entry in the store.
  _lastWrite: WriteResult;
  _key?: string;
  _session?: string; // The entry is stored in this session. It is undefined if the entry is not stored.
  _lastJob?: Promise<unknown>; // The next store job of this publish waits for this promise.

  // These functions reach the caller. A publish that was taken over from another client has none.
  _resolve?(result: Acked | Message): void;
  _reject?(error: TidewireError): void;
  _unlisten?(): void;
}

/** Returns whether a publish is in one of these states. @internal */
export const isIn = (p: Publish, ...states: PublishState[]): boolean => states.includes(p._state);

/** Orders publishes by age. Those that have no key yet are the newest. @internal */
export const byKey = ({ _key: a = '~' }: { _key?: string }, { _key: b = '~' }: { _key?: string }): number => (a < b ? -1 : Number(a > b));

/** @internal */
export const isExpired = (p: Publish): boolean => Date.now() > (p._entry.expires ?? Infinity);

/** Returns the public view of a publish. @internal */
export const asPending = (p: Publish): Pending => (p._pending ??= pendingOf(p._entry, !!p._session));
