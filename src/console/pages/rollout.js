// One rollout: its progress by wave, its devices, and the buttons that pause, resume, cancel and undo it.

import { change, exchange, get } from '../api.js';
import { mayEdit, setPageFolder } from '../caller.js';
import { fill, make } from '../dom.js';
import { exact, number, when } from '../format.js';
import { knows, t } from '../i18n.js';
import { parse, written } from '../json.js';
import { countFolders, nameOf, pageOf, pathOf } from '../kinds.js';
import { performing } from '../parts/action.js';
import { ask } from '../parts/dialog.js';
import { folderLine } from '../parts/folders.js';
import { choice } from '../parts/form.js';
import { failure } from '../parts/notice.js';
import { pager } from '../parts/pager.js';
import { keepingFocus, poll } from '../parts/poll.js';
import { rollBack } from '../parts/rollback.js';
import { newRollout } from '../parts/rollout_form.js';
import {
  STATUSES,
  countList,
  isRollback,
  needsAttention,
  obstacles,
  restoresOwnValues,
  rolloutLinks,
  rolloutNames,
  rolloutPath,
  rolloutWarning,
  stateLabel,
  sum,
  term,
  waveList,
} from '../parts/rollouts.js';
import { facts, table } from '../parts/table.js';
import { link } from '../router.js';

/** @typedef {import('../parts/rollouts.js').Rollout} Rollout */
/**
 * @typedef {object} Row
 * @property {string} deviceId
 * @property {string} deviceName
 * @property {string} status
 * @property {string} reason
 * @property {string} [overriddenBy]
 * @property {string} time
 * @property {number} wave
 */

const EVERY_S = 2;
const PAGE_SIZE = 25;
const NAME_CHARACTERS_MAX = 63;
// The first data format in which the server rolls back.
const ROLLBACK_FORMAT = 12;

/**
 * Skipped devices count, because a device that was disabled after its start keeps the change.
 * @param {Rollout['counts']} counts
 */
const hasChanged = (counts) => sum(counts) > counts.pending;

/**
 * The search for the devices with a status in a rollout, or with any status.
 * @param {string} name
 * @param {string} status
 */
function statusCondition(name, status) {
  const test = status === 'skipped' ? 'in ["skipped", "removed"]' : status ? `== "${status}"` : '!= ""';
  return `rollout(${JSON.stringify(name)}) ${test}`;
}

/**
 * Returns a function that redraws `place` only if its data has changed, which preserves focus and selected text.
 * @param {HTMLElement} place
 * @returns {(data: unknown, content: () => unknown) => void}
 */
function redrawer(place) {
  let shown = '';
  return (data, content) => {
    const text = JSON.stringify(data);
    if (text !== shown) keepingFocus(() => fill(place, content()));
    shown = text;
  };
}

/** @type {{title: string, kind?: string, cell: (row: Row) => unknown}[]} */
const COLUMNS = [
  {
    title: t('rollout.device'),
    kind: 'main',
    cell: ({ deviceId, deviceName }) =>
      make('a', { href: pageOf('device', deviceId), title: deviceName || deviceId }, deviceName || deviceId),
  },
  {
    title: t('status'),
    kind: 'plain.whole',
    cell: ({ status }) => [make(`span.dot.${STATUSES.includes(status) ? status : 'off'}`), term('status', status)],
  },
  {
    title: t('rollout.reason'),
    kind: 'plain',
    cell: ({ reason, overriddenBy }) => term('reason', reason) + (overriddenBy ? ` (${overriddenBy})` : ''),
  },
  { title: t('rollout.wave'), kind: 'number', cell: ({ wave }) => number(wave) },
  { title: t('audit.time'), kind: 'plain.whole.soft', cell: ({ time }) => when(time) },
];

/**
 * The devices that have one status, a page at a time. Starts with the failures.
 * @param {string} registryId
 * @param {string} name
 * @param {AbortSignal} signal
 * @param {{trail?: string[], status?: string}} kept
 */
function devicesCard(registryId, name, signal, kept) {
  const [list, trouble] = [make('div.stack'), make('div')];
  const draw = redrawer(list);
  let [trail, reads] = [kept.trail ?? [''], 0];
  const read = async () => {
    const [mine, status] = [++reads, filter.value];
    const query = { status, pageSize: PAGE_SIZE, pageToken: trail.at(-1) };
    /** @type {{devices: Row[], nextPageToken: string}} */
    const { devices, nextPageToken } = await get(`${rolloutPath(registryId, name)}/devices`, query, signal);
    if (mine !== reads) return;
    fill(trouble);
    const where = statusCondition(name, status);
    draw([devices, nextPageToken, trail, status], () => [
      devices.length ? table(t('nav.devices'), COLUMNS, devices) : make('p.soft', t('rollout.no_devices')),
      pager(trail, nextPageToken, turn),
      devices.length > 0 && make('p', make('a', { href: link('devices', { registryId, where }) }, t('rollout.search'))),
    ]);
  };
  /** @param {string[]} wanted */
  const turn = (wanted) => {
    trail = wanted;
    Object.assign(kept, { trail, status: filter.value });
    read().catch((error) => fill(trouble, failure(error)));
  };
  const options = [...STATUSES.map((status) => [status, term('status', status)]), ['', t('all')]];
  /** @type {HTMLSelectElement} */
  const filter = choice(options, kept.status ?? 'failed', { 'aria-label': t('status'), onchange: () => turn(['']) });
  const head = make('header.head', make('h2', t('nav.devices')), make('div.bar', filter));
  return { read, node: make('section.card', head, trouble, list) };
}

/**
 * @param {Rollout} rollout
 * @param {{id: string, name: string}} registry
 * @param {unknown} patch with the digits that were sent
 */
function settingsCard(rollout, registry, patch) {
  const { spec, createdTime, expiresTime, finishedTime } = rollout;
  /** @param {string} text */
  const code = (text) => text && make('code', text);
  const { command } = spec;
  const payload = command?.binaryPayload ? `Base64: ${command.binaryPayload}` : command?.payload;
  const selection = [
    [t('devices.where'), code(spec.where) || t('rollout.all_devices')],
    ...['doneWhen', 'failedWhen'].map((key) => [t(`rollout.key.${key}`), code(spec[key])]),
    [t('rollout.key.waves'), spec.waves.join(', ')],
    ...['timeout', 'watch', 'failuresMax', 'parallel'].map((key) => [t(`rollout.key.${key}`), String(spec[key])]),
  ];
  return make(
    'section.card',
    make('h2', t(command ? 'rollout.kind.command' : 'rollout.kind.config')),
    restoresOwnValues(rollout)
      ? make('p', t('rollback.own_values'))
      : make('pre.payload', { tabindex: '0' }, command ? payload : written(patch, '  ')),
    facts([
      [t('rollout.key.part'), code(spec.part)],
      [t('command.subtopic'), code(command?.subtopic)],
      [t('command.expect'), command?.reply ? t('rollout.yes') : ''],
      [t('registry'), make('a', { href: pageOf('registry', registry.id) }, nameOf(registry))],
      ...(isRollback(rollout) ? [] : selection),
      [t('created'), exact(createdTime)],
      finishedTime ? [t('rollout.finished'), exact(finishedTime)] : [t('rollout.expires'), exact(expiresTime)],
    ]),
    ['keepOpen', 'immediate'].map((key) => Boolean(spec[key]) && make('p.soft', t(`rollout.key.${key}`))),
  );
}

/**
 * @param {Rollout} rollout
 * @param {(verb: string, body?: object) => Promise<void>} control
 * @param {HTMLElement} trouble
 */
function buttons({ name, state, reason, wave, failuresExceeded }, control, trouble) {
  /** @type {(verb: string, body?: object) => (event: MouseEvent) => void} */
  const direct = (verb, body) => performing(() => control(verb, body), trouble);
  const acceptFailures = () =>
    ask({
      title: t('rollout.accept_title', { name }),
      text: t('rollout.accept_text'),
      action: t('rollout.accept'),
      act: () => control('resume', { acceptFailures: true }),
    });
  const cancel = () =>
    ask({
      title: t('rollout.cancel_title', { name }),
      text: t('rollout.cancel_text'),
      action: t('rollout.cancel'),
      act: () => control('cancel'),
    });
  const isApproval = reason === 'approval';
  const resume = isApproval ? t('rollout.approve', { n: wave + 1 }) : t('output.resume');
  const named = isApproval ? { wave: wave + 1 } : { restored: reason === 'restored' };
  const onclick = failuresExceeded ? acceptFailures : direct('resume', named);
  return [
    state === 'running' && make('button.button', { onclick: direct('pause') }, t('output.pause')),
    state === 'paused' && make('button.button', { onclick }, resume),
    ['running', 'paused'].includes(state) && make('button.button', { onclick: cancel }, t('rollout.cancel')),
  ];
}

/**
 * Such as `firmware-retry`, and then `firmware-retry-2`.
 * @param {string} name
 * @param {string} kind
 * @param {string[]} taken
 */
function freeName(name, kind, taken) {
  for (let count = 1; ; count += 1) {
    const suffix = count > 1 ? `-${kind}-${count}` : `-${kind}`;
    const proposed = name.slice(0, NAME_CHARACTERS_MAX - suffix.length) + suffix;
    if (!taken.includes(proposed)) return proposed;
  }
}

/** @param {string} path of a rollout */
async function cancelIfUnfinished(path) {
  if (!(await get(path)).finishedTime) await change('POST', `${path}:cancel`);
}

/**
 * The buttons that prepare a rollout for the failed devices or the unstarted ones, or a rollback of the changed ones.
 * @param {Rollout} rollout
 * @param {{id: string, name: string}} registry
 * @param {unknown} patch with the digits that were sent
 */
function recoveryCard(rollout, registry, patch) {
  const { name, state, spec, counts, archived, rolledBackBy, family } = rollout;
  const [status, trouble] = [`rollout(${JSON.stringify(name)})`, make('div')];
  /** @type {(kind: string, where: string, preset: import('../parts/rollout_form.js').Preset) => Promise<void>} */
  const open = async (kind, where, preset) => {
    const values = { ...preset.values, name: freeName(name, kind, await rolloutNames(registry.id)) };
    newRollout([registry], { registryId: registry.id, where }, { ...preset, values });
  };
  const { command, part, immediate } = spec;
  /** @type {(kind: string, where: string) => Promise<void>} */
  const repeat = (kind, where) => {
    const keys = ['doneWhen', 'failedWhen', 'timeout', 'watch', 'failuresMax', 'parallel', 'expires'];
    const settings = Object.fromEntries(keys.map((key) => [key, String(spec[key])]));
    const content = command
      ? { payload: command.payload, subtopic: command.subtopic, reply: command.reply }
      : { config: written(patch, '  '), part, immediate };
    const values = { ...settings, ...content, waves: spec.waves.join(', ') };
    return open(kind, where, { values, command });
  };
  const retry = () => repeat('retry', `${status} == "failed"`);
  const proceed = () => repeat('rest', `${spec.where && `(${spec.where}) && `}${status} == ""`);
  const undo = async () => {
    if ((await get('/rookery/v1/caller')).dataFormat >= ROLLBACK_FORMAT) return rollBack(registry.id, name);
    return open('rollback', `!(${status} in ["", "skipped"])`, {
      values: { part, immediate: true },
      hint: t('rollout.roll_back_text'),
      beforeStart: () => cancelIfUnfinished(rolloutPath(registry.id, name)),
    });
  };
  /** @type {(act: () => Promise<void>, text: string) => HTMLElement} */
  const button = (act, text) => make('button.button', { onclick: performing(act, trouble) }, text);
  const wasStopped = ['canceled', 'expired'].includes(state);
  const offered = isRollback(rollout)
    ? [wasStopped && button(() => rollBack(registry.id, family[0]), t('rollback.again'))]
    : [
        counts.failed > 0 && button(retry, t('rollout.retry')),
        wasStopped && !spec.bulk && button(proceed, t('rollout.proceed')),
        !command && hasChanged(counts) && button(undo, t('rollout.roll_back')),
      ];
  return (
    !archived &&
    !rolledBackBy &&
    offered.some(Boolean) &&
    make(
      'section.card',
      make('h2', t('rollout.recovery')),
      !isRollback(rollout) && make('p.soft', t('rollout.recovery_text')),
      make('div.actions.start', offered),
      trouble,
    )
  );
}

/**
 * Pending devices, and those of an archived rollout, have no record to search for.
 * @type {(rollout: Rollout) => (status: string) => string | false}
 */
const devicesWithStatus = (rollout) => (status) =>
  !rollout.archived &&
  STATUSES.includes(status) &&
  link('devices', { registryId: rollout.registryId, where: statusCondition(rollout.name, status) });

/** @param {Rollout} rollout */
const summary = (rollout) => [
  make('div.bar', stateLabel(rollout), countList(rollout.counts, devicesWithStatus(rollout))),
  knows(`rollout.advice.${rollout.reason}`) &&
    make(needsAttention(rollout) ? 'p.failure' : 'p.warning', t(`rollout.advice.${rollout.reason}`)),
  Boolean(rollout.rolledBackBy) && rolloutWarning('rollback.started', rollout.registryId, [rollout.rolledBackBy]),
  isRollback(rollout) && make('p', t('rollback.undoes'), ' ', rolloutLinks(rollout.registryId, rollout.family)),
  obstacles(rollout.finishedTime ? { ...rollout, waitingFor: [] } : rollout),
  rollout.archived && make('p.soft', t('rollout.archived')),
];

/** @param {{id: string, name: string, signal: AbortSignal, kept: object}} page */
export async function rolloutPage({ id, name, signal, kept }) {
  const path = rolloutPath(id, name);
  const [registry] = await Promise.all([get(pathOf('registry', id), {}, signal), countFolders(signal)]);
  setPageFolder(registry.folderId, signal);
  const heading = make('h1', name);
  const [actions, status, trouble] = [make('div.actions'), make('div.stack'), make('div')];
  const [waves, settings, recovery] = [make('section.card'), make('div'), make('div')];
  const drawRecovery = redrawer(recovery);
  const [drawActions, drawStatus, drawWaves, drawSettings] = [actions, status, waves, settings].map(redrawer);
  const devices = devicesCard(id, name, signal, kept);
  let reads = 0;
  const read = async () => {
    const mine = ++reads;
    const text = await exchange('GET', path, { signal });
    /** @type {Rollout} */
    const rollout = JSON.parse(text);
    if (rollout.archived) devices.node.hidden = true;
    else await devices.read();
    if (mine !== reads) return;
    const { state, reason, counts, finishedTime } = rollout;
    const controls = [state, reason, reason === 'approval' && rollout.wave, rollout.failuresExceeded];
    drawActions(controls, () => mayEdit() && buttons(rollout, control, trouble));
    const { waitingFor, errors, overriddenBy, archived, rolledBackBy } = rollout;
    drawStatus([state, reason, counts, waitingFor, errors, overriddenBy, archived, rolledBackBy], () => summary(rollout));
    drawWaves([state, rollout.wave, rollout.waves, counts], () => [
      make('h2', t('rollout.key.waves')),
      waveList(rollout, finishedTime ? undefined : rollout.wave),
    ]);
    const patch = () => parse(text).get('spec').get('config');
    const offers = [Boolean(finishedTime), counts.failed > 0, hasChanged(counts), archived, rolledBackBy];
    drawRecovery(offers, () => mayEdit() && recoveryCard(rollout, registry, patch()));
    drawSettings([finishedTime], () => settingsCard(rollout, registry, patch()));
  };
  /** @type {(verb: string, body?: object) => Promise<void>} */
  const control = async (verb, body) => {
    fill(trouble);
    await change('POST', `${path}:${verb}`, body);
    await read();
    // The button that had the focus has been replaced.
    heading.focus({ preventScroll: true });
  };
  await read();
  poll(EVERY_S, signal, read);
  const cards = [waves, devices.node, recovery, settings];
  return make('section.rollout', folderLine(), make('div.head', heading, actions), trouble, status, cards);
}
