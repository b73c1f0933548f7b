const MAX_WARNINGS = 100;
const MAX_LENGTH = 1000;

/** Shows each warning once, although every reconnect and every render may bring it again. @internal */
export class Warnings {
  private _shown = new Set<string>();

  constructor(private _show: (warning: string) => void) {}

  /** `texts` may come from a newer node, so what is not a list of texts is skipped. */
  _add(texts: unknown, subject?: string): void {
    for (const whole of Array.isArray(texts) ? texts : []) {
      const text = typeof whole === 'string' && whole.slice(0, MAX_LENGTH);
      if (!text || this._shown.has(text) || this._shown.size > MAX_WARNINGS) continue;
      this._shown.add(text);
      const line = this._shown.size > MAX_WARNINGS ? 'Further warnings are not shown.' : (subject ? `${subject}: ` : '') + text;
      // The application may be rendering, or may not have added its listener yet. A warning may quote a key, which must
      // not control a terminal or start a line of a log.
      queueMicrotask(() => this._show(line.replace(/[^ -~\u00a0-\uffff]/g, ' ')));
    }
  }
}
