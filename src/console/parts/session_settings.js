// How long a registry or broker keeps the sessions of clients that are away, and what may wait for them.

import { change, get } from '../api.js';
import { mayEdit } from '../caller.js';
import { make } from '../dom.js';
import { bytes, number } from '../format.js';
import { language, t } from '../i18n.js';
import { show } from '../router.js';
import { openDialog } from './dialog.js';
import { choice, field, form, mistake } from './form.js';
import { facts } from './table.js';

/** @typedef {{messages?: number, bytes?: number, ageS?: number}} Limits An absent limit is `auto`. */
/** @typedef {'deviceQueue' | 'backendQueue'} QueueKey */
/** @typedef {{sessionExpiryS: number} & Record<QueueKey, Limits>} Settings */

/**
 * @typedef {object} Measure
 * @property {[number, string][]} units Their sizes and names, the smallest first.
 * @property {number} most
 * @property {number} [unlimited] What an empty field stands for.
 * @property {string} [placeholder] The text in an empty field, if that does not mean "no limit".
 */

/** @typedef {{node: HTMLElement, changed: () => number | undefined}} Amount */

const FOREVER_S = 2 ** 32 - 1;
const AUTO = -1;
const MAILBOX_S_MAX = 30 * 86400;

/** @type {[number, string][]} */
const SECONDS = [
  [1, 'second'],
  [60, 'minute'],
  [3600, 'hour'],
  [86400, 'day'],
];

/** @type {Measure} */
const TIME = { units: SECONDS.map(([size, unit]) => [size, t(`unit.${unit}`)]), most: FOREVER_S, unlimited: FOREVER_S };
/** @type {Measure} */
export const SIZE = {
  units: ['B', 'KiB', 'MiB', 'GiB'].map((name, power) => [1024 ** power, name]),
  most: Number.MAX_SAFE_INTEGER,
};
/** @type {Measure} */
export const COUNT = { units: [[1, '']], most: Number.MAX_SAFE_INTEGER, unlimited: 0 };

/**
 * The largest unit that a value is a multiple of.
 * @param {number} value
 * @param {[number, string][]} units
 */
const unitOf = (value, units) => units.findLast(([size]) => value % size === 0) ?? units[0];

/**
 * A time without rounding: `36 hours`.
 * @param {number} seconds
 */
function time(seconds) {
  if (seconds === FOREVER_S) return t('persistent.unlimited');
  const [size, unit] = unitOf(seconds, SECONDS);
  return new Intl.NumberFormat(language, { style: 'unit', unit, unitDisplay: 'long' }).format(seconds / size);
}

/** @param {Limits} limits */
function limitsText({ messages, bytes: size, ageS }) {
  const count = messages && t('queue.count', { n: messages });
  const age = ageS && ageS !== FOREVER_S && time(ageS);
  return [count, size ? bytes(size) : t('persistent.auto_size'), age].filter(Boolean).join(' · ');
}

/**
 * @param {'registry' | 'broker'} kind
 * @param {string} id
 * @param {AbortSignal} signal
 */
export async function sessionSettings(kind, id, signal) {
  const path = `/rookery/v1/spaces/${encodeURIComponent(id)}/settings`;
  /** @type {Settings} */
  const settings = await get(path, {}, signal);
  /** @type {[QueueKey, string][]} */
  const queues = [['deviceQueue', t(kind === 'broker' ? 'persistent.client_queue' : 'persistent.device_queue')]];
  if (kind === 'registry') queues.push(['backendQueue', t('persistent.backend_queue')]);
  const kept = [
    [t('persistent.expiry'), time(settings.sessionExpiryS)],
    ...queues.map(([key, title]) => [title, limitsText(settings[key])]),
  ];
  const button = make('button.button', { onclick: () => edit(path, settings, queues) }, t('persistent.change'));
  return make(
    'section.card',
    make('h2', t('persistent')),
    settings.sessionExpiryS > 0 ? facts(kept) : make('p.soft', t('persistent.off')),
    mayEdit() && make('div.actions.start', button),
  );
}

/**
 * Whether plain publishes to the `commands` of a registry's devices wait for them.
 * @param {string} id
 * @param {AbortSignal} signal
 */
export async function mailboxSettings(id, signal) {
  const path = `/rookery/v1/spaces/${encodeURIComponent(id)}/settings`;
  const { mailboxS = 0 } = await get(path, {}, signal);
  /** @param {() => void} close */
  const build = (close) => {
    const deadline = amount('mailboxS', t('command.deadline'), mailboxS, { units: TIME.units, most: MAILBOX_S_MAX }, 0);
    const act = async () => {
      await change('PATCH', path, { mailboxS: deadline.changed() });
      close();
      await show();
    };
    return form({ action: t('save'), cancel: close, act }, deadline.node, make('p.hint', t('mailbox.hint')));
  };
  const button = make('button.button', { onclick: () => openDialog(t('mailbox'), build) }, t('mailbox.change'));
  return make(
    'section.card',
    make('h2', t('mailbox')),
    mailboxS ? make('p', t('mailbox.on', { time: time(mailboxS) })) : make('p.soft', t('mailbox.off')),
    mayEdit() && make('div.actions.start', button),
  );
}

/**
 * The part of a request that changes one queue limit.
 * @param {string} name
 * @param {string} flag The field that sets the limit to `auto`.
 * @param {Amount} given
 */
const limit = (name, flag, given) => (given.changed() === AUTO ? { [flag]: true } : { [name]: given.changed() });

/**
 * Only what was edited is sent: somebody else may have changed the rest since the page was read.
 * @param {string} path
 * @param {Settings} settings
 * @param {[QueueKey, string][]} queues
 */
function edit(path, settings, queues) {
  const expiry = amount('sessionExpiryS', t('persistent.expiry'), settings.sessionExpiryS, TIME, 0);
  const auto = { unlimited: AUTO, placeholder: t('persistent.auto') };
  const discard = make('input', { type: 'checkbox', name: 'discard' });
  const groups = queues.map(([key, title]) => ({
    key,
    title,
    messages: amount(`${key}Messages`, t('sessions.messages'), settings[key].messages ?? AUTO, { ...COUNT, ...auto }, 0),
    size: amount(`${key}Bytes`, t('message.size'), settings[key].bytes ?? AUTO, { ...SIZE, ...auto }, 1),
    age: amount(`${key}Age`, t('persistent.age'), settings[key].ageS ?? AUTO, { ...TIME, ...auto }, 1),
  }));
  /** @param {() => void} close */
  const build = (close) => {
    const act = async () => {
      const limits = groups.map(({ key, messages, size, age }) => [
        key,
        {
          ...limit('messages', 'autoMessages', messages),
          ...limit('bytes', 'autoBytes', size),
          ...limit('ageS', 'autoAge', age),
        },
      ]);
      const changes = { sessionExpiryS: expiry.changed(), ...Object.fromEntries(limits) };
      await change('PATCH', path, { ...changes, discard: discard.checked || undefined });
      close();
      await show();
    };
    return form(
      { action: t('save'), cancel: close, act },
      expiry.node,
      make('p.hint', t('persistent.expiry_hint')),
      groups.map(({ title, messages, size, age }) =>
        make('fieldset.field', make('legend', title), make('div.amounts', messages.node, size.node, age.node)),
      ),
      make('p.hint', t('persistent.limits_hint')),
      make('label.check', discard, t('persistent.discard')),
    );
  };
  openDialog(t('persistent'), build, { wide: true });
}

/**
 * A field for a whole number with its unit.
 * @param {string} name
 * @param {string} label
 * @param {number} value
 * @param {Measure} measure
 * @param {number} least
 * @returns {Amount}
 */
export function amount(name, label, value, { units, most, unlimited, placeholder }, least) {
  const isUnlimited = value === unlimited;
  const [size] = unitOf(isUnlimited ? 0 : value, units);
  const control = make('input', {
    type: 'text',
    inputmode: 'numeric',
    autocomplete: 'off',
    value: isUnlimited ? '' : String(value / size),
    placeholder: placeholder ?? (unlimited !== undefined && t('persistent.unlimited')),
  });
  const unit = choice(units, size, { 'aria-label': t('persistent.unit', { label }) });
  const node = field({ label, name, hint: undefined, control });
  const row = make('div.amount');
  control.replaceWith(row);
  row.append(control, ...(units.length > 1 ? [unit] : []));
  const read = () => {
    const text = control.value.trim();
    if (!text && unlimited !== undefined) return unlimited;
    const given = Number(text) * Number(unit.value);
    if (/^\d+$/.test(text) && given >= least && given <= most) return given;
    throw mistake(name, t('persistent.range', { least, most: number(Math.floor(most / Number(unit.value))) }));
  };
  return { node, changed: () => (read() === value ? undefined : read()) };
}
