// This file compares what the client sends with the patterns of the scenarios
// (clients/README.md). "$name" stands for a value that must be the same everywhere. "$_"
// fits anything, also a missing field.

// A client may send these fields with their default, or leave them out.
const defaults = { history: 0, conflate_ms: 0, ack: 'kafka', headers: {} };

const isVector = (v) => Array.isArray(v) && v.length > 0 && v.every((p) => Array.isArray(p) && p.length === 3);
const sorted = (v) => [...v].sort((a, b) => a[0] - b[0]);

// match returns null if value fits the pattern, and otherwise where and why it does not. With
// exact, a field that the pattern does not have must be missing or have its default.
export function match(pattern, value, vars, exact, path = '') {
  const differs = () => `${path || 'it'}: ${JSON.stringify(value)} is not ${JSON.stringify(pattern)}`;
  if (typeof pattern === 'string' && pattern.startsWith('$')) {
    if (pattern === '$_') return null;
    if (pattern.startsWith('$about')) return Math.abs(value - Date.now() - Number(pattern.slice('$about'.length))) <= 60_000 ? null : differs();
    if (!(pattern in vars)) {
      if (value === undefined) return `${path} is missing`;
      vars[pattern] = value;
      return null;
    }
    return match(vars[pattern], value, {}, exact, path);
  }
  if (pattern === null || typeof pattern !== 'object') return Object.is(pattern, value) ? null : differs();
  if (value === null || typeof value !== 'object' || Array.isArray(pattern) !== Array.isArray(value)) return differs();
  if (Array.isArray(pattern)) {
    if (pattern.length !== value.length) return differs();
    if (isVector(pattern) && isVector(value)) [pattern, value] = [sorted(pattern), sorted(value)];
  }
  for (const [k, p] of Object.entries(pattern)) {
    const wrong = match(p, value[k], vars, exact, `${path}.${k}`);
    if (wrong) return wrong;
  }
  if (exact && path === '') {
    for (const [k, v] of Object.entries(value)) {
      if (!(k in pattern) && JSON.stringify(v) !== JSON.stringify(defaults[k])) return `.${k} is ${JSON.stringify(v)} and should not be there`;
    }
  }
  return null;
}

// fill replaces the variables in a message of the server by their values.
export function fill(template, vars, addr) {
  if (typeof template === 'string' && template.startsWith('$')) {
    if (template.startsWith('$now')) return Date.now() + Number(template.slice(4) || 0);
    if (template.startsWith('$addr:')) return addr(template.slice(6));
    if (!(template in vars)) throw new Error(`${template} is not bound yet`);
    return vars[template];
  }
  if (Array.isArray(template)) return template.map((v) => fill(v, vars, addr));
  if (template && typeof template === 'object') return Object.fromEntries(Object.entries(template).map(([k, v]) => [k, fill(v, vars, addr)]));
  return template;
}
