// Records are data: these helpers insert their contents as text, never as markup.
export const $ = (id) => document.getElementById(id);

export function element(name, text, cls) {
  const e = document.createElement(name);
  if (text !== undefined) e.textContent = text;
  if (cls) e.className = cls;
  return e;
}

/**
 * isPrintable reports whether a field of a record can be shown as text. An object would appear as [object Object], or
 * throw if it has a field toString.
 * @type {(field: unknown) => boolean}
 */
export const isPrintable = (field) => ['string', 'number', 'boolean'].includes(typeof field);

/**
 * allowClicks enables or disables a button. The attribute disabled would take the keyboard's focus away.
 * @type {(button: HTMLElement, isAllowed: boolean) => void}
 */
export function allowClicks(button, isAllowed) {
  button.setAttribute('aria-disabled', String(!isAllowed));
}

export function put(id, value) {
  const text = String(value);
  if ($(id).textContent !== text) $(id).textContent = text;
}
