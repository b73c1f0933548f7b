import { once } from 'node:events';
import { createServer } from 'node:http';

// serve serves a map from paths to pages and scripts until the scenario ends, and returns the address of its root.
export async function serve(it, files) {
  const server = createServer(({ url }, response) => {
    response.writeHead(files.has(url) ? 200 : 404, { 'content-type': url.endsWith('js') ? 'text/javascript' : 'text/html' }).end(files.get(url));
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  it.closers.push(() => server.close().closeAllConnections());
  return `http://127.0.0.1:${server.address().port}/`;
}
