// Prints a token for alice, signed with TIDEWIRE_AUTH_JWT_SECRET (docs/authentication.md).
import { createHmac } from 'node:crypto';

const part = (value) => Buffer.from(JSON.stringify(value)).toString('base64url');

export function token(user) {
  const now = Math.floor(Date.now() / 1000);
  const permissions = { sub: ['/prices/*', `/orders/${user}/*`], pub: ['/chat/*'] };
  const text = `${part({ alg: 'HS256', typ: 'JWT' })}.${part({ sub: user, iat: now, exp: now + 3600, tidewire: permissions })}`;
  return `${text}.${createHmac('sha256', process.env.TIDEWIRE_AUTH_JWT_SECRET).update(text).digest('base64url')}`;
}

console.log(token('alice'));
