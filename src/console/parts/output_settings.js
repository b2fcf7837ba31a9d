// The inputs of the output editor. Each one edits the setting at one path of the output, such as `postgres.table`.

import { encoded, sizeOf } from '../bytes.js';
import { make } from '../dom.js';
import { bytes } from '../format.js';
import { t } from '../i18n.js';
import { choice, field, mistake } from './form.js';
import { pairs } from './pairs.js';

/** @typedef {Record<string, any>} Settings an output in the JSON of the API */
/**
 * @typedef {object} Input
 * @property {string} path
 * @property {HTMLElement} node
 * @property {() => unknown} read gives the value or a promise of it; `undefined` leaves the setting out
 * @property {() => boolean} [isKept] whether a secret keeps its stored value
 */
/** @typedef {{label: string, hint?: string, example?: string}} Texts */

const DESCRIPTOR_BYTES_MAX = 128 * 1024;

/** @param {unknown} value */
export const isObject = (value) => typeof value === 'object' && value !== null && !Array.isArray(value);

/**
 * The name of an input in its form.
 * @param {string} path
 */
export const inputName = (path) => path.replaceAll('.', '-');

/**
 * Removes a setting, together with the objects that this leaves empty, and returns its value.
 * @param {Settings} settings
 * @param {string} path
 * @returns {any}
 */
export function take(settings, path) {
  const [key, ...rest] = path.split('.');
  const value = settings[key];
  if (rest.length === 0) {
    delete settings[key];
    return value;
  }
  const inner = isObject(value) ? take(value, rest.join('.')) : undefined;
  if (inner !== undefined && Object.keys(value).length === 0) delete settings[key];
  return inner;
}

/**
 * @param {Settings} settings
 * @param {string} path
 * @param {unknown} value
 */
export function put(settings, path, value) {
  const [key, ...rest] = path.split('.');
  if (rest.length === 0) {
    settings[key] = value;
    return;
  }
  if (!isObject(settings[key])) settings[key] = {};
  put(settings[key], rest.join('.'), value);
}

/** @type {(path: string, texts: Texts, control: HTMLElement) => HTMLElement} */
const labelled = (path, { label, hint }, control) => field({ label, name: inputName(path), hint, control });

/** Makes inputs. Each takes its setting out of `remaining`, which ends up with the settings that have no input. */
export class Inputs {
  /** @param {Settings} settings */
  constructor(settings) {
    this.remaining = structuredClone(settings);
  }

  /**
   * @param {string} path
   * @param {Texts} texts
   * @param {number} [rows] makes a text area
   * @returns {Input}
   */
  text(path, texts, rows) {
    const stored = take(this.remaining, path);
    const common = { value: stored, placeholder: texts.example, autocomplete: 'off', spellcheck: 'false' };
    const control = rows ? make('textarea', { ...common, rows }) : make('input', { ...common, type: 'text' });
    const shown = control.value;
    // An untouched value keeps its whitespace, so saving does not count as a change of the target.
    const read = () => (control.value === shown ? stored : control.value.trim() || undefined);
    return { path, node: labelled(path, texts, control), read };
  }

  /**
   * A list with one entry per line.
   * @param {string} path
   * @param {Texts} texts
   * @returns {Input}
   */
  lines(path, texts) {
    const stored = take(this.remaining, path);
    const value = stored?.join('\n') ?? '';
    const control = make('textarea', { value, rows: 2, placeholder: texts.example, spellcheck: 'false' });
    const typed = () => String(control.value).split('\n').map((line) => line.trim()).filter(Boolean);
    return { path, node: labelled(path, texts, control), read: () => (control.value === value ? stored : typed()) };
  }

  /**
   * @param {string} path
   * @param {Texts} texts `example` names the empty choice
   * @param {string[]} values
   * @returns {Input}
   */
  select(path, texts, values) {
    const stored = take(this.remaining, path) ?? '';
    const unset = texts.example ?? t('editor.default');
    const control = choice([...new Set(['', ...values, stored])].map((value) => [value, value || unset]), stored);
    return { path, node: labelled(path, texts, control), read: () => control.value || undefined };
  }

  /**
   * @param {string} path
   * @param {Texts} texts
   * @returns {Input}
   */
  checkbox(path, { label, hint }) {
    const checked = Boolean(take(this.remaining, path));
    const control = make('input', { type: 'checkbox', checked });
    const node = labelled(path, { label, hint }, control);
    node.querySelector('label').replaceWith(make('label.check', control, label));
    return { path, node, read: () => control.checked || undefined };
  }

  /**
   * The server never returns a secret, so an empty input keeps the stored one.
   * @param {string} path
   * @param {Texts} texts
   * @returns {Input}
   */
  secret(path, texts) {
    const stored = take(this.remaining, path);
    const isStored = Boolean(stored);
    const placeholder = isStored ? t('editor.secret_kept') : texts.example;
    const control = make('input', { type: 'password', autocomplete: 'new-password', placeholder });
    const remove = make('input', { type: 'checkbox' });
    const node = labelled(path, texts, control);
    if (isStored) control.after(make('label.check', remove, t('editor.secret_remove')));
    const isKept = () => isObject(stored) && !control.value && !remove.checked;
    const read = () => {
      if (control.value) return { value: control.value };
      // A header may be stored as plain text.
      return isKept() ? { keep: true } : remove.checked ? undefined : stored;
    };
    return { path, node, read, isKept };
  }

  /**
   * For targets whose address does not say whether they use TLS.
   * @param {string} target
   * @returns {Input}
   */
  tlsSwitch(target) {
    const path = `${target}.tls`;
    const isOff = this.remaining[target]?.tls === false;
    if (isOff) take(this.remaining, path);
    const control = choice([['on', t('editor.tls_on')], ['off', t('editor.tls_off')]], isOff ? 'off' : 'on');
    const read = () => (control.value === 'off' ? false : undefined);
    return { path, node: labelled(path, { label: 'TLS' }, control), read };
  }

  /** @returns {Input} */
  fields() {
    const { node, checked } = pairs({
      legend: t('editor.fields'),
      name: 'fields',
      hint: t('editor.fields_hint'),
      names: t('editor.field_name'),
      values: t('editor.expression'),
      entries: take(this.remaining, 'fields'),
      add: t('editor.add_field'),
    });
    return { path: 'fields', node, read: checked };
  }

  /** @returns {Input} */
  decode() {
    const message = this.text('decode.protobuf.message', { label: t('editor.message'), example: 'meter.Reading' });
    const stored = take(this.remaining, 'decode.protobuf.descriptor');
    if (stored) this.remaining.decode = 'protobuf';
    const texts = { label: t('editor.decode'), example: t('editor.decode_default') };
    const kind = this.select('decode', texts, ['lenient-json', 'cbor', 'protobuf']);
    const file = make('input', { type: 'file' });
    const hint = stored ? t('editor.descriptor_kept', { size: bytes(sizeOf(stored.base64)) }) : t('editor.protoc');
    const upload = labelled('descriptor', { label: t('editor.descriptor'), hint }, file);
    const protobuf = make('div.stack', upload, message.node);
    const update = () => {
      protobuf.hidden = kind.read() !== 'protobuf';
    };
    update();
    const read = async () => {
      if (kind.read() !== 'protobuf') return kind.read();
      const descriptor = file.files.length > 0 ? await descriptorOf(file.files[0]) : stored;
      if (!descriptor) throw mistake('descriptor', t('editor.required'));
      return { protobuf: { descriptor, message: message.read() ?? '' } };
    };
    return { path: 'decode', node: make('div.stack', { onchange: update }, kind.node, protobuf), read };
  }
}

/** @param {File} file */
async function descriptorOf(file) {
  if (file.size > DESCRIPTOR_BYTES_MAX)
    throw mistake('descriptor', t('editor.too_large', { size: bytes(DESCRIPTOR_BYTES_MAX) }));
  return { base64: encoded(new Uint8Array(await file.arrayBuffer())) };
}
