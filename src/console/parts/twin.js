// The twin of a device: what it should be beside what it says it is, and the editor of the first.

import { change, exchange, get } from '../api.js';
import { mayOperate } from '../caller.js';
import { fill, freshId, make } from '../dom.js';
import { when } from '../format.js';
import { pieces, t } from '../i18n.js';
import { leaves, mergePatch, parse, written } from '../json.js';
import { performing } from './action.js';
import { openDialog } from './dialog.js';
import { field, form, mistake } from './form.js';
import { failure, say } from './notice.js';
import { keepingFocus, poll } from './poll.js';
import { table } from './table.js';

/** @typedef {import('../json.js').JsonObject} JsonObject */

const EVERY_S = 2;
const ROWS_MAX = 200;

/** @param {string} id */
const pathOf = (id) => `/rookery/v1/devices/${encodeURIComponent(id)}/twin`;

/**
 * The object that somebody has typed into the field `config`.
 * @param {string} text
 * @returns {JsonObject}
 */
export function typedObject(text) {
  let value;
  try {
    value = parse(text);
  } catch (error) {
    throw mistake('config', t('twin.no_json', { why: error.message }));
  }
  if (!(value instanceof Map)) throw mistake('config', t('twin.no_object'));
  return value;
}

/**
 * @param {string} id of the device
 * @param {string} part
 * @param {JsonObject} config the patch
 * @param {[string, unknown][]} more fields of the request
 */
export const patchTwin = (id, part, config, more = []) =>
  change('PATCH', pathOf(id), written(new Map([['config', config], ...more])), { part });

/**
 * Sends the stored config again. The response has the number of configs, which is 0 if none is stored.
 * @param {string} id of the device
 * @param {string} part
 * @returns {Promise<{configs?: number}>}
 */
export const resendTwin = (id, part) => change('POST', `${pathOf(id)}:resend`, { parts: [part] });

/**
 * @param {import('./last_values.js').Device} device
 * @param {AbortSignal} signal
 */
export async function twinCard(device, signal) {
  const [mark, body, parts] = [
    make('span', { role: 'status' }),
    make('div.values'),
    make('datalist', { id: freshId() }),
  ];
  let [part, shown] = ['', ''];
  const read = async () => {
    const asked = part;
    const text = await exchange('GET', pathOf(device.id), { query: { part }, signal });
    if (asked !== part || text === shown) return;
    shown = text;
    const twin = parse(text);
    const isInSync = twin.get('inSync');
    const verdict = t(isInSync ? 'twin.in_sync' : 'twin.differs');
    fill(mark, twin.get('config') && make(`span.label.${isInSync ? 'good' : 'warn'}`, verdict));
    keepingFocus(() => fill(body, comparison(twin)));
  };
  /** @param {Error} error */
  const fail = (error) => {
    shown = '';
    if (!signal.aborted) fill(body, failure(error));
  };
  const findParts = async () => {
    const query = { spaceId: device.registryId, filter: `$devices/${device.id}/#` };
    /** @type {{messages: {topic: string}[]}} */
    const { messages } = await get('/rookery/v1/messages', query, signal);
    const names = new Set(messages.map(({ topic }) => topic.split('/').slice(3).join('/')).filter(Boolean));
    fill(
      parts,
      [...names].map((value) => make('option', { value })),
    );
    fill(known, names.size > 0 && t('twin.parts', { parts: [...names].join(', ') }));
  };
  const known = make('p.hint');
  const chooser = make('input', {
    type: 'text',
    list: parts.id,
    'aria-label': t('twin.part'),
    placeholder: t('twin.part'),
    autocomplete: 'off',
    spellcheck: 'false',
    onchange: () => {
      part = chooser.value.trim();
      read().catch(fail);
    },
  });
  const warning = make('div', { role: 'alert' });
  const edited = () => Promise.all([read(), findParts()]).catch(fail);
  const open = () => edit(device.id, part, edited).catch(fail);
  await Promise.all([read(), findParts()]);
  poll(EVERY_S, signal, read);
  const editButton = mayOperate() && make('button.button.small', { onclick: open }, t('twin.edit'));
  const resend = performing(() => resendTwin(device.id, part).then(sayResent), warning);
  const resendButton = mayOperate() && make('button.button.small', { onclick: resend }, t('twin.resend'));
  const actions = make('div.actions', chooser, parts, resendButton, editButton);
  return make(
    'section.card.twin',
    make('header.head', make('div.title', make('h2', t('twin')), mark), actions),
    warning,
    body,
    known,
  );
}

/** @param {{configs?: number}} response */
const sayResent = ({ configs }) => say(t(configs > 0 ? 'twin.resent' : 'twin.not_resent'));

/** @param {JsonObject} twin */
function comparison(twin) {
  const [config, state, difference] = ['config', 'state', 'difference'].map((key) =>
    leaves(twin.get(key) ?? new Map()),
  );
  const paths = [...new Set([...difference.keys(), ...config.keys(), ...state.keys()])];
  /** @type {(values: Map<string, unknown>, path: string) => HTMLElement} */
  const value = (values, path) => make('code', values.has(path) ? written(values.get(path)) : '–');
  /** @type {{title: string, kind?: string, cell: (path: string) => unknown}[]} */
  const columns = [
    {
      title: t('twin.key'),
      kind: 'main',
      cell: (path) => [path, ' ', difference.has(path) && make('span.label.warn', t('twin.not_taken'))],
    },
    { title: t('twin.config'), cell: (path) => value(config, path) },
    { title: t('twin.state'), cell: (path) => value(state, path) },
  ];
  const sides = ['config', 'state'].filter((side) => twin.get(`${side}Time`));
  const times = sides.map((side) => [pieces(`twin.${side}_time`, { time: when(twin.get(`${side}Time`)) }), ' ']);
  return [
    paths.length ? table(t('twin'), columns, paths.slice(0, ROWS_MAX)) : make('p.soft', t('twin.none')),
    paths.length > ROWS_MAX && make('p.hint', t('sessions.more', { n: ROWS_MAX })),
    sides.filter((side) => !twin.get(side)).map((topic) => make('p.warning', t('twin.other', { topic }))),
    twin.get('stateError') && make('p.hint', `state: ${twin.get('stateError')}`),
    make('p.hint', times),
  ];
}

/**
 * In a merge patch `null` removes a key, so it cannot be stored as the value of a new one.
 * @param {unknown} before
 * @param {JsonObject} patch
 */
function rejectNewNull(before, patch) {
  for (const [key, value] of patch) {
    const isNew = !(before instanceof Map && before.has(key));
    if (value === null && isNew) throw mistake('config', t('twin.new_null', { key }));
    if (value instanceof Map) rejectNewNull(before instanceof Map && before.get(key), value);
  }
}

/**
 * The whole config is edited, and only what differs is sent: others may change other keys meanwhile.
 * @param {string} id
 * @param {string} part
 * @param {() => Promise<unknown>} edited
 */
async function edit(id, part, edited) {
  const twin = parse(await exchange('GET', pathOf(id), { query: { part } }));
  const before = twin.get('config') ?? new Map();
  const replaces = !twin.get('config') && Boolean(twin.get('configTime'));
  const control = make('textarea', { rows: '12', spellcheck: 'false', value: written(before, '  ') });
  const preview = make('code', '{}');
  control.addEventListener('input', () => {
    try {
      preview.textContent = written(mergePatch(before, typedObject(control.value)));
    } catch {
      preview.textContent = '–';
    }
  });
  /** @param {() => void} close */
  const build = (close) => {
    const act = async () => {
      const patch = mergePatch(before, typedObject(control.value));
      rejectNewNull(before, patch);
      /** @type {[string, unknown][]} */
      const whole = [
        ['replace', true],
        ['ifVersion', twin.get('configVersion')],
      ];
      if (patch.size || replaces) await patchTwin(id, part, patch, replaces ? whole : []);
      close();
      say(t(patch.size || replaces ? 'twin.saved' : 'twin.unchanged'));
      await edited();
    };
    return form(
      { action: t('save'), cancel: close, act },
      replaces && make('p.warning', t('twin.replaces')),
      field({ label: part ? `config/${part}` : 'config', name: 'config', control, hint: t('twin.edit_hint') }),
      make('div.example', make('span.hint', t('twin.patch')), preview),
    );
  };
  openDialog(t('twin.edit'), build, { wide: true });
}
