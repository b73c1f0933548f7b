import { once } from 'node:events';
import { connect, createServer } from 'node:net';

const TICK_MS = 100;
const BUFFER_BYTES = 8 << 20;

// throttle is a proxy with a large buffer in front of a slow downlink, so the server's socket never tells of the backlog.
export async function throttle(it, address, bytesPerSecond) {
  const [host, port] = address.split(':');
  const link = { address: '', connections: 0, mostQueued: 0 };
  const server = createServer({ noDelay: true }, (client) => {
    const node = connect({ host, port, noDelay: true, highWaterMark: BUFFER_BYTES });
    const timer = setInterval(() => {
      link.mostQueued = Math.max(link.mostQueued, node.readableLength);
      const piece = node.read(Math.min(node.readableLength, bytesPerSecond * TICK_MS / 1000));
      if (piece) client.write(piece);
    }, TICK_MS);
    const close = () => {
      clearInterval(timer);
      client.destroy();
      node.destroy();
    };
    for (const socket of [client, node]) socket.on('error', close).on('close', close);
    it.closers.push(close);
    // Browsers may open spare connections, on which they send nothing.
    client.once('data', () => link.connections++).pipe(node);
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  it.closers.push(() => server.close());
  link.address = `127.0.0.1:${server.address().port}`;
  return link;
}
