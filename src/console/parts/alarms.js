// What the list of alarms, the overview and a device's page share: reading alarms, their labels and their buttons.

import { change, exchange, get } from '../api.js';
import { mayOperate } from '../caller.js';
import { fill, make } from '../dom.js';
import { when } from '../format.js';
import { knows, t } from '../i18n.js';
import { parse, written } from '../json.js';
import { link } from '../router.js';
import { performing } from './action.js';
import { ask } from './dialog.js';
import { say } from './notice.js';
import { outputLink } from './outputs.js';
import { live } from './poll.js';

/**
 * @typedef {object} Alarm
 * @property {string} registryId
 * @property {string} deviceId
 * @property {string} deviceName
 * @property {string} name
 * @property {string} state
 * @property {string} severity
 * @property {string} [startTime]
 * @property {string} [raisedTime]
 * @property {string} acknowledgedBy
 * @property {string} values the fields on one line; empty if there are none, or the caller may not read them
 */
/** @typedef {{alarms: Alarm[], nextPageToken: string, active: number}} AlarmPage */
/** @typedef {() => Promise<unknown>} Refresh */

export const ALARMS_EVERY_S = 5;

const ALARMS_PATH = '/rookery/v1/alarms';
/** A device has at most one alarm for each output. */
const DEVICE_PAGE_SIZE = 1000;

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
  const [page, exact] = [JSON.parse(text), parse(text).get('alarms')];
  /** @type {(alarm: Alarm, index: number) => Alarm} */
  const withValues = (alarm, index) => ({ ...alarm, values: fieldsText(exact[index].get('fields')) });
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

/** @param {Alarm} alarm */
export const ruleLink = ({ registryId, name }) =>
  make('a', { href: outputLink({ spaceId: registryId, name }), title: name }, name);

/**
 * Nothing for a pending alarm, or if the caller may not change it.
 * @param {Alarm} alarm
 * @param {Refresh} refresh
 * @param {HTMLElement} trouble the place for an error
 */
export function alarmButtons(alarm, refresh, trouble) {
  const { registryId, deviceId, name, state } = alarm;
  if (state === 'pending' || !mayOperate(registryId)) return undefined;
  const path = `/rookery/v1/registries/${encodeURIComponent(registryId)}/alarms/${encodeURIComponent(name)}`;
  const names = { name, device: alarm.deviceName || deviceId };
  /** @param {'acknowledge' | 'clear'} verb */
  const act = async (verb) => {
    const { changed } = await change('POST', `${path}:${verb}`, { deviceIds: [deviceId] });
    say(changed ? t(`alarm.done.${verb}`, names) : t('alarm.unchanged'));
    // The change is made, and the poll reports a failed read.
    await refresh().catch(() => {});
  };
  const askToClear = () =>
    ask({
      title: t('alarm.clear_title', names),
      text: t('alarm.clear_text'),
      action: t('alarm.clear'),
      act: () => act('clear'),
      danger: false,
      spaceId: registryId,
    });
  /** @type {(text: string, onclick: (event: MouseEvent) => void) => HTMLElement} */
  const button = (text, onclick) => make('button.button.small', { onclick, 'data-key': `${name} ${deviceId}` }, text);
  return make(
    'div.actions',
    state === 'raised' && button(t('alarm.acknowledge'), performing(() => act('acknowledge'), trouble)),
    button(t('alarm.clear'), askToClear),
  );
}

/**
 * The alarms of one device. Hidden while it has none.
 * @param {{id: string}} device
 * @param {AbortSignal} signal
 */
export async function deviceAlarms({ id }, signal) {
  const [place, trouble] = [make('div'), make('div')];
  /** @param {Alarm} alarm */
  const row = (alarm) =>
    make(
      'li',
      make(
        'div',
        make('p', make('span.strong', ruleLink(alarm)), ' ', severityLabel(alarm)),
        make('p', alarmState(alarm), make('span.soft', ' · ', alarmSince(alarm))),
        alarm.values && make('p', make('code', alarm.values)),
      ),
      alarmButtons(alarm, () => refresh(), trouble),
    );
  const read = () => readAlarms({ deviceId: id, includePending: true, pageSize: DEVICE_PAGE_SIZE }, signal);
  /** @type {Refresh} */
  const refresh = await live(ALARMS_EVERY_S, signal, read, (/** @type {AlarmPage} */ { alarms }) => {
    place.hidden = alarms.length === 0;
    const card = () => make('section.card', make('h2', t('nav.alarms')), make('ul.rows', alarms.map(row)), trouble);
    fill(place, !place.hidden && card());
  });
  return place;
}

/**
 * The number of active alarms, for the overview. Hidden while there are none.
 * @param {AbortSignal} signal
 */
export async function activeAlarms(signal) {
  const place = make('div');
  const read = async () => (await get(ALARMS_PATH, { pageSize: 1 }, signal)).active;
  await live(ALARMS_EVERY_S, signal, read, (/** @type {number} */ n) => {
    place.hidden = n === 0;
    const count = make('p', make('span.dot.bad'), make('a', { href: link('alarms') }, t('alarms.active', { n })));
    fill(place, n > 0 && make('section.card', make('h2', t('nav.alarms')), count));
  });
  return place;
}
