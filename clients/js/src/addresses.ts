/**
 * Chooses the address of each connection attempt. The choice is random, because clients that all took the next address
 * of the same list would end up on one node after a rolling restart.
 *
 * 1. The addresses that a node has named in its `bye` come first.
 * 2. Each address is taken once before any is taken twice, and none twice in a row. These rounds outlast connections,
 *    which spreads clients better than a fresh choice each time.
 * 3. With `inOrder`, the addresses are taken in the order given.
 *
 * @internal
 */
export class Addresses {
  /** This is the address of the latest attempt. */
  private _last = '';

  private _named: string[] = [];
  private _tried = new Set<string>();
  private _turn = 0; // With `inOrder`, this many of the configured addresses have been taken.

  constructor(private _nodes: string[], private _inOrder: boolean) {}

  _next(): string {
    this._last = this._choose();
    this._tried.add(this._last);
    return this._last;
  }

  /** Notes the addresses of a `bye`. */
  _prefer(named: string[]): void {
    if (named.length) this._named = named;
  }

  private _choose(): string {
    const indexIn = (urls: string[]): number => (this._inOrder ? 0 : Math.floor(Math.random() * urls.length));
    if (this._named.length) return this._named.splice(indexIn(this._named), 1)[0] as string;
    if (this._inOrder) return this._nodes[this._turn++ % this._nodes.length] as string;
    if (this._nodes.every((url) => this._tried.has(url))) this._tried.clear();
    const others = this._nodes.filter((url) => !this._tried.has(url) && url !== this._last);
    return others[indexIn(others)] ?? this._last;
  }
}
