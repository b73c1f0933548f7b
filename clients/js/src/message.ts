import type { Answer } from './connection.js';
import { TidewireError } from './errors.js';
import type { Position, Vector } from './position.js';

/**
 * One Kafka record.
 *
 * @example
 * for await (const m of k.subscribe<Order>('/orders/*')) show(m.subject, m.value, new Date(m.timestamp));
 */
export interface Message<T = any> {
  /** The record's own subject, even if the subscription is to a pattern. */
  subject: string;
  /** Always identifies this record, on every node. */
  position: Position;
  /** Kafka's timestamp, unix milliseconds. */
  timestamp: number;
  /** What the value is: JSON, other text, bytes that are neither, or Kafka's null (a tombstone). */
  kind: 'json' | 'text' | 'bytes' | 'null';
  /** The value: parsed JSON, a string, a Uint8Array, or null. */
  value: T;
  /**
   * For the kind `json`: the exact text of the value. `JSON.parse` rounds whole numbers beyond 2^53, such as 64-bit
   * ids, so pass this text to a parser that does not. The text is computed when this field is read. Copies of the
   * message do not have the field.
   */
  readonly json?: string;
  /**
   * The value's bytes, whatever its kind is; undefined for the kind `null`. Use it for binary values, of which some
   * happen to be text or JSON. Like `json`, it is computed when it is read, and copies of the message do not have it.
   */
  readonly bytes?: Uint8Array;
  /** The record's headers; one that is not UTF-8 is a Uint8Array. */
  headers: Record<string, string | Uint8Array>;
  /**
   * For the kind `null` with a filter: the record exists, but does not match any more. Undefined if the record was
   * deleted, or if the node does not know which of the two has happened.
   */
  left?: true;
}

/**
 * A range of records that cannot be delivered, including both ends. An end that is not known is undefined.
 *
 * @example
 * s.on('gap', ({ lost }) => lost.forEach(({ partition, from, to }) => console.warn(partition, from, to)));
 */
export interface Lost {
  /** The partition of the records. */
  partition: number;
  /** `[epoch, seqno]` of the first record. */
  from?: [number, number];
  /** `[epoch, seqno]` of the last record. */
  to?: [number, number];
}

/**
 * Says, at its place in the stream, that records are missing and cannot be delivered.
 *
 * @example
 * s.on('gap', (gap) => reloadEverything(gap.reason));
 */
export interface Gap {
  /**
   * `evicted`, `truncated`, `unreadable`, `unknown_epoch`, `failover`, `seek` or `start` from the cluster,
   * or one of two reasons from the client.
   * `missed`: a record showed that one before it was never received, and subscribing again did not bring it. `refused`:
   * the topic was created again with fewer partitions, or the stored vector could not be read, so the subscription
   * started again too. A reason that starts with `since_`, such as `since_retention`, says why a subscription starts later
   * than its `since`, and one that starts with `last_` why it starts with fewer records than its `last`.
   */
  reason: string;
  /** Where the subscription continues. */
  at: Vector;
  /** The missing records, if known. */
  lost: Lost[];
}

/**
 * The subscription has continued after an interruption, or from a vector, without missing or repeating records.
 *
 * @example
 * s.on('recovered', ({ node, previous }) => console.info(`went on at ${node} after ${previous}`));
 */
export interface Recovered {
  /** The node that serves the subscription now. */
  node: string;
  /** The node that served it before; empty if there was none. */
  previous: string;
  /** Where the subscription continues. */
  at: Vector;
}

/**
 * The client or subscription has moved to another node.
 *
 * @example
 * k.on('moved', ({ from, to }) => console.info(`${from} → ${to}`));
 */
export interface Moved {
  from: string;
  to: string;
}

const bytes = (b64: string): Uint8Array => Uint8Array.from(atob(b64), (c) => c.charCodeAt(0));

/** Returns the text of the field `data` in a frame. */
function dataOf(frame: string): string | undefined {
  let depth = 0;
  let from = 0;
  let quoted = false;
  for (const { 0: token, index } of frame.matchAll(/\\.|"data"\s*:|["{}[\],]/gs)) {
    if (token === '"') quoted = !quoted;
    else if (quoted) continue;
    else if (from && depth === 1 && /[,}]/.test(token)) return frame.slice(from, index);
    else if (token[1]) from ||= depth === 1 ? index + token.length : 0;
    else if (token !== ',') depth += /[{[]/.test(token) ? 1 : -1;
  }
  return undefined;
}

const BYTES: PropertyDescriptor = {
  get(this: Message): Uint8Array {
    return this.kind === 'bytes' ? (this.value as Uint8Array) : new TextEncoder().encode(this.json ?? this.value);
  },
};
const withBytes = (m: Message): Message => Object.defineProperty(m, 'bytes', BYTES);

/** Returns the message for a `msg` op and its frame. @internal */
export function message(a: Answer, position: Position, frame: string): Message {
  const headers: Message['headers'] = {};
  for (const [name, v] of Object.entries((a.headers ?? {}) as Record<string, string | { b64: string } | null>)) {
    Object.defineProperty(headers, name, { value: v && typeof v === 'object' ? bytes(v.b64) : (v ?? ''), enumerable: true, configurable: true, writable: true });
  }
  const m = { subject: String(a.subject), position, timestamp: Number(a.ts), headers };
  // The fields `json` and `bytes` are not enumerable, so comparing, cloning or sending a message ignores them.
  if ('data' in a) return withBytes(Object.defineProperty({ ...m, kind: 'json', value: a.data }, 'json', { get: () => dataOf(frame) }));
  if ('text' in a) return withBytes({ ...m, kind: 'text', value: a.text });
  if ('b64' in a) return withBytes({ ...m, kind: 'bytes', value: bytes(a.b64) });
  if (a.null !== true) throw new TidewireError('bad_request', 'a msg without a value');
  return { ...m, kind: 'null', value: null, ...(!!a.left && { left: true }) };
}
