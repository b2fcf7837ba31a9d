// The dialog that starts a rollout: a form, and then a dry run that shows how many devices match.

import { changeOnce, trial } from '../api.js';
import { fill, make } from '../dom.js';
import { t } from '../i18n.js';
import { written } from '../json.js';
import { GENERATED_ID_PART_MIN } from './device_lookup.js';
import { countDevices } from './device_search.js';
import { openDialog } from './dialog.js';
import { nameWithFolder } from './folders.js';
import { choice, field, form, mistake, segments } from './form.js';
import { obstacles, rolloutLink, rolloutNames, rolloutPath, waveList } from './rollouts.js';
import { typedObject } from './twin.js';

/** @typedef {import('./rollouts.js').Rollout} Rollout */
/** @typedef {{registryId?: string, search?: string, where?: string, presence?: string}} DeviceSearch */
/**
 * @typedef {object} Preset
 * @property {Record<string, string | boolean>} values by the names of their fields
 * @property {Record<string, unknown>} [command] the settings of a command that the form has no fields for
 * @property {string} [hint]
 * @property {() => Promise<void>} [beforeStart]
 */

// The server's defaults, shown as placeholders.
const LIMITS = { timeout: '1h', watch: '10m', failuresMax: '1%', parallel: '1000', expires: '30d' };
const HAS_GENERATED_ID = 'device.id.startsWith("are") && size(device.id) == 20';
const CONDITIONS = { doneWhen: 'state.firmware == "2.1"', failedWhen: 'state.rejected == "2.1"' };

/**
 * Converts one term of a text search. Unlike the term, the result is case-sensitive and matches no parts of labels, so
 * it can select fewer devices, but never more.
 * @param {string} text
 */
function termExpression(text) {
  const [, key, value] = text.match(/^([^=]+)=(.*)$/) ?? [];
  const quote = JSON.stringify;
  if (!key) {
    const inId = `device.id.contains(${quote(text)})`;
    const isLong = text.length >= GENERATED_ID_PART_MIN;
    return `(device.name.contains(${quote(text)}) || ${isLong ? inId : `${inId} && !(${HAS_GENERATED_ID})`})`;
  }
  return value ? `device.labels[${quote(key)}] == ${quote(value)}` : `${quote(key)} in device.labels`;
}

/** @param {DeviceSearch} search */
function expressionOf({ search = '', where = '' }) {
  const terms = search.replaceAll(' = ', '=').split(/[ \t,]+/);
  const expressions = terms.filter(Boolean).map(termExpression);
  if (where) expressions.push(expressions.length ? `(${where})` : where);
  return expressions.join(' && ');
}

/**
 * The number of devices that a search finds in one registry.
 * @param {DeviceSearch} search
 * @param {string} registryId
 * @returns {Promise<number>}
 */
const totalOf = async (search, registryId) => (await countDevices({ ...search, registryId, countBy: 'true' })).total;

/**
 * A rollout starts each device when the device connects, so its condition cannot keep the list's online filter.
 * @param {DeviceSearch} search
 * @param {string} registryId
 */
async function rejectHiddenDevices(search, registryId) {
  if (!search.presence) return;
  const n = await totalOf({ ...search, presence: search.presence === 'ONLINE' ? 'OFFLINE' : 'ONLINE' }, registryId);
  if (n > 0) throw mistake('where', t('rollout.hidden_devices', { n }));
}

/**
 * A map, because the numbers of a patch must keep their digits.
 * @param {Record<string, string>} values the fields of the chosen kind of change, and the common fields
 * @param {Preset['command']} command
 */
function specOf(values, command) {
  const texts = ['where', 'part', ...Object.keys(CONDITIONS), ...Object.keys(LIMITS)];
  /** @type {Map<string, unknown>} */
  const spec = new Map(texts.filter((key) => values[key]?.trim()).map((key) => [key, values[key].trim()]));
  if (spec.has('parallel')) {
    if (!/^\d{1,9}$/.test(values.parallel.trim())) throw mistake('parallel', t('rollout.no_number'));
    spec.set('parallel', Number(values.parallel));
  }
  const { config, payload, subtopic, reply, waves, keepOpen, immediate } = values;
  const entered = { payload, subtopic: subtopic?.trim(), reply: Boolean(reply) };
  if (config === undefined) spec.set('command', { ...command, ...entered });
  else spec.set('config', typedObject(config));
  spec.set('waves', waves.split(/[\s,]+/).filter(Boolean));
  return spec.set('keepOpen', Boolean(keepOpen)).set('immediate', Boolean(immediate));
}

/** @type {(name: string, text: string) => HTMLElement} */
const checkbox = (name, text) => make('label.check', make('input', { type: 'checkbox', name }), text);

/**
 * The fields for a patch and for a command. A form omits the values of the disabled group.
 * @param {string} value the group to show first
 */
function changeFields(value) {
  /** @param {string} placeholder */
  const area = (placeholder) => make('textarea', { rows: '3', spellcheck: 'false', placeholder });
  const patch = area('{"firmware": "2.1"}');
  const groups = {
    config: make(
      'fieldset.stack',
      field({ label: t('twin.patch'), name: 'config', hint: t('selection.twin_hint'), control: patch }),
      field({ label: t('twin.part'), name: 'part' }),
    ),
    command: make(
      'fieldset.stack',
      field({ label: t('payload'), name: 'payload', control: area('') }),
      field({ label: t('command.subtopic'), name: 'subtopic', hint: t('command.subtopic_hint') }),
      checkbox('reply', t('command.expect')),
    ),
  };
  /** @param {string} chosen */
  const onchange = (chosen) => {
    for (const [kind, group] of Object.entries(groups)) group.hidden = group.disabled = kind !== chosen;
  };
  onchange(value);
  const options = Object.keys(groups).map((kind) => [kind, t(`rollout.kind.${kind}`)]);
  return [segments({ label: t('rollout.change'), options, value, onchange }), Object.values(groups)];
}

function optionFields() {
  /** @param {[string, string]} entry */
  const option = ([name, placeholder]) =>
    field({ label: t(`rollout.key.${name}`), name, hint: t(`rollout.hint.${name}`), placeholder });
  return make(
    'details.folded',
    make('summary', t('rollout.options')),
    make(
      'div.stack',
      Object.entries(CONDITIONS).map(option),
      make('div.amounts', Object.entries(LIMITS).map(option)),
      checkbox('keepOpen', t('rollout.key.keepOpen')),
      checkbox('immediate', t('rollout.key.immediate')),
    ),
  );
}

/**
 * The result of a dry run, with the button that starts the same rollout.
 * @param {Rollout} plan
 * @param {{registry: string, found?: number}} scope the registry's name, and the search's number of devices in it
 * @param {() => Promise<void>} act
 * @param {() => void} back
 */
function confirmation(plan, { registry, found }, act, back) {
  const { pending } = plan.counts;
  const hasShares = plan.spec.waves.some((/** @type {string} */ size) => size.endsWith('%') && size !== '100%');
  const node = form(
    { action: t('rollout.start'), act },
    make('p.sentence.strong', { tabindex: '-1' }, t('rollout.matches', { n: pending })),
    make('p', `${t('registry')}: ${registry}`),
    found !== undefined && make('p', t('rollout.search_count', { found, selected: pending })),
    make('p', plan.spec.where ? make('code', plan.spec.where) : t('rollout.all_devices')),
    obstacles(plan),
    pending === 0 && plan.spec.keepOpen && hasShares && make('p.warning', t('rollout.no_shares')),
    pending > 0 && waveList(plan),
  );
  node.querySelector('.actions').prepend(make('button.button', { onclick: back }, t('rollout.back')));
  return node;
}

/**
 * Opens the dialog, with the condition of a device search.
 * @param {{id: string, name: string, folderId?: string}[]} registries
 * @param {DeviceSearch} search
 * @param {Preset} [preset]
 */
export function newRollout(registries, search, preset = { values: {} }) {
  const place = make('div.rollout');
  const isFromSearch = !preset.values.name && Boolean(search.search || search.where || search.presence);
  /** @param {Record<string, string>} values */
  const count = async (values) => {
    const [{ registryId }, name] = [values, values.name.trim()];
    if (!registryId) throw mistake('registryId', t('rollout.no_registry'));
    // With a name, repeating a request that got no answer cannot start a second rollout.
    if (!name) throw mistake('name', t('rollout.no_name'));
    const request = new Map().set('name', name).set('spec', specOf(values, preset.command));
    // The server would answer with the existing rollout, as if it were new.
    if ((await rolloutNames(registryId)).includes(name)) throw mistake('name', t('rollout.name_taken'));
    const start = async () => {
      await preset.beforeStart?.();
      await changeOnce(rolloutPath(registryId), written(request));
      location.hash = rolloutLink(registryId, name);
    };
    const back = () => fill(place, editor).querySelector('input').focus();
    if (values.where.trim() === expressionOf(search)) await rejectHiddenDevices(search, registryId);
    const plan = await trial(rolloutPath(registryId), written(new Map(request).set('dryRun', true)));
    const found = isFromSearch ? await totalOf(search, registryId) : undefined;
    const registry = nameWithFolder(registries.find(({ id }) => id === registryId));
    fill(place, confirmation(plan, { registry, found }, start, back));
    place.querySelector('p').focus();
  };
  const options = optionFields();
  /** @param {Record<string, string>} values */
  const act = (values) =>
    count(values).catch((/** @type {Error & {fields?: {field: string}[]}} */ error) => {
      // An error must not be hidden among the collapsed options.
      const names = (error.fields ?? []).map((violation) => violation.field.split('.').at(-1));
      if (names.some((name) => name in LIMITS || name in CONDITIONS)) options.setAttribute('open', '');
      throw error;
    });
  const choices = registries.map((registry) => [registry.id, nameWithFolder(registry)]);
  if (choices.length > 1) choices.unshift(['', '']);
  const registry = choice(choices, search.registryId || choices[0][0]);
  /** @type {HTMLElement} */
  const editor = form(
    { action: t('rollout.count'), act, cancel: () => place.closest('dialog').close() },
    make(
      'div.amounts',
      field({ label: t('name'), name: 'name', placeholder: 'firmware-2-1', maxlength: '63' }),
      field({ label: t('registry'), name: 'registryId', control: registry }),
    ),
    field({ label: t('devices.where'), name: 'where', hint: t('rollout.hint.where'), value: expressionOf(search) }),
    Boolean(search.presence) && make('p.warning', t('rollout.presence_ignored')),
    Boolean(preset.hint) && make('p.warning', preset.hint),
    changeFields(preset.command ? 'command' : 'config'),
    field({ label: t('rollout.key.waves'), name: 'waves', hint: t('rollout.hint.waves'), placeholder: '1, 10%, 100%' }),
    options,
  );
  for (const [name, value] of Object.entries(preset.values)) {
    /** @type {HTMLInputElement} */
    const input = editor.querySelector(`[name=${name}]`);
    if (typeof value === 'boolean') input.checked = value;
    else input.value = value;
  }
  openDialog(t('rollout.new'), () => fill(place, editor), { wide: true });
}
