// This file tells the users of a device apart, by the rule in "Keep users apart" of clients/README.md.

/** Has a digest of each text and number in a JWT, under a name such as `user.id`. */
type Claims = Record<string, number>;

/** What is known of a user. It is stored. @internal */
export interface Identity {
  /** The name that a node has given. */
  user?: string;
  /** The claim of the token. Earlier releases store and read only this one. */
  sub?: string;
  /** They stand in for the name without a network, and with nodes that give none. */
  claims?: Claims;
}

const USUAL_ID = /^(id|(.*[./:-])?(sub|uid|oid|user|user[._-]?id|nameid|nameidentifier))$/i;
const PER_TOKEN = ['exp', 'iat', 'nbf', 'jti'];
const MAX_DEPTH = 8;
const CONFLICT = -1; // This digest equals that of no value.

/** Returns a checksum, so that a store need not hold what a token says. All steps are exact in 53 bits. */
function digest(text: string): number {
  let sum = 0;
  for (let i = 0; i < text.length; i++) sum = (sum * 65_599 + text.charCodeAt(i)) % 68_719_476_731;
  return sum;
}

const claimsOf = (who: Identity): Claims => who.claims ?? (who.sub ? { sub: digest(who.sub) } : {});

/** Returns the claims that hold the name which a node has given. The cluster's user claim is one of them. */
function userClaims(who: Identity): string[] {
  const claims = claimsOf(who);
  const name = who.user && digest(who.user);
  return Object.keys(claims).filter((claim) => claims[claim] === name);
}

const usualClaims = (who: Identity): string[] => Object.keys(claimsOf(who)).filter((name) => USUAL_ID.test(name));

/**
 * Returns whether a token has the name of an owner whose claims an earlier release has not recorded. An integer may be
 * in any claim by chance, so the usual claims decide if there are any and the owner has no `sub`.
 */
function hasEarlierName(token: Identity, user: string, sub?: string): boolean {
  const claims = claimsOf(token);
  const usual = !sub && /^\d+$/.test(user) ? usualClaims(token) : [];
  return (usual.length ? usual : Object.keys(claims)).some((name) => claims[name] === digest(user));
}

/** Returns whether none of these claims has two values. */
function agree(names: string[], a: Identity, b: Identity): boolean {
  const [ours, theirs] = [claimsOf(a), claimsOf(b)];
  return names.every((name) => !(name in ours && name in theirs) || ours[name] === theirs[name]);
}

/** Returns whether `other` has the name of `named` in the same claims, or undefined if it lacks one of them. */
function hasName(other: Identity, named: Identity): boolean | undefined {
  const names = userClaims(named);
  if (!agree(names, named, other)) return false;
  return names.length && names.every((name) => name in claimsOf(other)) ? true : undefined;
}

/**
 * Returns false if two users differ, or if a token does not show that it belongs to the user whom a node has named.
 *
 * @internal
 */
export function isSame(older: Identity, newer: Identity): boolean {
  const names = userClaims(older);
  if (older.user && newer.user) {
    const isSameClaim = userClaims(newer).some((name) => names.includes(name));
    return (isSameClaim ? undefined : hasName(older, newer) ?? hasName(newer, older)) ?? older.user === newer.user;
  }
  if (older.user && newer.claims) {
    if (names.length) return names.some((name) => name in claimsOf(newer)) && agree(names, older, newer);
    if (!older.claims && !hasEarlierName(newer, older.user, older.sub)) return false;
  }
  return hasName(older, newer) ?? agree(usualClaims(older), older, newer);
}

/** Returns all that is known of one user. Only a token that a node has named replaces earlier claims. @internal */
export function merged(older: Identity, newer: Identity): Identity {
  const sub = newer.sub || older.sub;
  if (newer.user) return { user: newer.user, sub, claims: newer.claims ?? older.claims };
  if (older.user || !newer.claims) return { user: older.user, sub: older.sub || newer.sub, claims: older.claims };
  return { user: undefined, sub, claims: { ...newer.claims, ...claimsOf(older) } };
}

/**
 * Works like `merged`, for the tokens of one client. A claim that changes before a node has named the user may turn out
 * to be the user claim, so it matches nobody from then on.
 *
 * @internal
 */
export function followed(older: Identity, newer: Identity): Identity {
  const who = merged(older, newer);
  if (who.user || !newer.claims) return who;
  const claims = { ...who.claims };
  for (const [name, value] of Object.entries(newer.claims)) if (claims[name] !== value) claims[name] = CONFLICT;
  return { ...who, claims };
}

/** Returns whether an identity names somebody. @internal */
export const isKnown = (who: Identity): boolean => !!who.user || usualClaims(who).length > 0;

/** Returns whether an identity has nothing by which to tell it from another. @internal */
export const isBlank = (who: Identity): boolean => !isKnown(who) && !who.claims;

/** Reads a token if it is a JWT. It is not verified: it only keeps the users of one device apart. @internal */
export function identityOf(token = '', user?: string): Identity {
  try {
    const base64 = (token.split('.')[1] as string).replace(/-/g, '+').replace(/_/g, '/');
    const escaped = atob(base64).replace(/[%\x80-\xff]/g, (byte) => '%' + byte.charCodeAt(0).toString(16));
    // Numbers become text, because the parser would round those beyond 2^53.
    const exact = decodeURIComponent(escaped).replace(/"(?:[^"\\]|\\.)*"|-?\d[\d.eE+-]*/g, (part) => (part[0] === '"' ? part : `"${part}"`));
    const payload = JSON.parse(exact);
    if (typeof payload !== 'object') return { user };
    const claims: Claims = {};
    addClaims(claims, payload, '', MAX_DEPTH);
    return { user, sub: typeof payload.sub === 'string' ? payload.sub : undefined, claims };
  } catch {
    return { user };
  }
}

function addClaims(claims: Claims, object: object, prefix: string, depth: number): void {
  for (const [key, value] of Object.entries(object)) {
    const name = prefix + key;
    if (!value || Array.isArray(value) || PER_TOKEN.includes(name)) continue;
    if (typeof value === 'string') claims[name] = digest(value);
    else if (typeof value === 'object' && depth > 1) addClaims(claims, value, `${name}.`, depth - 1);
  }
}
