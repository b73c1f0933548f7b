import type { Answer } from './connection.js';

// Unix seconds and durations in milliseconds are below this number, and as unix milliseconds would be before 1974.
const LEAST_UNIX_MS = 1e11;

/** Returns `since` of a `sub`. A text is left to the node, because the device's clock may be wrong. @internal */
export function sinceField(since: Date | number | string | undefined): number | string | undefined {
  if (since == null || typeof since === 'string') return since || undefined;
  const ms = Math.floor(Number(since));
  if (Number.isSafeInteger(ms) && (typeof since === 'object' || since === 0 || ms >= LEAST_UNIX_MS)) return Math.max(ms, 0);
  throw new TypeError(`since is ${String(since)}: pass a Date, unix milliseconds, or a duration such as "1h"`);
}

/** Returns `last` of a `sub`. The node checks it, but JSON would turn an infinite number into null. @internal */
export function lastField(last: number | undefined): number | undefined {
  if (last === Infinity || last === -Infinity) throw new TypeError(`last is ${last}: pass 1 to 1000, and call earlier for more`);
  return last || undefined;
}

/** Returns the reason of a gap if the answer to a `sub` with this field starts later than the field asks. @internal */
export function startGap(field: 'since' | 'last', a: Answer): string | undefined {
  const reason = a[`${field}_limited`];
  // These reasons name the start of what the cluster serves, so nothing is lost.
  if (field === 'last' && (reason === 'start' || reason === 'limit')) return undefined;
  if (reason) return `${field}_${reason}`;
  // A node ignores a time that it cannot read, and says why in a warning.
  return field === 'since' && a.since === undefined ? 'since_unsupported' : undefined;
}
