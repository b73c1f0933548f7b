// Writes the code for a subscription. Producers choose the keys in subjects, and operators paste the result into a
// shell, so every value passes through the quoting of its language.

/** @typedef {{subject: string, state?: boolean, history?: number, limit?: number, filter?: string}} Subscription */
/** @typedef {{address: string, needsToken: boolean}} Target The address is the client port's HTTP URL, without a final slash. */

/**
 * shellWord also takes backslashes out of the quotes, because within them fish reads a backslash as an escape.
 * @type {(text: string) => string}
 */
const shellWord = (text) => (/^[\w/.:-]+$/.test(text) ? text : `'${text.replace(/['\\]/g, (c) => `'\\${c}'`)}'`);

/**
 * jsLiteral also escapes what would end a script element, and characters that hide or reorder code on the screen.
 * @param {string | number | boolean} value
 * @returns {string}
 */
function jsLiteral(value) {
  return JSON.stringify(value).replace(/<(?=[/!])|[\p{C}\p{Zl}\p{Zp}]/gu, (c) => `\\u{${c.codePointAt(0).toString(16)}}`);
}

/** @type {(sub: Subscription) => string} */
const query = (sub) => String(new URLSearchParams(Object.entries(sub).map(([name, value]) => [name, String(value)]))).replaceAll('%2F', '/');

/** @type {(target: Target) => string} */
const socketURL = ({ address }) => `${address.replace(/^http/, 'ws')}/ws`;

/** @type {(target: Target) => string} */
const tokenHeader = ({ needsToken }) => (needsToken ? ' -H "Authorization: Bearer $TOKEN"' : '');

/** @type {(sub: Subscription, target: Target) => string} */
function javaScript({ subject, state, ...options }, target) {
  const fields = Object.entries(options).map(([name, value]) => `${name}: ${jsLiteral(value)}`);
  const args = jsLiteral(subject) + (fields.length ? `, { ${fields.join(', ')} }` : '');
  const reader = state
    ? [`client.list(${args}).subscribe(({ records }) => {`, '  for (const m of records.values()) console.log(m.subject, m.value);', '});']
    : [`for await (const m of client.subscribe(${args})) {`, '  console.log(m.subject, m.value);', '}'];
  return [
    "// This package is not on npm. Install it from Tidewire's repository, as clients/js/README.md says.",
    'import { Tidewire } from "tidewire";',
    '',
    `const client = new Tidewire({ nodes: [${jsLiteral(socketURL(target))}]${target.needsToken ? ', token: process.env.TOKEN' : ''} });`,
    ...reader,
  ].join('\n');
}

/** @type {(sub: Subscription, target: Target) => string} */
function tidectl(sub, target) {
  const words = ['tidectl', 'sub', '-nodes', socketURL(target)];
  if (sub.state) words.push('-state');
  if (sub.history) words.push('-history', String(sub.history));
  if (sub.filter) words.push('-filter', sub.filter);
  return (target.needsToken ? 'TIDECTL_TOKEN="$TOKEN" ' : '') + [...words, sub.subject].map(shellWord).join(' ');
}

/** @type {Record<string, {write: (sub: Subscription, target: Target) => string, note: string}>} */
export const LANGUAGES = {
  JavaScript: { write: javaScript, note: 'The client reconnects and resumes by itself.' },
  curl: {
    write: (sub, target) => `curl -sSN${tokenHeader(target)} ${shellWord(`${target.address}/sse?${query(sub)}`)}`,
    note: 'These are Server-Sent Events. A stream may cover at most 256 partitions.',
  },
  wscat: {
    write: (sub, target) => `wscat${tokenHeader(target)} -c ${shellWord(`${socketURL(target)}?${query(sub)}`)}`,
    note: 'Any WebSocket library can open the same URL.',
  },
  tidectl: { write: tidectl, note: 'It has no pages, so -state prints all keys.' },
};
