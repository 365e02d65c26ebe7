// Form controls and modal dialogs.

import { fill, h } from './dom.js';
import { button, notice, toast, whileBusy } from './widgets.js';

/** @typedef {import('./dom.js').Child} Child */
/** @typedef {(string | string[])[]} Choices Each is a value, or a value and its label. */
/** @typedef {Record<string, string>} Values By control name. A checkbox is present only if it is checked. */

let lastId = 0;

/** @param {Choices} choices */
const pairs = (choices) => choices.map((choice) => (Array.isArray(choice) ? choice : [choice, choice]));

/**
 * A control with its label: `field('Name', input('name', { required: true }))`. The class `fields` sets several
 * side by side.
 * @param {string} label
 * @param {HTMLElement} control
 * @param {Child} [hint]
 */
export function field(label, control, hint) {
  control.id = `field-${++lastId}`;
  if (hint) control.setAttribute('aria-describedby', `${control.id}-hint`);
  return h('div', { class: 'field' },
    h('label', { for: control.id }, label),
    control,
    hint && h('div', { class: 'muted small', id: `${control.id}-hint` }, hint));
}

/**
 * @param {string} name
 * @param {Record<string, unknown>} [attributes]
 */
export const input = (name, attributes) => h('input', { name, autocomplete: 'off', spellcheck: 'false', ...attributes });

/**
 * @param {string} name
 * @param {Record<string, any>} attributes
 */
export function textarea(name, { value = '', ...attributes } = {}) {
  return h('textarea', { name, rows: 4, spellcheck: 'false', ...attributes }, new Text(value));
}

/**
 * @param {string} name
 * @param {Choices} choices
 * @param {Record<string, unknown>} attributes
 */
export function select(name, choices, { value: current, ...attributes } = {}) {
  const options = pairs(choices).map(([value, label]) => h('option', { value, selected: value === String(current) }, label));
  return h('select', { name, ...attributes }, options);
}

/**
 * @param {string} label
 * @param {string} name
 * @param {Record<string, unknown>} [attributes]
 */
export function checkbox(label, name, attributes) {
  return h('label', { class: 'checkbox' }, h('input', { type: 'checkbox', name, ...attributes }), label);
}

/**
 * A row of buttons, of which one is pressed.
 * @param {string} label
 * @param {Choices} choices
 * @param {string} current
 * @param {(value: string) => void} onchange
 */
export function segmented(label, choices, current, onchange) {
  /** @type {HTMLElement[]} */
  const buttons = pairs(choices).map(([value, text], index) => {
    const onclick = () => {
      buttons.forEach((other, position) => other.setAttribute('aria-pressed', String(position === index)));
      onchange(value);
    };
    return h('button', { type: 'button', 'aria-pressed': value === current, onclick }, text);
  });
  return h('div', { class: 'segmented', role: 'group', 'aria-label': label }, buttons);
}

/** @param {HTMLFormElement} form */
export const formValues = (form) => /** @type {Values} */ (Object.fromEntries(new FormData(form)));

/**
 * Opens a modal dialog. Escape closes it, and so does leaving the view.
 * @param {{ title: string, kind?: 'wide' | 'drawer' }} options
 * @param {Child[]} children
 */
export function dialog({ title, kind }, ...children) {
  const element = h('dialog', { class: kind, 'aria-label': title });
  const close = button('Close', () => element.requestClose(), { kind: 'quiet', icon: 'close', iconOnly: true });
  fill(element, h('div', { class: 'stack' }, h('header', null, h('h2', { class: 'grow' }, title), close), children));
  element.addEventListener('close', () => element.remove());
  if (kind === 'drawer') {
    element.append(h('div', { class: 'toasts' }));
    element.addEventListener('mousedown', (event) => event.target === element && event.offsetX < 0 && element.requestClose());
  }
  element.querySelector('input:not([readonly]), select, textarea')?.setAttribute('autofocus', '');
  document.body.append(element);
  element.showModal();
  return element;
}

/**
 * @typedef {object} FormOptions
 * @property {string} title
 * @property {string} submit The label of the button.
 * @property {(values: Values) => unknown} onsubmit The dialog stays open if this throws, and shows the message, or if
 *   it returns false. A returned string is shown as a toast.
 * @property {boolean} [danger]
 * @property {boolean} [wide]
 */

/**
 * Opens a dialog with a form. `problem` holds its error, and is emptied by every edit and submission.
 * @param {FormOptions} options
 * @param {Child[]} children
 */
export function formDialog({ title, submit, onsubmit, danger, wide }, ...children) {
  const problem = h('div');
  const submitButton = h('button', { class: `button primary ${danger ? 'danger' : ''}` }, submit);
  const footer = h('footer', { class: 'row' }, button('Cancel', () => element.close()), submitButton);
  const form = h('form', { class: 'stack' }, children, problem, footer);
  const send = async () => {
    fill(problem);
    const result = await onsubmit(formValues(form));
    if (result !== false) element.close();
    if (typeof result === 'string') toast(result);
  };
  form.addEventListener('submit', (event) => {
    event.preventDefault();
    whileBusy(submitButton, send, (message) => (element.open ? fill(problem, notice('bad', message)) : toast(message, 'bad')));
  });
  // An error is about the values that were submitted.
  form.addEventListener('input', () => fill(problem));
  const element = dialog({ title, kind: wide ? 'wide' : undefined }, form);
  return { form, submitButton, problem };
}

/**
 * Opens a dialog for a deletion, which requires typing the name as it is displayed.
 * @param {FormOptions & { name: string }} options
 * @param {Child[]} consequences
 */
export function confirmByName({ name, ...options }, ...consequences) {
  const slot = h('div');
  const { form, submitButton } = formDialog({ danger: true, ...options }, h('div', null, consequences), slot);
  fill(slot, nameField(name, submitButton));
  form.confirmation.focus();
}

/**
 * Disables a button until the name is typed.
 * @param {string} name
 * @param {HTMLButtonElement} submitButton
 */
export function nameField(name, submitButton) {
  const typed = input('confirmation');
  const shown = h('code', { class: 'exact' }, name);
  const check = () => (submitButton.disabled = typed.value !== name && typed.value !== shown.textContent);
  typed.addEventListener('input', check);
  check();
  return field('Type the name to confirm', typed, shown);
}
