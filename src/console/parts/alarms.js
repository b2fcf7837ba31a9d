// What the list of alarms, the overview and a device's page share: reading and showing alarms, mutes and problems.

import { exchange, get } from '../api.js';
import { mayAssist } from '../caller.js';
import { fill, make } from '../dom.js';
import { exact, when } from '../format.js';
import { knows, t } from '../i18n.js';
import { parse, written } from '../json.js';
import { pageOf } from '../kinds.js';
import { link } from '../router.js';
import { alarmButtons, askToMute, unmuteButton } from './alarm_actions.js';
import { OUTPUTS_PATH, outputLink } from './outputs.js';
import { labels } from './pairs.js';
import { live } from './poll.js';

/**
 * @typedef {object} Alarm
 * @property {string} id
 * @property {string} registryId
 * @property {string} deviceId
 * @property {string} deviceName
 * @property {string} name
 * @property {string} key
 * @property {Record<string, string>} labels
 * @property {string} state
 * @property {string} severity
 * @property {string} [startTime]
 * @property {string} [raisedTime]
 * @property {string} acknowledgedBy
 * @property {string} values the fields on one line; empty if there are none, or the caller may not read them
 */
/** @typedef {{critical: number, warning: number, info: number, muted: number}} Counts */
/** @typedef {{registryId: string, name: string, kind: string, message: string}} Problem */
/** @typedef {{active: number, counts?: Counts, problems: Problem[]}} Summary */
/** @typedef {Summary & {alarms: Alarm[], nextPageToken: string}} AlarmPage */
/** @typedef {import('./alarm_actions.js').Subject & {endTime: string, mutedBy: string, comment: string}} Mute */
/** @typedef {() => Promise<unknown>} Refresh */

export const ALARMS_EVERY_S = 5;
export const MUTES_PATH = '/rookery/v1/alarmMutes';
export const SEVERITIES = /** @type {const} */ (['critical', 'warning', 'info']);

const ALARMS_PATH = '/rookery/v1/alarms';
const DEVICE_PAGE_SIZE = 1000;
const PROBLEMS_SHOWN = 10;

/** @type {Record<string, string>} */
const SEVERITY_CLASSES = { critical: '.bad', warning: '.warn' };
/** @type {Record<string, string>} */
const STATE_COLOURS = { raised: 'bad', acknowledged: 'warn', cleared: 'good' };

/** @param {import('../json.js').JsonObject} [fields] */
export const fieldsText = (fields) => [...(fields ?? [])].map(([key, value]) => `${key}: ${written(value)}`).join(', ');

/**
 * The numbers in fields keep their digits.
 * @param {object} query
 * @param {AbortSignal} signal
 * @returns {Promise<AlarmPage>}
 */
export async function readAlarms(query, signal) {
  const text = await exchange('GET', ALARMS_PATH, { query, signal });
  const [page, precise] = [JSON.parse(text), parse(text).get('alarms')];
  /** @type {(alarm: Alarm, index: number) => Alarm} */
  const withValues = (alarm, index) => ({ ...alarm, values: fieldsText(precise[index].get('fields')) });
  return { ...page, alarms: page.alarms.map(withValues) };
}

/** @type {(key: string, unknown: string) => string} */
const translated = (key, unknown) => (knows(key) ? t(key) : unknown);

/** @param {Alarm} alarm */
export const severityLabel = ({ severity }) =>
  make(`span.label${SEVERITY_CLASSES[severity] ?? ''}`, translated(`alarm.severity.${severity}`, severity));

/** @param {{state: string, acknowledgedBy?: string}} alarm */
export const alarmState = ({ state, acknowledgedBy: name }) =>
  make(
    'span',
    make(`span.dot.${STATE_COLOURS[state] ?? 'off'}`),
    name ? t('alarm.acknowledged_by', { name }) : translated(`alarm.state.${state}`, state),
  );

/** @param {Alarm} alarm */
export const alarmSince = ({ raisedTime, startTime }) => when(raisedTime ?? startTime);

/** @param {{registryId: string, name: string}} alarm */
const ruleLink = ({ registryId, name }) =>
  make('a', { href: outputLink({ spaceId: registryId, name }), title: name }, name);

/** @param {Alarm} alarm */
export const alarmTitle = (alarm) => [ruleLink(alarm), alarm.key && [' ', make('code', alarm.key)]];

/**
 * Nothing if the alarm has no labels, and no fields that the caller may read.
 * @param {Pick<Alarm, 'labels' | 'values'>} alarm
 */
export function alarmDetails({ labels: entries = {}, values }) {
  const parts = [
    values && make('code.brief', { title: values }, values),
    Object.keys(entries).length > 0 && labels(entries),
  ];
  return parts.some(Boolean) && parts;
}

/**
 * The names of the alarm rules in a registry, or in all.
 * @param {string} spaceId
 * @param {AbortSignal} signal
 * @returns {Promise<string[]>}
 */
export async function ruleNames(spaceId, signal) {
  /** @type {{outputs: import('./outputs.js').Output[]}} */
  const { outputs } = await get(OUTPUTS_PATH, { spaceId }, signal);
  return outputs.filter(({ alarm }) => alarm).map(({ name }) => name);
}

/**
 * The number of active alarms, and a link for each severity and for the muted ones.
 * @param {Summary} summary
 * @param {{registryId?: string, name?: string}} scope
 */
export function countLinks({ active, counts }, scope) {
  /** @type {(filter: object, text: string) => HTMLElement} */
  const to = (filter, text) => make('a', { href: link('alarms', { ...scope, ...filter }) }, text);
  const severities = SEVERITIES.filter((severity) => counts[severity] > 0);
  const links = [
    to({}, t('alarms.active', { n: active })),
    ...severities.map((severity) => to({ severity }, t(`alarms.count.${severity}`, { n: counts[severity] }))),
    counts.muted > 0 && to({ state: 'muted' }, t('alarms.count.muted', { n: counts.muted })),
  ];
  return links.filter(Boolean).map((each, place) => [place > 0 && ' · ', each]);
}

/** @param {Problem[]} problems */
export function problemList(problems) {
  /** @param {Problem} problem */
  const line = (problem) => {
    const { kind, message } = problem;
    const text = kind === 'paused' ? t('alarm.problem.paused_text') : message;
    return make('p', ruleLink(problem), ` · ${translated(`alarm.problem.${kind}`, kind)}: ${text}`);
  };
  const more = problems.length - PROBLEMS_SHOWN;
  const lines = [problems.slice(0, PROBLEMS_SHOWN).map(line), more > 0 && make('p', t('alarms.more', { n: more }))];
  return problems.length > 0 && make('div.warning.problems', make('p.strong', t('alarms.problems')), lines);
}

/**
 * @param {Mute} mute
 * @param {Refresh} refresh
 * @param {boolean} namesDevice
 */
export function muteRow(mute, refresh, namesDevice) {
  const { registryId, deviceId, deviceName, name, endTime, mutedBy, comment } = mute;
  const device = namesDevice && [make('a.strong', { href: pageOf('device', deviceId) }, deviceName || deviceId), ' · '];
  return make(
    'li',
    make(
      'div',
      make('p', device, name ? ruleLink(mute) : t('alarms.every_rule')),
      make('p.soft', t('alarm.muted_by', { name: mutedBy, time: exact(endTime) })),
      comment && make('p', comment),
    ),
    mayAssist(registryId) && make('div.actions', unmuteButton([mute], refresh)),
  );
}

/**
 * The alarms and mutes of one device. Hidden if it has neither, unless the caller can mute it.
 * @param {{id: string, name: string, registryId: string}} device
 * @param {AbortSignal} signal
 */
export async function deviceAlarms({ id: deviceId, name: deviceName, registryId }, signal) {
  const place = make('div');
  let canMute = false;
  /** @param {Alarm} alarm */
  const row = (alarm) =>
    make(
      'li',
      make(
        'div',
        make('p', make('span.strong', alarmTitle(alarm)), ' ', severityLabel(alarm)),
        make('p', alarmState(alarm), make('span.soft', ' · ', alarmSince(alarm))),
        alarmDetails(alarm),
      ),
      make('div.actions', alarmButtons([alarm], () => refresh())),
    );
  const read = async () => {
    const query = { deviceId, pageSize: DEVICE_PAGE_SIZE };
    const [{ alarms, counts, problems }, { mutes }] = await Promise.all([
      readAlarms({ ...query, includePending: true }, signal),
      get(MUTES_PATH, query, signal),
    ]);
    const muted = counts.muted > 0 ? (await readAlarms({ ...query, state: 'muted' }, signal)).alarms : [];
    return { alarms: [...alarms, ...muted], mutes, problems, canMute };
  };
  /** @param {{alarms: Alarm[], mutes: Mute[], problems: Problem[]}} found */
  const draw = ({ alarms, mutes, problems }) => {
    place.hidden = !canMute && alarms.length + mutes.length + problems.length === 0;
    const onclick = () => askToMute([{ registryId, deviceId, deviceName, name: '' }], () => refresh());
    const muteButton = canMute && make('button.button.small', { onclick }, t('alarm.mute_device'));
    const rows = [...alarms.map(row), ...mutes.map((mute) => muteRow(mute, () => refresh(), false))];
    const head = make('div.bar', make('h2', t('nav.alarms')), make('span.gap'), muteButton);
    const list = rows.length > 0 ? make('ul.rows.kept', rows) : make('p.soft', t('alarms.none'));
    fill(place, !place.hidden && make('section.card', head, problemList(problems), list));
  };
  /** @type {Refresh} */
  const refresh = await live(ALARMS_EVERY_S, signal, read, draw);
  const offerMute = async () => {
    canMute = (await ruleNames(registryId, signal)).length > 0;
    if (canMute) await refresh();
  };
  // The list of outputs waits for every node, so the page does not wait for it. The poll reports a failed read.
  if (mayAssist(registryId)) offerMute().catch(() => {});
  return place;
}

/**
 * The numbers of alarms and the problems of rules, for the overview. Hidden while nothing is wrong.
 * @param {AbortSignal} signal
 */
export async function activeAlarms(signal) {
  const place = make('div');
  const read = async () => {
    const { active, counts, problems } = await get(ALARMS_PATH, { pageSize: 1 }, signal);
    return { active, counts, problems };
  };
  await live(ALARMS_EVERY_S, signal, read, (/** @type {Summary} */ summary) => {
    const { active, counts, problems } = summary;
    place.hidden = active + counts.muted + problems.length === 0;
    const line = make('p', make(`span.dot.${active > 0 ? 'bad' : 'off'}`), countLinks(summary, {}));
    fill(place, !place.hidden && make('section.card', make('h2', t('nav.alarms')), line, problemList(problems)));
  });
  return place;
}
