// This file says what becomes of a waiting publish when `KeylessMove` moves it to a key.
import { mergeTried, pendingOf, type OutboxEntry } from './outbox-entry.js';

const MESSAGES = {
  ownerless: 'it was stored without a storeKey, and may be another user\'s',
  outdated: 'it was stored without a storeKey, and may have been replaced by a later publish',
};

/** Says whether the publishes of a move are still sent, or else why they are refused. It is stored. @internal */
export type Verdict = 'send' | keyof typeof MESSAGES;

/**
 * Returns the item's key and text in the key's part. `key` is that of the entry, which begins with the time at which
 * the publish was made. A tab of an earlier release may have the publish in memory, and send it at any time. So it
 * counts as tried since it was made.
 *
 * @internal
 */
export function movedPublish(key: string, text: string, verdict: Verdict): [itemKey: string, text: string] {
  const entry = parse(text);
  if (!entry) return [`out/${key}`, text];
  if (verdict !== 'send') {
    const refusal = { code: 'uncertain', message: `${MESSAGES[verdict]}, so it is not sent; it may have been written before` };
    return [`back/${key}`, JSON.stringify({ op: entry.op, refusal })];
  }
  // An entry without the field is from a release whose attempts had no times, which `Outbox` allows for.
  if (entry.tried === undefined) return [`out/${key}`, text];
  const made = parseInt(key) || 0;
  return [`out/${key}`, JSON.stringify({ ...entry, made, tried: mergeTried(entry.tried, [made, Math.max(made, Date.now())]) })];
}

/** Returns undefined for a corrupt entry, which moves unchanged because a later release may be able to read it. */
function parse(text: string): OutboxEntry | undefined {
  try {
    const entry = JSON.parse(text) as OutboxEntry;
    pendingOf(entry, true);
    return entry.tried && !Array.isArray(entry.tried) ? undefined : entry;
  } catch {
    return undefined;
  }
}
