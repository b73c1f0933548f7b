// This file tells the users of a device apart, by the rule in "Keep users apart" of clients/README.md.

/** Has a digest of each text and number in a JWT, under a name such as `user.id`. */
type Claims = Record<string, number>;

/** What is known of a user. It is stored. @internal */
export interface Identity {
  /** The name that a node has given. */
  user?: string;
  /** The claim of the token. Earlier releases store and read only this one. */
  sub?: string;
  /** The claim from which a node takes that name, if one has said so. */
  claim?: string;
  /** They stand in for the name without a network, and with nodes that give none. */
  claims?: Claims;
}

const PER_TOKEN = ['exp', 'iat', 'nbf', 'jti'];
const MAX_DEPTH = 8;
const CONFLICT = -1; // This digest equals that of no value.

/** Returns a checksum, so that a store need not hold what a token says. All steps are exact in 53 bits. */
function digest(text: string): number {
  let sum = 0;
  for (let i = 0; i < text.length; i++) sum = (sum * 65_599 + text.charCodeAt(i)) % 68_719_476_731;
  return sum;
}

/** @internal */
export const claimsOf = (who: Identity): Claims => who.claims ?? (who.sub ? { sub: digest(who.sub) } : {});

/** Returns those of these claims that hold the name `user`. */
const holding = (user: string, claims: Claims, names = Object.keys(claims)): string[] => names.filter((name) => claims[name] === digest(user));

/** Returns the claims to keep for a user whom a node has named. They are several if none is preferred. @internal */
export function keptClaims(who: Identity): string[] {
  const all = who.user ? holding(who.user, claimsOf(who)) : [];
  const one = [who.claim, 'sub'].find((name) => name && all.includes(name));
  return one ? [one] : all;
}

/** Returns false if two users differ, or a token lacks what is kept of the user whom a node has named. @internal */
export function isSame(older: Identity, newer: Identity): boolean {
  const [before, after, keptBefore, keptAfter] = [claimsOf(older), claimsOf(newer), keptClaims(older), keptClaims(newer)];
  const agree = (names: string[]): boolean | undefined => {
    const shared = names.filter((name) => name in before && name in after);
    return shared.length ? shared.every((name) => before[name] === after[name]) : undefined;
  };
  if (older.user && newer.user) {
    const isSameClaim = holding(older.user, before, keptAfter).length > 0;
    return (isSameClaim ? undefined : agree([...keptBefore, ...keptAfter])) ?? older.user === newer.user;
  }
  if (keptBefore.length && newer.claims) return !!agree(keptBefore);
  // An earlier release has stored only the name, which some claim must then hold.
  if (older.user && !older.claims && newer.claims && !holding(older.user, after).length) return false;
  return agree(keptAfter) ?? agree([older.claim ?? 'sub']) ?? true; // A node takes the name from `sub` by default.
}

/** Returns all that is known of one user. Only a token that a node has named replaces earlier claims. @internal */
export function merged(older: Identity, newer: Identity): Identity {
  const { user = older.user, claim = older.claim } = newer;
  if (newer.user) return { user, sub: newer.sub || older.sub, claim, claims: newer.claims ?? older.claims };
  const claims = user || !newer.claims ? older.claims : { ...newer.claims, ...claimsOf(older) };
  return { user, sub: older.sub || newer.sub, claim, claims };
}

/** Merges the tokens of one client. A claim that changes before a node has answered may be the user's, so it matches nobody. @internal */
export function followed(older: Identity, newer: Identity): Identity {
  const who = merged(older, newer);
  for (const [name, value] of Object.entries(newer.claims ?? {})) if (!who.user && who.claims && who.claims[name] !== value) who.claims[name] = CONFLICT;
  return who;
}

/** Returns whether an identity has nothing by which to tell it from another. @internal */
export const isBlank = (who: Identity): boolean => !who.user && !who.sub && !who.claims;

/** Reads a token if it is a JWT, and a node's answer to it. The token is not verified: it only keeps users apart. @internal */
export function identityOf(token = '', answer: Record<string, any> = {}): Identity {
  const named = { user: answer.user || undefined, claim: Array.isArray(answer.user_claim) ? answer.user_claim.join('.') : undefined };
  try {
    const base64 = (token.split('.')[1] as string).replace(/-/g, '+').replace(/_/g, '/');
    const escaped = atob(base64).replace(/[%\x80-\xff]/g, (byte) => '%' + byte.charCodeAt(0).toString(16));
    // Numbers become text, because the parser would round those beyond 2^53.
    const exact = decodeURIComponent(escaped).replace(/"(?:[^"\\]|\\.)*"|-?\d[\d.eE+-]*/g, (part) => (part[0] === '"' ? part : `"${part}"`));
    const payload = JSON.parse(exact);
    if (typeof payload !== 'object') return named;
    return { ...named, sub: typeof payload.sub === 'string' ? payload.sub : undefined, claims: Object.fromEntries(digests(payload, '', MAX_DEPTH)) };
  } catch {
    return named;
  }
}

function digests(value: unknown, name: string, depth: number): [string, number][] {
  if (!value || Array.isArray(value) || PER_TOKEN.includes(name)) return [];
  if (typeof value === 'string') return [[name, digest(value)]];
  return depth ? Object.entries(value).flatMap(([key, inner]) => digests(inner, name ? `${name}.${key}` : key, depth - 1)) : [];
}
