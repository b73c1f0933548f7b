// Functions for all modules. Keys, values, headers, names and addresses are data: they are inserted as text, never as
// markup, and into elements that isolate their writing direction.

export const $ = (id) => document.getElementById(id);

/**
 * control returns a form control. Its type has only what the page uses, because it may also be a select or a button.
 * @type {(id: string) => Pick<HTMLInputElement, 'value' | 'defaultValue' | 'checked' | 'disabled'>}
 */
export const control = (id) => /** @type {HTMLInputElement} */ ($(id));

export function element(name, text, cls) {
  const e = document.createElement(name);
  if (text !== undefined) e.textContent = text;
  if (cls) e.className = cls;
  return e;
}

// data returns an element for text from users or Kafka.
export const data = (text, cls) => element('bdi', text, cls);

/**
 * hasSelection reports whether the user has selected text of an element.
 * @param {Element} e
 * @returns {boolean}
 */
export function hasSelection(e) {
  const selection = getSelection();
  const range = selection?.rangeCount ? selection.getRangeAt(0) : null;
  return range !== null && !range.collapsed && range.intersectsNode(e);
}

// put replaces only the part of a text that changes, so that a selection stays and nothing is redrawn needlessly.
export function put(e, value) {
  const text = String(value);
  const old = e.textContent;
  if (old === text) return;
  if (!old || !text) {
    e.textContent = text;
    return;
  }
  const shorter = Math.min(old.length, text.length);
  let head = 0, tail = 0;
  while (head < shorter && old[head] === text[head]) head++;
  while (head + tail < shorter && old.at(-1 - tail) === text.at(-1 - tail)) tail++;
  e.firstChild.replaceData(head, old.length - head - tail, text.slice(head, text.length - tail));
}

export function attribute(e, name, value) {
  if (e.getAttribute(name) !== String(value)) e.setAttribute(name, value);
}

// A list of elements by key. sync adds, removes and orders them. While an element of the list has the focus or a selection,
// existing elements are not moved, because a moved element would lose it.
export class Keyed {
  constructor(root, make) {
    this.root = root;
    this.make = make;
    this.rows = new Map();
  }

  sync(items, keyOf, show) {
    const keys = new Set(items.map(keyOf));
    for (const [key, row] of this.rows) {
      if (keys.has(key)) continue;
      row.root.remove();
      this.rows.delete(key);
    }
    const focused = this.root.contains(document.activeElement) || hasSelection(this.root);
    let place = this.root.firstElementChild;
    for (const [i, item] of items.entries()) {
      const key = keyOf(item, i);
      let row = this.rows.get(key);
      if (!row) {
        row = this.make(item);
        this.rows.set(key, row);
        this.root.insertBefore(row.root, place);
      } else if (row.root === place) {
        place = place.nextElementSibling;
      } else if (!focused) {
        this.root.insertBefore(row.root, place);
      }
      show(row, item);
    }
  }
}

/**
 * textList returns a function that shows texts as the items of a list.
 * @param {HTMLElement} root
 * @returns {(texts: string[]) => void}
 */
export function textList(root) {
  const rows = new Keyed(root, () => {
    const item = element('li');
    return { root: item, text: item.appendChild(data('')) };
  });
  return (texts) => rows.sync(texts.map((text, i) => ({ text, i })), ({ i }) => i, (row, { text }) => put(row.text, text));
}

// cells makes a table row with a cell for each name; numbers has the indexes of cells with numbers. On a phone the cells show the
// names, because there is no room for the table's head. The roles keep it a table for screen readers.
export function cells(names, numbers = []) {
  const root = element('tr');
  root.setAttribute('role', 'row');
  const tds = names.map((name, i) => {
    const td = root.appendChild(element('td', undefined, numbers.includes(i) ? 'n' : undefined));
    td.setAttribute('role', 'cell');
    td.dataset.name = name;
    return td.appendChild(element('bdi'));
  });
  return { root, tds, fill: (values) => values.forEach((v, i) => put(tds[i], v)) };
}

// Numbers for people.
const plain = new Intl.NumberFormat('en', { maximumFractionDigits: 0 });
export const count = (n) => plain.format(n);
export const counted = (n, thing) => `${count(n)} ${thing}${n === 1 ? '' : 's'}`;

export function rate(n) {
  if (n === null || n === undefined) return '–';
  if (n === 0) return '0';
  if (n < 10) return n.toFixed(1);
  if (n < 10000) return plain.format(n);
  if (n < 1e6) return `${(n / 1e3).toFixed(n < 1e5 ? 1 : 0)}k`;
  return `${(n / 1e6).toFixed(1)}M`;
}

export function bytes(n) {
  if (n === null || n === undefined) return '–';
  for (const unit of ['B', 'KiB', 'MiB', 'GiB']) {
    if (n < 1024) return `${n < 10 && unit !== 'B' ? n.toFixed(1) : Math.round(n)} ${unit}`;
    n /= 1024;
  }
  return `${n.toFixed(1)} TiB`;
}

export function span(seconds) {
  const s = Math.max(0, Math.floor(seconds));
  if (s < 60) return `${s} s`;
  if (s < 3600) return `${Math.floor(s / 60)} min`;
  if (s < 86400) return `${Math.floor(s / 3600)} h ${Math.floor((s % 3600) / 60)} min`;
  return `${Math.floor(s / 86400)} d ${Math.floor((s % 86400) / 3600)} h`;
}
