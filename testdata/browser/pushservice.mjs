// A push service on loopback. Backends post to it as RFC 8030 says, and Firefox listens on a WebSocket.
// It cannot read the messages. Like a real one, it accepts only those that are signed with the key of their subscription.
import { createPublicKey, randomUUID, verify } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { buffer } from 'node:stream/consumers';
import { WebSocketServer } from 'ws';

export async function pushService(it, port) {
  const origin = `http://127.0.0.1:${port}`;
  const service = { url: `ws://127.0.0.1:${port}/`, channels: new Map(), posts: 0 }; // channels has each subscription's key
  let browser;
  const send = (message) => browser.send(JSON.stringify(message));

  const server = createServer(async (request, response) => {
    service.posts++;
    const channelID = request.url.slice(1);
    const data = (await buffer(request)).toString('base64url');
    if (!service.channels.has(channelID)) return void response.writeHead(410).end();
    if (!request.headers.ttl || !isSigned(request.headers.authorization, service.channels.get(channelID), origin)) {
      it.problem(`the push service refuses a message with ${JSON.stringify(request.headers)}`);
      return void response.writeHead(401).end();
    }
    send({ messageType: 'notification', channelID, version: randomUUID(), data, headers: { encoding: request.headers['content-encoding'] } });
    response.writeHead(201).end();
  });
  new WebSocketServer({ server }).on('connection', (socket) => {
    browser = socket.on('error', () => {});
    socket.on('message', (frame) => {
      const { messageType, channelID, key, uaid = randomUUID() } = JSON.parse(frame);
      if (messageType === 'hello') send({ messageType, status: 200, uaid, use_webpush: true });
      if (messageType === 'register') service.channels.set(channelID, Buffer.from(key, 'base64url'));
      if (messageType === 'unregister') service.channels.delete(channelID);
      if (channelID) send({ messageType, status: 200, channelID, pushEndpoint: `${origin}/${channelID}` });
    });
  });
  await once(server.listen(port, '127.0.0.1'), 'listening');
  it.closers.push(() => {
    browser?.terminate();
    server.close().closeAllConnections();
  });
  return service;
}

// isSigned checks a header of RFC 8292 against the public key that the page has subscribed with.
function isSigned(authorization, point, origin) {
  const [, header, claims, signature, k] = /^vapid t=(.+)\.(.+)\.(.+), k=(.+)$/.exec(authorization) ?? [];
  if (k !== point.toString('base64url')) return false;
  const [x, y] = [point.subarray(1, 33), point.subarray(33)].map((half) => half.toString('base64url'));
  const key = createPublicKey({ format: 'jwk', key: { kty: 'EC', crv: 'P-256', x, y } });
  const { aud, exp, sub } = JSON.parse(Buffer.from(claims, 'base64url'));
  return aud === origin && exp * 1000 > Date.now() && sub.startsWith('mailto:')
    && verify('sha256', Buffer.from(`${header}.${claims}`), { key, dsaEncoding: 'ieee-p1363' }, Buffer.from(signature, 'base64url'));
}
