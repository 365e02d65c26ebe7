// The dialogs that change the schema registry.

import {
  button, change, checkbox, confirmByName, field, fill, formDialog, formValues, get, h, input, navigate, notice, select, textarea,
} from '../../ui.js';
import { messages } from '../common.js';
import { FORMATS, lines, referenceLine } from './text.js';

/** @type {Record<string, string>} */
const LEVELS = {
  BACKWARD: 'A new version can read records of the previous one. Upgrade consumers first.',
  BACKWARD_TRANSITIVE: 'A new version can read records of all earlier ones. Upgrade consumers first.',
  FORWARD: 'The previous version can read records of a new one. Upgrade producers first.',
  FORWARD_TRANSITIVE: 'All earlier versions can read records of a new one. Upgrade producers first.',
  FULL: 'A new version and the previous one can read each other’s records.',
  FULL_TRANSITIVE: 'All versions can read each other’s records.',
  NONE: 'Any change is accepted, even if it breaks consumers.',
};

/** @param {string} level */
export const levelName = (level) => level[0] + level.slice(1).toLowerCase().replace('_', ' ');

/** @param {{ compatible: boolean, new_subject: boolean, problems: string[], warnings?: string[] }} result */
function checkNotice({ compatible, new_subject: isNew, problems, warnings }) {
  if (!compatible) return notice('bad', 'Not compatible', messages(problems));
  if (warnings) return notice('warn', 'Compatible, but existing values change their meaning', messages(warnings));
  return isNew ? notice('info', 'The subject has no version to compare with') : notice('ok', 'Compatible at the subject’s level');
}

/**
 * @param {string} [subject]
 * @param {import('./text.js').Schema} [base] The version to start from.
 */
export function registerSchema(subject, base) {
  const parameters = () => ({ ...formValues(form), subject: base && subject ? subject : formValues(form).subject.trim() });
  const check = async () => {
    if (!form.reportValidity()) return;
    const slot = h('div');
    // An edit removes the slot, and with it the result for the previous text.
    fill(problem, slot);
    fill(slot, await get('schemas/check', parameters()).then(checkNotice, (error) => notice('bad', messages([error.message]))));
  };
  const { form, submitButton, problem } = formDialog({
    title: base ? 'New version' : 'Register schema',
    submit: 'Register',
    wide: true,
    onsubmit: async () => {
      const values = parameters();
      const { id, version, unchanged, warnings = [] } = await change('schemas/register', values);
      navigate(['schemas', values.subject], { version });
      return unchanged ? `Version ${version} already has this schema` : [`Registered schema ${id}`, ...warnings.slice(0, 1)].join('. Warning, ');
    },
  },
  h('div', { class: 'fields' },
    field('Subject', input('subject', { required: true, value: subject, readonly: Boolean(base), placeholder: 'orders-value' })),
    field('Format', select('format', Object.entries(FORMATS), { value: base?.format }))),
  field('Schema', textarea('schema', { required: true, rows: 14, wrap: 'off', value: base && lines(base).join('\n') })),
  field('References', textarea('references', { rows: 2, value: base?.references.map(referenceLine).join('\n') }),
    'Optional, one NAME=SUBJECT:VERSION per line. The name is an Avro type, a Protobuf import or a $ref.'));
  submitButton.before(button('Check', check));
}

/** @param {string} [subject] Without it, the registry's default. */
export async function changeLevel(subject) {
  const { compatibility, inherited } = await get('schemas/level', { subject });
  const choices = Object.keys(LEVELS).map((level) => [level, levelName(level)]);
  if (subject) choices.unshift(['', 'The registry’s default']);
  const hint = h('span');
  const explain = () => fill(hint, LEVELS[control.value]);
  const control = select('level', choices, { value: inherited ? '' : compatibility, onchange: explain });
  explain();
  formDialog({
    title: subject ? 'Compatibility' : 'Default compatibility',
    submit: 'Save',
    onsubmit: ({ level }) => change('schemas/set-level', { subject, level }).then(() => 'Saved the compatibility level'),
  }, field('Level', control, hint));
}

/**
 * @param {string} subject
 * @param {{ version?: number, deleted: boolean, isLast?: boolean }} target Without a version, all of them.
 */
export function deleteSchema(subject, { version, deleted, isLast }) {
  const what = version ? `version ${version}` : 'subject';
  confirmByName({
    title: `Delete ${what}`,
    submit: 'Delete',
    name: subject,
    onsubmit: async (values) => {
      await change('schemas/delete', { subject, version, permanent: deleted || 'permanent' in values });
      navigate(version && !isLast ? ['schemas', subject] : ['schemas']);
      return `Deleted ${what}`;
    },
  }, h('div', { class: 'stack' },
    h('p', null, deleted ? 'It is soft-deleted already. ' : 'After a soft deletion, existing records stay readable. ',
      'A permanent deletion can make records unreadable, and cannot be undone.'),
    checkbox('Delete permanently', 'permanent', { checked: deleted, disabled: deleted })));
}
