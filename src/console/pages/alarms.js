// The alarms of all registries, page by page, and the muted devices.

import { get } from '../api.js';
import { mayAssist, mayEdit, setPageSpaces } from '../caller.js';
import { fill, make } from '../dom.js';
import { t } from '../i18n.js';
import { pageOf, spaces } from '../kinds.js';
import { alarmButtons, unmuteButton } from '../parts/alarm_actions.js';
import { AlarmSelection } from '../parts/alarm_selection.js';
import {
  ALARMS_EVERY_S, MUTES_PATH, SEVERITIES, alarmDetails, alarmSince, alarmState, alarmTitle, countLinks, muteRow,
  problemList, readAlarms, ruleNames, severityLabel,
} from '../parts/alarms.js';
import { folderNote, nameWithFolder } from '../parts/folders.js';
import { choice } from '../parts/form.js';
import { failure } from '../parts/notice.js';
import { pager } from '../parts/pager.js';
import { live } from '../parts/poll.js';
import { empty, table } from '../parts/table.js';
import { go, link, note } from '../router.js';

/** @typedef {import('../parts/alarms.js').Alarm} Alarm */
/** @typedef {import('../parts/alarms.js').Mute} Mute */
/** @typedef {import('../parts/alarms.js').Refresh} Refresh */
/** @typedef {{registryId: string, name: string, severity: string, state: string, search: string}} Filters */
/** @typedef {{mutes: Mute[], nextPageToken: string}} MutePage */
/** @typedef {import('../parts/alarms.js').AlarmPage & {trail: string[], filters: Filters, muting: MutePage}} Shown */

const PAGE_SIZE = 100;
const LARGEST_PAGE_SIZE = 1000;
const SELECTED_MAX = 10000;
const TYPING_PAUSE_MS = 250;
/** `all` is the active and the pending alarms. */
const STATES = ['raised', 'acknowledged', 'pending', 'all', 'muted'];

/** @param {Filters} filters */
const queryOf = ({ state, ...rest }) => (state === 'all' ? { ...rest, includePending: true } : { ...rest, state });

/**
 * @param {Filters} filters
 * @param {AbortSignal} signal
 */
async function findAll(filters, signal) {
  /** @type {Alarm[]} */
  const found = [];
  let pageToken = '';
  do {
    const page = await readAlarms({ ...queryOf(filters), pageSize: LARGEST_PAGE_SIZE, pageToken }, signal);
    found.push(...page.alarms);
    pageToken = page.nextPageToken;
  } while (pageToken && found.length < SELECTED_MAX);
  return found;
}

/**
 * @param {Filters} filters
 * @param {string[]} trail
 * @param {AbortSignal} signal
 * @returns {Promise<Shown>}
 */
async function readPage(filters, trail, signal) {
  const { registryId, name, state } = filters;
  const [page, first, muting] = await Promise.all([
    readAlarms({ ...queryOf(filters), pageSize: PAGE_SIZE, pageToken: trail.at(-1) }, signal),
    // Only a first page has the counts and problems.
    trail.length > 1 && readAlarms({ registryId, name, pageSize: 1 }, signal),
    get(MUTES_PATH, { registryId, pageSize: state === 'muted' ? LARGEST_PAGE_SIZE : 1 }, signal),
  ]);
  // The alarms of the last page have cleared.
  if (page.alarms.length === 0 && trail.length > 1) return readPage(filters, trail.slice(0, -1), signal);
  const { counts, problems } = first || page;
  return { ...page, counts, problems, trail, filters, muting };
}

/**
 * Omits the columns for details and buttons if no row has any.
 * @param {Alarm[]} found
 * @param {AlarmSelection} selection
 * @param {Refresh} refresh
 */
function alarmTable(found, selection, refresh) {
  /** @param {Alarm} alarm */
  const device = (alarm) => [
    make(
      'div.check',
      selection.boxes.get(alarm),
      make('a', { href: pageOf('device', alarm.deviceId) }, alarm.deviceName || alarm.deviceId),
    ),
    folderNote(alarm.registryId),
  ];
  /** @param {Alarm} alarm */
  const buttons = (alarm) => mayAssist(alarm.registryId) && make('div.actions', alarmButtons([alarm], refresh));
  /** @type {{title: string, kind?: string, cell: (alarm: Alarm) => unknown}[]} */
  const columns = [
    { title: t('alarm.device'), kind: 'main', cell: device },
    { title: t('alarm'), kind: 'plain', cell: (alarm) => [alarmTitle(alarm), make('p', severityLabel(alarm))] },
    { title: t('status'), kind: 'plain', cell: (alarm) => [alarmState(alarm), make('p.hint', alarmSince(alarm))] },
  ];
  const optional = [
    { title: t('alarm.details'), kind: 'plain.fields', cell: alarmDetails },
    { title: t('alarm.actions'), kind: 'act', head: make('span.silent', t('alarm.actions')), cell: buttons },
  ];
  return table(t('nav.alarms'), [...columns, ...optional.filter(({ cell }) => found.some(cell))], found);
}

/** @param {Shown} shown */
function noAlarms({ filters: { severity, state, search }, counts, problems }) {
  if (severity || search || (state && state !== 'all')) return empty(t('alarms.no_match'), '');
  const mayHide = counts.muted > 0 || problems.length > 0;
  return mayHide ? empty(t('alarms.none_active'), '') : empty(t('alarms.none'), t('alarms.none_text'));
}

/**
 * The muted devices beside the muted alarms, and otherwise a link to them.
 * @param {Shown} shown
 * @param {Refresh} refresh
 */
function mutedDevices({ filters, muting: { mutes, nextPageToken } }, refresh) {
  const href = link('alarms', { registryId: filters.registryId, state: 'muted' });
  if (mutes.length === 0) return undefined;
  if (filters.state !== 'muted') return make('p', make('a', { href }, t('alarms.show_mutes')));
  const own = mutes.filter(({ registryId }) => mayAssist(registryId));
  return make(
    'section.card',
    make('div.bar', make('h2', t('alarms.mutes')), make('span.gap'), own.length > 1 && unmuteButton(own, refresh)),
    make('ul.rows', mutes.map((mute) => muteRow(mute, refresh, true))),
    nextPageToken && make('p.hint', t('alarms.first_mutes', { n: mutes.length })),
  );
}

/**
 * @param {Filters} filters
 * @param {{id: string, name: string}[]} registries
 * @param {(changes: Partial<Filters>) => void} narrow
 * @param {AbortSignal} signal
 */
function filterBar(filters, registries, narrow, signal) {
  /** @type {(key: keyof Filters, label: string, every: string, options: string[][]) => HTMLSelectElement} */
  const select = (key, label, every, options) => {
    const onchange = () => narrow({ [key]: node.value });
    const node = choice([['', every], ...options], filters[key], { 'aria-label': label, onchange });
    return node;
  };
  let typing = 0;
  const oninput = () => {
    clearTimeout(typing);
    typing = setTimeout(() => signal.aborted || narrow({ search: search.value.trim() }), TYPING_PAUSE_MS);
  };
  const texts = { placeholder: t('alarms.search'), 'aria-label': t('alarms.search') };
  const search = make('input', { type: 'search', value: filters.search, maxlength: 100, oninput, ...texts });
  const chosen = filters.name ? [[filters.name, filters.name]] : [];
  const rule = select('name', t('alarm.rule'), t('alarms.every_rule'), chosen);
  // The list of outputs waits for every node, so the page does not wait for it. The poll reports a failed read.
  ruleNames(filters.registryId, signal).then((names) => {
    const others = [...new Set(names)].filter((name) => name !== filters.name).sort();
    rule.append(...others.map((value) => make('option', { value }, value)));
  }, () => {});
  const owners = registries.map((it) => [it.id, nameWithFolder(it)]);
  const severities = SEVERITIES.map((it) => [it, t(`alarm.severity.${it}`)]);
  return make(
    'div.bar',
    search,
    registries.length > 1 && select('registryId', t('registry'), t('devices.every_registry'), owners),
    rule,
    select('severity', t('alarm.severity'), t('alarms.every_severity'), severities),
    select('state', t('status'), t('alarms.view.active'), STATES.map((it) => [it, t(`alarms.view.${it}`)])),
  );
}

/** @param {{query: URLSearchParams, signal: AbortSignal, kept: {trail?: string[]}}} page */
export async function alarms({ query, signal, kept }) {
  const registries = await spaces('registry', signal);
  setPageSpaces(registries, signal);
  /** @type {(key: string, values: readonly string[]) => string} */
  const oneOf = (key, values) => values.find((value) => value === query.get(key)) ?? '';
  /** @type {Filters} */
  let filters = {
    registryId: oneOf('registryId', registries.map(({ id }) => id)),
    name: query.get('name') ?? '',
    severity: oneOf('severity', SEVERITIES),
    state: oneOf('state', STATES),
    search: query.get('search') ?? '',
  };
  kept.trail ??= [''];
  const [problems, list, trouble, muted] = [make('div'), make('div'), make('div'), make('div')];
  const count = make('p.soft');
  // The filters of the alarms on the screen, which differ from `filters` until the response has arrived.
  let applied = filters;
  const selection = new AlarmSelection(() => findAll(applied, signal), () => refresh(), trouble);

  /** @param {string[]} trail */
  const turn = (trail) => {
    kept.trail = trail;
    fill(trouble);
    refresh().then(() => scrollTo(0, 0), (error) => fill(trouble, failure(error)));
  };
  /** @param {Shown} shown */
  const draw = (shown) => {
    const { alarms: found, nextPageToken, trail } = shown;
    if (JSON.stringify(shown.filters) !== JSON.stringify(applied)) selection.clear();
    applied = shown.filters;
    selection.offer(found, trail.length > 1 || Boolean(nextPageToken));
    fill(count, countLinks(shown, { registryId: applied.registryId, name: applied.name }));
    fill(problems, problemList(shown.problems));
    const rows = found.length > 0 ? alarmTable(found, selection, () => refresh()) : noAlarms(shown);
    fill(list, rows, pager(trail, nextPageToken, turn));
    fill(muted, mutedDevices(shown, () => refresh()));
  };
  /** @type {Refresh} */
  const refresh = await live(ALARMS_EVERY_S, signal, () => readPage(filters, kept.trail, signal), draw);

  /** @param {Partial<Filters>} changes */
  const narrow = (changes) => {
    filters = { ...filters, ...changes };
    // Another registry has other rules.
    if ('registryId' in changes) return go('alarms', { ...filters, name: '' });
    note('alarms', filters);
    selection.clear();
    return turn(['']);
  };
  const newRule = link('outputs', { space: filters.registryId, edit: '1', target: 'alarm' });
  return make(
    'section.alarms',
    make(
      'div.head',
      make('h1', t('nav.alarms')),
      registries.some(({ id }) => mayEdit(id)) && make('a.button.primary', { href: newRule }, t('alarms.new_rule')),
    ),
    count,
    problems,
    filterBar(filters, registries, narrow, signal),
    trouble,
    selection.node,
    list,
    muted,
  );
}
