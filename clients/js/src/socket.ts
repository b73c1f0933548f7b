import type { WebSocketLike } from './options.js';

/** The part of a Node.js socket that this file uses. */
interface Socket {
  address(): { address?: string; port?: number };
  once(event: string, f: () => void): void;
  destroy(): void;
  unref(): void;
}

const CLOSE_TIMEOUT_MS = 1000; // how long the server may take to answer a close

// After `close`, the WebSocket of Node.js waits for the server's close frame without a time limit, and the process
// cannot end meanwhile. It has no `terminate`. But Node.js reports the sockets that it opens, so this file can destroy
// them. In other environments it does nothing.
let sockets: Set<Socket> | undefined;
const channels = (): any => (globalThis as any).process?.getBuiltinModule?.('node:diagnostics_channel');

/**
 * Remembers all sockets that are opened from now on, because a WebSocket may take over the socket of a request.
 * @internal
 */
export function noteSockets(): void {
  if (sockets) return;
  const all = (sockets = new Set<Socket>());
  channels()?.subscribe('undici:client:connected', ({ socket }: { socket: Socket }) => {
    all.add(socket);
    socket.once('close', () => all.delete(socket));
  });
}

/**
 * Finds the socket of a new WebSocket. Call the returned function after `close`: it destroys the socket if the server
 * does not close it in time. @internal
 */
export function hold(ws: WebSocketLike): (atOnce: boolean) => void {
  let own: Pick<Socket, 'destroy' | 'unref'> | undefined = ws.terminate && { unref: () => {}, destroy: () => ws.terminate?.() }; // the package `ws` would wait 30 seconds for the server
  const off = (): unknown => channels()?.unsubscribe('undici:websocket:open', opened);
  let isShared = false;
  // The report names the WebSocket of Node.js, which the application's own class may wrap. But the one to which the
  // address belongs is open right after the report.
  const opened = ({ address, handshakeResponse }: any): void => queueMicrotask(() => {
    if (ws.readyState !== 1) return;
    isShared = !own && handshakeResponse?.status === 200; // Only HTTP/2 opens a WebSocket with this status.
    own ??= [...(sockets ?? [])].find((s) => s.address().port === address.port && s.address().address === address.address);
    off();
  });
  channels()?.subscribe('undici:websocket:open', opened);
  return (atOnce) => {
    off();
    if (isShared) {
      // Other WebSockets and requests use this socket too, so it is destroyed only if the close gets no answer.
      (setTimeout(() => ws.readyState === 3 || own?.destroy(), CLOSE_TIMEOUT_MS) as any).unref?.();
      return;
    }
    own?.unref();
    if (own) (setTimeout(() => own?.destroy(), atOnce ? 0 : CLOSE_TIMEOUT_MS) as any).unref?.();
  };
}
