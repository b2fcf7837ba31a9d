// Numbers, sizes and times as people read them.

import { make } from './dom.js';
import { language, t } from './i18n.js';

const whole = new Intl.NumberFormat(language, { maximumFractionDigits: 0 });
const tenths = new Intl.NumberFormat(language, { maximumFractionDigits: 1 });
const exactTime = new Intl.DateTimeFormat(language, { dateStyle: 'medium', timeStyle: 'long', hourCycle: 'h23' });
const dayOnly = new Intl.DateTimeFormat(language, { dateStyle: 'long' });
const clockTime = new Intl.DateTimeFormat(language, { timeStyle: 'medium', hourCycle: 'h23' });
const relative = new Intl.RelativeTimeFormat(language, { numeric: 'auto' });

export const number = (value) => whole.format(value ?? 0);
export const rate = (value) => (value < 100 ? tenths : whole).format(value);
export const exact = (time) => exactTime.format(new Date(time));
export const day = (time) => dayOnly.format(new Date(time));
export const clock = (time) => clockTime.format(new Date(time));
/** The name of the local time zone, such as `GMT+2`, for lists whose times have no room for it. */
export const zone = () => exactTime.formatToParts().find(({ type }) => type === 'timeZoneName').value;

const SIZES = ['B', 'KiB', 'MiB', 'GiB', 'TiB'];

/** Bytes, such as `1.2 MiB`. */
export function bytes(count) {
  const power = count > 0 ? Math.min(Math.floor(Math.log2(count) / 10), SIZES.length - 1) : 0;
  return `${tenths.format(count / 1024 ** power)} ${SIZES[power]}`;
}

// Seconds from which on a unit is used, the largest first.
const UNITS = [
  ['year', 31536000],
  ['month', 2592000],
  ['day', 86400],
  ['hour', 3600],
  ['minute', 60],
];

function distance(time) {
  const seconds = (new Date(time) - Date.now()) / 1000;
  const unit = UNITS.find(([, length]) => Math.abs(seconds) >= length);
  if (unit) return relative.format(Math.trunc(seconds / unit[1]), unit[0]);
  return Math.abs(seconds) < 10 ? t('time.now') : relative.format(Math.trunc(seconds), 'second');
}

/** A time as its distance from now, with the exact one on hover. It stays right while the page is open. */
export function when(time, absent = '–') {
  if (!time) return absent;
  return make('time', { datetime: time, title: exact(time) }, distance(time));
}

/** A length of time in its largest unit, such as `3 days`. */
export function duration(seconds) {
  const [unit, length] = UNITS.find(([, least]) => seconds >= least) ?? ['second', 1];
  return new Intl.NumberFormat(language, { style: 'unit', unit, unitDisplay: 'long' }).format(
    Math.max(0, Math.trunc(seconds / length)),
  );
}

const lasted = (time) => duration((Date.now() - new Date(time)) / 1000);

/** How long something lasts, such as `3 days`, with its beginning on hover. */
export const howLong = (time) => make('time.lasts', { datetime: time, title: exact(time) }, lasted(time));

function updateTimes() {
  if (document.hidden) return;
  for (const node of document.querySelectorAll('time[title]')) {
    const text = node.className === 'lasts' ? lasted(node.dateTime) : distance(node.dateTime);
    if (node.textContent !== text) node.textContent = text;
  }
}

setInterval(updateTimes, 10000);
document.addEventListener('visibilitychange', updateTimes);
