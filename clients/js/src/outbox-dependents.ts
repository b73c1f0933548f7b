import { byKey, type Publish } from './outbox-publish.js';

/**
 * Knows the requests that were made with `after`. Each waits only for publishes that were made before it, so there can
 * be no cycle.
 *
 * @internal
 */
export class Dependents {
  private _byMid = new Map<string, Set<Publish>>(); // The key is the message id that they name.

  constructor(private _all: ReadonlySet<Publish>) {}

  _add(p: Publish): void {
    const { after } = p._entry;
    if (after) this._byMid.set(after, (this._byMid.get(after) ?? new Set<Publish>()).add(p));
  }

  _remove(p: Publish): void {
    const { after = '' } = p._entry;
    const dependents = this._byMid.get(after);
    if (dependents?.delete(p) && !dependents.size) this._byMid.delete(after);
  }

  _has(mid: string): boolean {
    return this._byMid.has(mid);
  }

  _of(mid: string): Publish[] {
    return [...(this._byMid.get(mid) ?? [])];
  }

  /** Returns whether the request that `p` names has neither ended nor been answered. */
  _mustWait(p: Publish): boolean {
    const { after } = p._entry;
    return !!after && [...this._all].some((other) => other.mid === after && !other._isAnswered && (byKey(other, p) || other.id - p.id) < 0);
  }
}
