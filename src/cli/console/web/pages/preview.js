// The dialog of a change that moves offsets to a position: an offset reset, or a deletion of records.

import { field, fill, formDialog, formValues, h, input, nameField, select, table } from '../ui.js';
import { detail } from './common.js';

const PREVIEW_ROWS = 500;

export const partitionsField = () => field('Partitions', input('partitions', { placeholder: 'All, or 0, 3-5' }));

/**
 * A position, and the value that it needs.
 * @param {string} label
 * @param {string[][]} choices
 */
export function positionFields(label, choices) {
  const number = { type: 'number', min: 0, required: true };
  /** @type {Record<string, HTMLElement>} */
  const fields = {
    time: field('Local time', input('value', { type: 'datetime-local', step: 1, required: true })),
    offset: field('Offset', input('value', number)),
    back: field('Records', input('value', { ...number, min: 1 })),
  };
  const to = select('to', choices);
  const slot = h('div', null, fields[to.value]);
  to.addEventListener('input', () => fill(slot, fields[to.value]));
  return h('div', { class: 'fields' }, field(label, to), slot);
}

/** @param {Record<string, string>} values */
const position = ({ to, value }) => ({ time: `@${new Date(value).getTime()}`, offset: value, back: `-${value}` })[to] ?? to;

/** @typedef {{ partitions: any[] }} Plan */

/**
 * The first submission previews. The second applies exactly those offsets, unless a field has changed.
 * @param {object} options
 * @param {string} options.title
 * @param {import('../ui.js').Column[]} options.columns
 * @param {(values: object) => Promise<Plan>} options.preview
 * @param {(rows: any[]) => string} options.submit The label of the button that applies the plan.
 * @param {(plan: Plan) => Promise<string>} options.apply
 * @param {string} [options.name] Must be typed to confirm.
 * @param {import('../ui.js').Child[]} fields
 */
export function previewDialog({ title, columns, preview, submit, apply, name }, ...fields) {
  const result = h('div', { class: 'stack', 'aria-live': 'polite' });
  /** @type {Plan | null} */
  let planned = null;
  /** @param {Plan | null} plan */
  const show = (plan) => {
    planned = plan;
    fill(submitButton, plan ? submit(plan.partitions) : 'Preview');
    submitButton.classList.toggle('danger', Boolean(plan));
    submitButton.disabled = false;
    fill(result, plan && [
      table({ label: 'New offsets', columns }, plan.partitions.slice(0, PREVIEW_ROWS)),
      detail(plan.partitions.length > PREVIEW_ROWS && `The first ${PREVIEW_ROWS} partitions are shown.`),
      name && nameField(name, submitButton),
    ]);
  };
  const { form, submitButton } = formDialog({
    title,
    submit: 'Preview',
    wide: true,
    onsubmit: async (values) => {
      if (planned) return apply(planned);
      const plan = await preview({ ...values, to: position(values) });
      if (JSON.stringify(values) === JSON.stringify(formValues(form))) show(plan);
      return false;
    },
  }, h('div', { class: 'stack', oninput: () => show(null) }, fields), result);
  // A double click on Preview must not apply.
  submitButton.addEventListener('click', (event) => event.detail > 1 && event.preventDefault());
}
