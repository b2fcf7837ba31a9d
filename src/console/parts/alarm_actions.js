// Acknowledges, clears, mutes and unmutes. A request names the IDs of the alarms that the user saw, so it cannot change
// an alarm that was raised meanwhile.

import { ApiError, change } from '../api.js';
import { folderOf, mayAssist, mayOperate } from '../caller.js';
import { make } from '../dom.js';
import { duration } from '../format.js';
import { t } from '../i18n.js';
import { performing } from './action.js';
import { ask, openDialog } from './dialog.js';
import { choice, field, form } from './form.js';
import { failure, say } from './notice.js';

/** @typedef {import('./alarms.js').Alarm} Alarm */
/** @typedef {import('./alarms.js').Refresh} Refresh */
/**
 * A device and a rule. An empty `name` stands for all rules.
 * @typedef {{registryId: string, deviceId: string, deviceName: string, name: string}} Subject
 */

const IDS_PER_REQUEST = 250;
const NAMED_MAX = 5;
const HOUR_S = 3600;
const DURATIONS_S = [0.5, 1, 2, 8, 24, 7 * 24, 30 * 24].map((hours) => hours * HOUR_S);

/** @param {Subject} subject */
const deviceOf = ({ deviceName, deviceId }) => deviceName || deviceId;

/** @param {Alarm} alarm */
export const alarmNames = (alarm) => ({
  name: alarm.key ? `${alarm.name} [${alarm.key}]` : alarm.name,
  device: deviceOf(alarm),
});

/** @param {string[]} texts */
function firstFew(texts) {
  const distinct = [...new Set(texts)];
  return distinct.slice(0, NAMED_MAX).join(', ') + (distinct.length > NAMED_MAX ? ', …' : '');
}

/**
 * Sends one request for each registry, rule and 250 IDs, and returns how many things have changed.
 * @template {Subject} Item
 * @param {Item[]} items
 * @param {(item: Item) => string} idOf
 * @param {(alarms: string, name: string, ids: string[]) => Promise<{changed: number}>} send gets the registry's path
 * @param {Refresh} refresh
 */
async function sendAll(items, idOf, send, refresh) {
  let changed = 0;
  try {
    for (const group of Map.groupBy(items, ({ registryId, name }) => `${registryId}/${name}`).values()) {
      const [{ registryId, name }] = group;
      const path = `/rookery/v1/registries/${encodeURIComponent(registryId)}/alarms`;
      const ids = [...new Set(group.map(idOf))];
      for (let first = 0; first < ids.length; first += IDS_PER_REQUEST)
        changed += (await send(path, name, ids.slice(first, first + IDS_PER_REQUEST))).changed;
    }
  } finally {
    // The poll reports a failed read.
    await refresh().catch(() => {});
  }
  return changed;
}

/**
 * @param {'acknowledge' | 'clear'} verb
 * @param {Alarm[]} alarms
 * @param {Refresh} refresh
 */
async function changeAlarms(verb, alarms, refresh) {
  /** @type {(path: string, name: string, ids: string[]) => Promise<{changed: number}>} */
  const send = (path, name, ids) => change('POST', `${path}/${encodeURIComponent(name)}:${verb}`, { ids });
  const n = await sendAll(alarms, ({ id }) => id, send, refresh);
  if (n === 0) throw new ApiError(409, { message: t(alarms.length > 1 ? 'alarms.changed' : 'alarm.changed') });
  if (alarms.length === 1) return say(t(`alarm.done.${verb}`, alarmNames(alarms[0])));
  const skipped = alarms.length - n;
  return say(t(`alarms.done.${verb}`, { n }) + (skipped > 0 ? ` ${t('alarms.skipped', { n: skipped })}` : ''));
}

/**
 * @param {Alarm[]} alarms
 * @param {Refresh} refresh
 */
function askToClear(alarms, refresh) {
  const [{ length: n }, registries] = [alarms, new Set(alarms.map(({ registryId }) => registryId))];
  const names = { rules: firstFew(alarms.map(({ name }) => name)), devices: firstFew(alarms.map(deviceOf)) };
  ask({
    title: n > 1 ? t('alarms.clear_title', { n }) : t('alarm.clear_title', alarmNames(alarms[0])),
    text: t('alarm.clear_text'),
    details: n > 1 && make('p.soft', t('alarms.selected', names)),
    action: t('alarm.clear'),
    act: () => changeAlarms('clear', alarms, refresh),
    danger: false,
    spaceId: registries.size === 1 ? alarms[0].registryId : '',
  });
}

/**
 * @param {Subject[]} subjects
 * @param {Refresh} refresh
 */
export function askToMute(subjects, refresh) {
  const n = new Set(subjects.map(({ deviceId }) => deviceId)).size;
  const names = firstFew(subjects.map(({ name }) => name));
  const scopes = [names && ['own', t('alarm.mute_only', { names })], ['all', t('alarms.every_rule')]].filter(Boolean);
  const lengths = choice(DURATIONS_S.map((it) => [it, duration(it)]), HOUR_S);
  /** @param {() => void} cancel */
  const build = (cancel) => {
    /** @param {{durationS: string, scope: string, comment: string}} values */
    const act = async ({ durationS, scope, comment }) => {
      const settings = { durationS: Number(durationS), comment: comment.trim() };
      /** @type {(path: string, name: string, ids: string[]) => Promise<{changed: number}>} */
      const send = (path, name, deviceIds) => change('POST', `${path}:mute`, { name, deviceIds, ...settings });
      const muted = subjects.map((it) => (scope === 'all' ? { ...it, name: '' } : it));
      await sendAll(muted, ({ deviceId }) => deviceId, send, refresh);
      cancel();
      say(t('alarms.done.mute', { n }));
    };
    return form(
      { action: t('alarm.mute'), act, cancel },
      n > 1 && make('p.soft', firstFew(subjects.map(deviceOf))),
      make('p', t('alarm.mute_text')),
      field({ label: t('alarm.mute_for'), name: 'durationS', control: lengths }),
      field({ label: t('alarm.mute_rules'), name: 'scope', control: choice(scopes, scopes[0][0]) }),
      field({ label: t('alarm.comment'), name: 'comment', maxlength: 256 }),
    );
  };
  const title = n > 1 ? t('alarms.mute_title', { n }) : t('alarm.mute_title', { device: deviceOf(subjects[0]) });
  openDialog(title, build, { folders: subjects.map(({ registryId }) => folderOf(registryId)) });
}

/**
 * A button whose error appears in a dialog, because its row may be far from the top, or gone.
 * @param {string} text
 * @param {string} key tells the buttons of rows apart, so that the focus survives a redraw
 * @param {() => unknown} act
 */
function button(text, key, act) {
  /** @param {Error} error */
  const report = (error) => error.name === 'AbortError' || openDialog(t('alarm.not_done'), () => failure(error));
  return make('button.button.small', { onclick: performing(act, report), 'data-key': key }, text);
}

/**
 * @param {Subject[]} mutes
 * @param {Refresh} refresh
 */
export function unmuteButton(mutes, refresh) {
  /** @type {(path: string, name: string, ids: string[]) => Promise<{changed: number}>} */
  const send = (path, name, deviceIds) => change('POST', `${path}:unmute`, { name, deviceIds });
  const act = async () =>
    say(t('alarms.done.unmute', { n: await sendAll(mutes, ({ deviceId }) => deviceId, send, refresh) }));
  const text = mutes.length > 1 ? t('alarms.unmute', { n: mutes.length }) : t('alarm.unmute');
  return mutes.length > 0 && button(text, `${mutes[0].deviceId} ${mutes[0].name}`, act);
}

/**
 * The buttons that apply to any of these alarms, as far as the caller's roles allow.
 * @param {Alarm[]} alarms
 * @param {Refresh} refresh
 * @returns {HTMLElement[]}
 */
export function alarmButtons(alarms, refresh) {
  const allowed = alarms.filter(({ registryId }) => mayAssist(registryId));
  const raised = allowed.filter(({ state }) => state === 'raised');
  const clearable = allowed.filter(({ registryId }) => mayOperate(registryId));
  const key = alarms.length === 1 ? alarms[0].id : '';
  return [
    raised.length > 0 && button(t('alarm.acknowledge'), key, () => changeAlarms('acknowledge', raised, refresh)),
    allowed.length > 0 && button(t('alarm.mute'), key, () => askToMute(allowed, refresh)),
    clearable.length > 0 && button(t('alarm.clear'), key, () => askToClear(clearable, refresh)),
  ].filter(Boolean);
}
