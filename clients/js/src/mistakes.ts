// These functions find the mistakes that TypeScript would find, for applications without it. Such calls have always
// been accepted, so each returns warnings and throws nothing.

/** This has what `typeof` may say of each option, or a list of its values. @internal */
export type Shape<T> = Record<keyof T, string | string[]>;

/** @internal */
export function optionMistakes(call: string, options: unknown, shape: Shape<Record<string, unknown>>): string[] {
  const names = Object.keys(shape);
  if (options == null) return [];
  if (typeof options !== 'object') {
    return [`${call} ignores a ${typeof options} in the place of its options. ${typeof options === 'function' ? `Use what ${call} returns.` : `Pass an object with any of ${names.join(', ')}.`}`];
  }
  return Object.entries(options).flatMap(([name, value]: [string, unknown]) => {
    if (value == null) return [];
    if (!names.includes(name)) return `${call} ignores the option "${name}". Its options are ${names.join(', ')}.`;
    const allowed = shape[name] as string | string[];
    if (Array.isArray(allowed)) return allowed.includes(value as string) ? [] : `The option "${name}" of ${call} must be ${allowed.join(' or ')}.`;
    const type = Number.isNaN(value) ? 'NaN' : typeof value;
    // An option is often left out as in `filter: isOpen && 'state=open'`.
    return value === false || allowed.includes(type) ? [] : `The option "${name}" of ${call} must be of the type ${allowed}, not ${type}.`;
  });
}

/** @internal */
export function eventMistakes(emitter: string, event: string, events: object): string[] {
  const names = Object.keys(events);
  return names.includes(event) ? [] : [`${emitter} has no event "${event}". Its events are ${names.join(', ')}.`];
}

/** Finds what a template makes of a variable that has no value yet, or is not a text. @internal */
export function subjectMistakes(subject: string): string[] {
  const part = /\/(undefined|NaN|\[object \w+\])(\/|$)/.exec(subject)?.[1];
  return part ? [`The subject has the part "${part}": check the variable that it is made of.`] : [];
}
