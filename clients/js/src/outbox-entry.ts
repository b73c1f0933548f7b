import type { Answer } from './connection.js';
import { TidewireError } from './errors.js';
import { message } from './message.js';
import type { Pending } from './publish.js';

/** @internal */
export type Tried = [first: number, last: number] | null;

/** A publish as it is stored. @internal */
export interface OutboxEntry {
  /** The `pub` op without its `id`. */
  op: string;
  /** The option `repeat: false`. */
  once?: boolean;
  /** With `once`: it may have been sent. Earlier releases read this. */
  sent?: boolean;
  /**
   * When the first and the last attempt were sent that may have been written, by the cluster's clock; or 0 and the
   * device's time, if the first went to a node of an older release. Null: there is none. Earlier releases leave it out.
   */
  tried?: Tried;
  /** After this time of the device no attempt starts. */
  expires?: number;
  /** It was published through a list with this filter, which may be empty. */
  filter?: string;
  /** It is a request, whose reply has this subject. Earlier releases send it as a plain publish. */
  reply?: string;
  replyMs?: number;
  /** The request is sent, and waits for its reply until this time of the device. */
  until?: number;
  /** Why it has ended without an acknowledgement. */
  refusal?: { code: string; message: string };
}

/** Returns the times of all attempts of both. @internal */
export const mergeTried = (a: Tried | undefined, b: NonNullable<Tried>): Tried => (!a ? b : a[0] ? [Math.min(a[0], b[0]), Math.max(a[1], b[1])] : a);

/** Returns a publish as the application sees it. Throws if the letter is none. @internal */
export function pendingOf({ op, reply, until }: OutboxEntry, isStored: boolean): Pending {
  const a = JSON.parse(op) as Answer;
  if (typeof a.subject !== 'string' || typeof a.mid !== 'string') throw new TypeError('not a publish');
  const m = message({ null: true, ...a }, [0, 0, 0], op);
  const pending: Pending = { subject: a.subject, mid: a.mid, value: m.value, headers: a.headers ?? {}, isStored, ...(reply && { state: until ? 'sent' : 'queued' }) };
  return Object.defineProperty(pending, 'json', { get: () => m.json });
}

/** Returns an error that hands a publish back. @internal */
export function errorFor(entry: OutboxEntry, code: string, text: string, cause?: unknown): TidewireError {
  return new TidewireError(code, text, { ...pendingOf(entry, false), cause });
}
