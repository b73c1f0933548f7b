import type { Answer } from './connection.js';
import { edited } from './edit.js';
import { TidewireError } from './errors.js';
import { message } from './message.js';
import type { Pending, PublishOptions } from './publish.js';
import type { RequestOptions } from './request.js';
import { subject as subjectOf } from './subject.js';
import { field, headersOf } from './value.js';

/** A request waits this long for its reply by default. @internal */
export const REPLY_MS = 86_400_000;

/** @internal */
export type Tried = [first: number, last: number] | null;

/**
 * An outbox entry is a publish in the form in which it is stored. It is saved as JSON, so the field names must not
 * change.
 *
 * @internal
 */
export interface OutboxEntry {
  /** This is the JSON text of the `pub` op, without its `id`. */
  op: string;
  /** The application passed `repeat: false`, so the publish is not retried once it may have been written. */
  once?: boolean;
  /** A publish with `once` may have been sent. This field is only read, from stored entries without `tried`. */
  sent?: boolean;
  /**
   * These are the send times of the first and the last attempt that may have been written, by the cluster's clock. If
   * the time of the first attempt is unknown, they are 0 and the device's time. Null means that there is no such
   * attempt. Entries from earlier releases lack the field.
   */
  tried?: Tried;
  /**
   * The publish was stored without a key at this time, by the device's clock. A tab of an earlier release may have sent
   * it at any time since.
   */
  made?: number;
  /** No attempt starts after this time, in unix milliseconds by the device's clock. */
  expires?: number;
  /** Other tabs do not send the publish before this time, because a subscription of its own tab may be starting. */
  reservedUntil?: number;
  /** The publish was made through a list with this filter. The text is empty for a list without a filter. */
  filter?: string;
  /** The publish is a request, and its reply will have this subject. Earlier releases send it as a plain publish. */
  reply?: string;
  /** This is 0 for a request that is no longer sent and was never acknowledged. It gets one check for its reply. */
  replyMs?: number;
  /** The request waits for the earlier one with this message id. Earlier releases send it at once. */
  after?: string;
  /** The request has been sent, and waits for its reply until this time by the device's clock. */
  until?: number;
  /** The publish has ended without an acknowledgement, for this reason. */
  refusal?: { code: string; message: string };
}

/** A client tells the other tabs of each entry that it stores or deletes. Its field names must not change. @internal */
export interface Announcement {
  key: string;
  /** The entry is stored in this session. Both are missing if it was deleted. */
  stored?: { entry: OutboxEntry; session: string };
}

/** An origin says how a publish was made, which its options do not. @internal */
export interface Origin {
  /** The publish was made through a list with this filter. */
  _filter?: string;
  _isRequest?: boolean;
}

/**
 * Encodes a new publish. That happens at once, because the application may change the value while the publish waits.
 * `replies` is the client's option of that name.
 *
 * @internal
 */
export function newEntry({ subject, mid }: Pick<Pending, 'subject' | 'mid'>, value: unknown, o: PublishOptions & RequestOptions, origin: Origin, replies: string): OutboxEntry {
  const [whole, kept] = o.edits ? edited(value, o.edits) : [value];
  const headers = kept ? { ...kept, ...headersOf(o.headers) } : headersOf(o.headers);
  const op = `{${field(whole, o.as)}${JSON.stringify({ op: 'pub', subject, headers, mid, ack: o.ack, edit: kept && true }).slice(1)}`;
  const expires = o.expiresMs && Date.now() + o.expiresMs;
  const request = origin._isRequest && {
    reply: replies + subjectOf('t', mid).slice('/t'.length),
    replyMs: Math.min(o.replyMs ?? REPLY_MS, Number.MAX_SAFE_INTEGER), // JSON has no Infinity
    after: o.after,
  };
  return { op, once: o.repeat === false || undefined, tried: null, expires, filter: origin._filter, ...request };
}

/**
 * Returns the time range that covers the attempts of both ranges. If `a` starts at 0 (unknown), it stays as it is.
 *
 * @internal
 */
export const mergeTried = (a: Tried | undefined, b: NonNullable<Tried>): Tried => (!a ? b : a[0] ? [Math.min(a[0], b[0]), Math.max(a[1], b[1])] : a);

/**
 * Returns the deadline by the node's clock, which is `skew` ahead. One that is too far away for the protocol is none.
 *
 * @internal
 */
export function deadlineOf({ expires }: OutboxEntry, skew: number): number | undefined {
  const deadline = Math.ceil((expires ?? Infinity) + skew);
  return Number.isSafeInteger(deadline) ? deadline : undefined;
}

/** Converts an entry to the public type `Pending`. Throws if the entry does not hold a valid publish. @internal */
export function pendingOf({ op, reply, replyMs, until }: OutboxEntry, isStored: boolean): Pending {
  const a = JSON.parse(op) as Answer;
  if (typeof a.subject !== 'string' || typeof a.mid !== 'string') throw new TypeError('not a publish');
  const m = message({ null: true, ...a }, [0, 0, 0], op);
  const pending: Pending = { subject: a.subject, mid: a.mid, value: m.value, headers: a.headers ?? {}, isStored, ...(reply && { state: until && replyMs !== 0 ? 'sent' : 'queued' }) };
  return Object.defineProperty(pending, 'json', { get: () => m.json });
}

/**
 * Returns an error that carries the content of the publish, so that the application can show it or send it again.
 *
 * @internal
 */
export function errorFor(entry: OutboxEntry, code: string, text: string, cause?: unknown): TidewireError {
  return new TidewireError(code, text, { ...pendingOf(entry, false), cause });
}
