// JSON.parse rounds numbers and loses how a value was written. This module keeps the text.

// dataOf returns the text of the field `data` of an op, unchanged.
export function dataOf(frame) {
  let depth = 0, from = 0, quoted = false;
  for (const { 0: token, index } of frame.matchAll(/\\.|"data"\s*:|["{}[\],]/gs)) {
    if (token === '"') quoted = !quoted;
    else if (quoted) continue;
    else if (from && depth === 1 && (token === ',' || token === '}')) return frame.slice(from, index);
    else if (token.endsWith(':')) from ||= depth === 1 ? index + token.length : 0;
    else if (token !== ',') depth += token === '{' || token === '[' ? 1 : -1;
  }
  return '';
}

const TOKEN = /"(?:[^"\\]|\\.)*"?|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s"{}[\],:]+/gs;
const MAX_DEPTH = 12; // Deeper levels are not indented further, or a value of only brackets would fill megabytes.

/**
 * indented changes only the white space between the tokens of JSON, which may be cut off anywhere.
 * @param {string} json
 * @returns {{text: string, isName: boolean}[]} The pieces of the result. The names of fields are pieces of their own.
 */
export function indented(json) {
  const tokens = json.match(TOKEN) ?? [], pieces = [];
  let depth = 0, text = '';
  const newLine = () => `\n${'  '.repeat(Math.min(depth, MAX_DEPTH))}`;
  for (const [i, token] of tokens.entries()) {
    if (token === '{' || token === '[') {
      depth++;
      text += token + newLine();
    } else if (token === '}' || token === ']') {
      depth--;
      text += newLine() + token;
    } else if (token === ',') {
      text += token + newLine();
    } else if (tokens[i + 1] === ':') {
      pieces.push({ text, isName: false }, { text: token, isName: true });
      text = '';
    } else {
      text += token === ':' ? ': ' : token;
    }
  }
  return [...pieces, { text, isName: false }];
}
