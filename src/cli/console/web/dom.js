// Builds elements. Strings only ever become text nodes and attribute values.

/** @typedef {Node | string | number | bigint | boolean | null | undefined} Leaf */
/** @typedef {Leaf | Leaf[] | unknown[]} Child Arrays are flattened. Booleans, null and undefined are left out. */

// The characters of src/platform/escape.rs.
const INVISIBLE = /[\p{Cc}\u061c\u200b\u200e\u200f\u2028-\u202e\u2060\u2066-\u2069\ufeff]/gu;
const SHORT_ESCAPES = new Map([['\n', '\\n'], ['\r', '\\r'], ['\t', '\\t']]);

/**
 * Escapes control, bidirectional and zero-width characters, except those in `kept`.
 * @param {string} text
 */
export function visible(text, kept = '') {
  return text.replace(INVISIBLE, (character) => {
    if (kept.includes(character)) return character;
    return SHORT_ESCAPES.get(character) ?? `\\u{${character.charCodeAt(0).toString(16)}}`;
  });
}

/**
 * A text node that keeps line breaks and tabs.
 * @param {string} text
 */
export const multiline = (text) => new Text(visible(text, '\n\t'));

/**
 * @param {unknown} child
 * @returns {Node[]}
 */
function nodes(child) {
  if (Array.isArray(child)) return child.flatMap(nodes);
  if (child === null || child === undefined || typeof child === 'boolean') return [];
  return [child instanceof Node ? child : new Text(visible(String(child)))];
}

/**
 * @template {HTMLElement | SVGElement} E
 * @param {E} element
 * @param {Record<string, any> | null} attributes
 * @param {Child[]} children
 */
function build(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes ?? {})) {
    if (value === null || value === undefined) continue;
    if (name.startsWith('aria-') || name === 'title') {
      element.setAttribute(name, visible(String(value)));
    } else if (value === false) {
      continue;
    } else if (name.startsWith('on')) {
      element.addEventListener(name.slice(2), value);
    } else if (name === 'style') {
      // The content security policy forbids the attribute, but not the object model.
      for (const property of Object.keys(value)) element.style.setProperty(property, value[property]);
    } else {
      element.setAttribute(name, value === true ? '' : value);
    }
  }
  element.append(...nodes(children));
  return element;
}

/**
 * Creates an element: `h('p', { class: 'muted', onclick, style: { 'max-width': '4em' } }, 'text')`.
 * @template {keyof HTMLElementTagNameMap} T
 * @param {T} tag
 * @param {Record<string, any> | null} [attributes]
 * @param {Child[]} children
 */
export const h = (tag, attributes = null, ...children) => build(document.createElement(tag), attributes, children);

/**
 * @param {keyof SVGElementTagNameMap} tag
 * @param {Record<string, any>} attributes
 * @param {Child[]} children
 */
export function svg(tag, attributes, ...children) {
  return build(document.createElementNS('http://www.w3.org/2000/svg', tag), attributes, children);
}

/**
 * Replaces the children of an element.
 * @param {Element} parent
 * @param {Child[]} children
 */
export const fill = (parent, ...children) => redraw(parent, () => children);

/**
 * Identifies a control across redraws. It includes the row, so that focus never moves to another row's "Delete".
 * @param {Element} control
 */
function identity(control) {
  const name = control.getAttribute('aria-label') ?? control.getAttribute('name') ?? control.textContent;
  return JSON.stringify([control.tagName, name, control.closest('tr')?.cells[0].textContent]);
}

/**
 * Replaces the children of an element, and keeps the keyboard focus and the scroll positions of its tables.
 * @param {Element} parent
 * @param {() => Child} draw May reuse elements that are inside `parent`.
 */
export function redraw(parent, draw) {
  const focused = parent.contains(document.activeElement) ? document.activeElement : null;
  const wanted = focused && identity(focused);
  const alike = () => [...parent.querySelectorAll(focused?.tagName ?? '*')].filter((other) => identity(other) === wanted);
  const position = focused ? alike().indexOf(focused) : -1;
  const scrolled = [...parent.querySelectorAll('.scroll')].map((box) => [box.scrollLeft, box.scrollTop]);
  parent.replaceChildren(...nodes(draw()));
  parent.querySelectorAll('.scroll').forEach((box, index) => {
    if (scrolled[index]?.some(Boolean)) box.scrollTo(scrolled[index][0], scrolled[index][1]);
  });
  const successor = focused && (focused.isConnected ? focused : alike()[position]);
  if (successor instanceof HTMLElement) successor.focus({ preventScroll: true });
}

/**
 * The current value of a colour in theme.css, such as `--accent`, for a canvas. The window receives a `themechange`
 * event when the values change.
 * @param {string} name
 */
export const color = (name) => getComputedStyle(document.documentElement).getPropertyValue(name).trim();
