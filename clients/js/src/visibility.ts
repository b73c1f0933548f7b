/** Is called when the page is hidden, shown or closed, and when its network is back. @internal */
export interface Watcher {
  _hidden(): void;
  /** The page is visible again, or it is visible and its network is back (`online`). */
  _visible(online: boolean): void;
  /** The page is hidden, and its network is back. */
  _online(): void;
  /** The page may be closed in a moment. */
  _leaving(): void;
  /** The page is back from the back/forward cache, or has just been loaded. */
  _entered(): void;
}

/** Returns whether the page is visible now, or undefined if there is no page. @internal */
export function isPageVisible(): boolean | undefined {
  const page = globalThis.document;
  return typeof page?.addEventListener === 'function' ? page.visibilityState !== 'hidden' : undefined;
}

/**
 * Listens to the events of the page. Without a page, as in Node.js and React Native, it does nothing. Returns a
 * function that removes the listeners. @internal
 */
export function watch(w: Watcher): () => void {
  const page = globalThis.document;
  if (!page?.addEventListener) return () => {};
  const visible = ({ type }: Event): void => {
    if (type === 'pageshow') w._entered();
    if (page.visibilityState !== 'hidden') w._visible(type === 'online');
    else if (type === 'visibilitychange') w._hidden();
    else if (type === 'online') w._online();
  };
  const leaving = (): void => w._leaving();
  const on: [EventTarget, string, (event: Event) => void][] = [
    [page, 'visibilitychange', visible], [globalThis as unknown as EventTarget, 'pageshow', visible],
    [globalThis as unknown as EventTarget, 'online', visible], [globalThis as unknown as EventTarget, 'pagehide', leaving],
  ];
  for (const [target, event, f] of on) target.addEventListener(event, f);
  return () => {
    for (const [target, event, f] of on) target.removeEventListener(event, f);
  };
}
