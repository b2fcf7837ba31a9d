// What the messages of one topic have said: the last values, those before them, and the course of each number.

import { decoded, sizeOf, textOf } from '../bytes.js';
import { fill, make } from '../dom.js';
import { bytes } from '../format.js';
import { t } from '../i18n.js';
import { Digits, leaves, parse, written } from '../json.js';
import { Plot } from './plot.js';

/** @typedef {{topic: string, payload: string, at: string, retain?: boolean}} Message */

const PARSED_BYTES_MAX = 64 * 1024;
const [FIELDS_MAX, NUMBERS_MAX, SAMPLES_MAX, TEXT_MAX] = [100, 16, 300, 200];
const SPAN_MS_MIN = 10000;

/**
 * The values of a payload by their paths. One that is no JSON object is a single value with an empty path.
 * @param {string} payload
 * @returns {Map<string, unknown>}
 */
function valuesOf(payload) {
  const size = sizeOf(payload);
  const text = size > PARSED_BYTES_MAX ? bytes(size) : textOf(decoded(payload));
  try {
    const found = leaves(parse(text));
    if (found.size) return found;
  } catch {
    // Then it is text, or not even that.
  }
  return new Map([['', text === '' ? t('payload.empty') : (text ?? t('payload.binary', { size: bytes(size) }))]]);
}

export class Readings {
  count = 0;
  /** @type {Message} */
  message = undefined;
  /** @type {Map<string, string>} */
  values = new Map();
  /** @type {Map<string, string>} */
  before = new Map();
  /** @type {Map<string, number[][]>} */
  courses = new Map();

  /** @param {Message} message */
  take(message) {
    // A view that begins anew sends again what is stored.
    const ageMs = Date.parse(this.message?.at) - Date.parse(message.at);
    if (message.retain && (ageMs > 0 || (ageMs === 0 && message.payload === this.message.payload))) return;
    [this.message, this.before, this.values] = [message, this.values, new Map()];
    this.count += 1;
    for (const [path, value] of [...valuesOf(message.payload)].slice(0, FIELDS_MAX)) {
      const text = typeof value === 'string' ? value : written(value);
      this.values.set(path, text.length > TEXT_MAX ? `${text.slice(0, TEXT_MAX)}…` : text);
      // Larger ones would overflow the arithmetic of the axes.
      if (!(value instanceof Digits) || Math.abs(Number(text)) > 1e300) continue;
      if (!this.courses.has(path) && this.courses.size < NUMBERS_MAX) this.courses.set(path, []);
      const course = this.courses.get(path);
      // Each point has a time of its own, by which it is chosen.
      course?.push([Math.max(Date.parse(message.at) || Date.now(), (course.at(-1)?.[0] ?? 0) + 1), Number(text)]);
      if (course?.length > SAMPLES_MAX) course.shift();
    }
  }
}

/** A plot of one of several numbers, and the choice among them. It is hidden while there are none. */
export function numberPlot() {
  const plot = new Plot(t('plot'));
  const select = make('select', { 'aria-label': t('plot.number'), onchange: () => show(known) });
  const node = make(
    'div.numbers',
    { hidden: true },
    make('div.bar', make('span.strong', t('plot')), select),
    plot.node,
  );
  /** @type {Map<string, number[][]>} */
  let known = new Map();
  /** @param {Map<string, number[][]>} courses by what they are called */
  const show = (courses) => {
    const names = [...courses.keys()];
    if (JSON.stringify(names) !== JSON.stringify([...known.keys()])) {
      const chosen = courses.has(select.value) ? select.value : names[0];
      fill(
        select,
        names.map((name) => make('option', { value: name }, name)),
      ).value = chosen;
    }
    known = courses;
    node.hidden = !names.length;
    if (node.hidden) return;
    const points = [...courses.get(select.value)];
    const to = points.at(-1)[0];
    plot.show({ points, names: [select.value], from: Math.min(points[0][0], to - SPAN_MS_MIN), to });
  };
  return { node, show };
}
