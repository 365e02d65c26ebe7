// Produces a new record, or an existing one again. The server copies the parts that were not edited.

import { change, field, fill, formDialog, format, h, input, notice, select, session, textarea, visible } from '../ui.js';

/** @typedef {import('./records-detail.js').Data} Data */
/** @typedef {{ schema?: string, has_ids?: boolean, error?: string }} Expected What the topic's consumers expect. */
/** @typedef {{ name: string, value: Data | null }} Header */

const EDITED_BYTES_MAX = 1 << 20;
const TOO_LARGE = { disabled: true, placeholder: 'Too large to edit. It is sent unchanged.' };
/** The end of a parameter's name, by format. */
const SUFFIXES = new Map([['schema', ''], ['text', '_plain'], ['base64', '_base64']]);

/**
 * The format and the text in which a form can hold the data.
 * @param {Data | null} data
 * @param {RegExp} unsafe The characters that the control would hide or change.
 */
function editable(data, unsafe) {
  if (!data) return ['null', ''];
  const { text, base64, schema } = data;
  if (text === null) return ['base64', base64 ?? ''];
  const hasMixedLineEnds = text.includes('\r') && /\r(?!\n)|(?<!\r)\n/.test(text);
  if (schema || !(unsafe.test(text) || hasMixedLineEnds)) return [schema ? 'schema' : 'text', text];
  return ['base64', btoa(Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join(''))];
}

/**
 * @param {string} name
 * @param {Expected} expected
 */
function plainWarning(name, { schema, has_ids: hasIds, error }) {
  const remedy = session.schema_registry ? 'Open such a record, and produce it again.' : 'Start the console with --schema-registry.';
  const reason = (error && format.sentence(error))
    || (schema && `This topic's ${name}s have a schema.`)
    || (hasIds && `A recent record has a schema id. ${remedy}`);
  return reason && notice('warn', `A ${name} in plain text may break consumers`, reason);
}

/**
 * The controls of a key or a value.
 * @param {'key' | 'value'} name
 * @param {Expected} expected
 * @param {Data | null} [data] Undefined for a new record.
 */
function partEditor(name, expected, data) {
  const isKey = name === 'key';
  const schema = data?.schema ?? expected.schema;
  const isLocked = Boolean(data && (data.truncated || Number(data.size) > EDITED_BYTES_MAX));
  const encodes = Boolean(schema || expected.error);
  const isBlank = data === undefined || isLocked || (isKey && !data);
  const [kind, value] = isBlank ? [encodes ? 'schema' : 'text', ''] : editable(data, isKey ? /\p{Cc}/u : /[^\P{Cc}\t\n\r]/u);
  const attributes = { value, ...(isLocked && TOO_LARGE) };
  const control = isKey ? input(name, { placeholder: data ? '' : 'No key', ...attributes }) : textarea(name, { rows: 8, ...attributes });
  const formats = select(`${name}Format`, [
    ...(encodes ? [['schema', `JSON (${schema ?? 'with schema'})`]] : []), ['text', 'Text'], ['base64', 'Base64'],
    ...(isKey ? [] : [['null', 'Null (tombstone)']]),
  ], { value: kind, disabled: isLocked });
  const initial = control.value;
  const isKept = () => data !== undefined && control.value === initial && formats.value === kind;
  const isNull = () => formats.value === 'null' || (isKey && !control.value);
  const warning = h('div');
  const update = () => {
    control.disabled = isLocked || formats.value === 'null';
    fill(warning, formats.value === 'text' && !isNull() && !isLocked && plainWarning(name, { ...expected, schema }));
    warning.hidden = !warning.firstChild;
  };
  formats.addEventListener('change', update);
  if (isKey) control.addEventListener('input', update);
  update();
  const parameters = () => {
    if (isKept()) return { [`keep_${name}`]: true };
    // A textarea turns CRLF into LF.
    const text = value.includes('\r\n') ? control.value.replaceAll('\n', '\r\n') : control.value;
    return isNull() ? {} : { [name + SUFFIXES.get(formats.value)]: text };
  };
  const hint = data?.schema?.startsWith('protobuf') && 'An edit drops any fields that this schema does not know.';
  return { control, hint, formats, warning, isKept, parameters };
}

/** @param {Header} header */
function headerLine({ name, value }) {
  return visible(`${name}=${value ? value.text ?? `(binary ${value.base64})` : '(null)'}`);
}

/** @param {{ headers: Header[], truncated: boolean }} [source] */
function headersEditor(source) {
  const lines = source && !source.truncated ? source.headers.map(headerLine) : [];
  const rows = Math.min(lines.length + 2, 6);
  const control = textarea('headers', { rows, value: lines.join('\n'), ...(source?.truncated && TOO_LARGE) });
  const parameters = () => {
    if (source && control.value === lines.join('\n')) return { keep_headers: true };
    const unused = [...lines];
    const headers = control.value.split('\n').filter(Boolean).map((line) => {
      const keep = unused.indexOf(line);
      const [name, value] = line.split(/=(.*)/s);
      if (value === undefined) throw new Error(`The header “${line}” is not name=value`);
      if (keep < 0) return { name, value };
      unused[keep] = '';
      return { keep };
    });
    return { headers };
  };
  return { control, parameters };
}

/**
 * @param {import('../ui.js').View} view
 * @param {any} [source] The record to produce again.
 */
export async function produceDialog(view, source) {
  const { topic } = view.params;
  const expected = await view.get('records/schemas', { topic });
  const key = partEditor('key', expected.key, source?.key);
  const value = partEditor('value', expected.value, source?.value);
  const headers = headersEditor(source);
  const partition = input('partition', { type: 'number', min: 0, placeholder: 'Automatic', value: source?.partition });
  // Another key belongs to another partition. The default no longer applies once the user has typed a number.
  const followKey = () => (partition.defaultValue = key.isKept() ? source.partition : '');
  for (const control of [key.control, key.formats]) control.addEventListener('input', followKey);
  const onsubmit = async () => {
    const written = await change('records/produce', {
      topic,
      partition: partition.value ? Number(partition.value) : null,
      source: source && { topic_id: source.topic_id, partition: source.partition, offset: source.offset, timestamp_ms: source.timestamp_ms },
      ...key.parameters(),
      ...value.parameters(),
      ...headers.parameters(),
    });
    return `Produced to partition ${written.partition} at offset ${written.offset}`;
  };
  formDialog({ title: `Produce to ${topic}`, submit: 'Produce', wide: true, onsubmit },
    source && h('p', { class: 'muted' },
      `A copy of offset ${source.offset} with a new timestamp. What you do not edit keeps its exact bytes.`),
    field('Key', key.control, key.hint),
    field('Value', value.control, value.hint),
    field('Headers', headers.control, 'One name=value per line'),
    h('div', { class: 'fields' }, field('Key format', key.formats), field('Value format', value.formats), field('Partition', partition)),
    key.warning, value.warning);
}
