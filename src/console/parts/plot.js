// Values over time, with axes. A pointer or the arrow keys choose the point whose values are written above it.

import { drawing, fill, make } from '../dom.js';
import { exact } from '../format.js';
import { language, t } from '../i18n.js';

/** @typedef {number[]} Point The time in milliseconds, then one value for each line. */
/**
 * @typedef {object} Course
 * @property {Point[]} points The oldest first.
 * @property {string[]} names Of the lines; at most two.
 * @property {number} from
 * @property {number} to
 * @property {number} [gapMs] Points that are further apart are not joined.
 * @property {boolean} [fromZero]
 * @property {boolean} [isCount] Whether the axis has whole numbers only.
 */

const [HEIGHT, TOP, BOTTOM, RIGHT] = [170, 8, 22, 8];
const [CHARACTER_PX, TIME_LABEL_PX] = [7, 84];
const DAY_S = 86400;
const TIME_STEPS_S = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 10800, 21600, 43200, DAY_S];
const MOVES = new Map([
  ['ArrowLeft', -1],
  ['ArrowDown', -1],
  ['ArrowRight', 1],
  ['ArrowUp', 1],
  ['PageDown', -10],
  ['PageUp', 10],
  ['Home', -Infinity],
  ['End', Infinity],
]);

const precise = new Intl.NumberFormat(language, { maximumSignificantDigits: 12 });
const compact = new Intl.NumberFormat(language, { notation: 'compact', maximumSignificantDigits: 4 });
const scientific = new Intl.NumberFormat(language, { notation: 'scientific', maximumSignificantDigits: 4 });
const byDay = new Intl.DateTimeFormat(language, { day: 'numeric', month: 'short' });
const byMinute = new Intl.DateTimeFormat(language, { timeStyle: 'short', hourCycle: 'h23' });
const bySecond = new Intl.DateTimeFormat(language, { timeStyle: 'medium', hourCycle: 'h23' });

/**
 * Round values that enclose all, each with its label.
 * @param {Course} course
 * @returns {[number, string][]}
 */
function valueTicks({ points, fromZero, isCount }) {
  const values = points.flatMap((point) => point.slice(1));
  let [low, high] = [fromZero ? 0 : Math.min(...values), Math.max(...values)];
  if (high - low <= Math.abs(high) * 1e-10) {
    const room = Math.abs(high) / 20 || 1;
    [low, high] = [fromZero ? 0 : low - room, high + room];
  }
  const rough = Math.max((high - low) / 4, isCount ? 1 : 1e-300);
  const step = [1, 2, 5, 10].map((factor) => factor * 10 ** Math.floor(Math.log10(rough))).find((it) => it >= rough);
  const first = Math.floor(low / step);
  const ticks = Array.from({ length: Math.ceil(high / step) - first + 1 }, (_, at) => (first + at) * step);
  const largest = Math.max(-low, high);
  const short = largest >= 1e15 || largest < 1e-6 ? scientific : step >= 1000 && largest / step < 100 && compact;
  return ticks.map((value) => [value, (short || precise).format(value)]);
}

/**
 * Round local times.
 * @param {Course} course
 * @param {number} most
 * @returns {[number, string][]}
 */
function timeTicks({ from, to }, most) {
  const roughS = (to - from) / 1000 / Math.max(most, 1);
  const stepS = TIME_STEPS_S.find((step) => step >= roughS) ?? Math.ceil(roughS / DAY_S) * DAY_S;
  const [step, shift] = [stepS * 1000, new Date(to).getTimezoneOffset() * 60000];
  /** @type {[number, string][]} */
  const ticks = [];
  for (let time = Math.ceil((from - shift) / step) * step + shift; time <= to; time += step) {
    const isMidnight = (time - shift) % (DAY_S * 1000) === 0;
    ticks.push([time, (stepS < 60 ? bySecond : isMidnight ? byDay : byMinute).format(time)]);
  }
  return ticks;
}

export class Plot {
  /** @type {Course} */
  course = { points: [], names: [], from: 0, to: 1 };
  /**
   * The time of the chosen point; without one the last is read out.
   * @type {number | undefined}
   */
  chosen = undefined;
  /** @type {(time: number) => number} */
  x = () => 0;
  /** @type {(value: number) => number} */
  y = () => 0;
  width = 0;

  /**
   * @param {string} label
   * @param {(value: number) => string} format
   */
  constructor(label, format = precise.format) {
    this.format = format;
    this.reading = make('p.reading');
    this.cursor = drawing('g', { class: 'cursor' });
    this.picture = drawing('svg', { height: HEIGHT, 'aria-hidden': 'true' });
    /** @type {HTMLElement} */
    this.area = make('div.area', { tabindex: '0', role: 'slider', 'aria-label': label }, this.picture);
    this.node = make('div.plot', this.reading, this.area);
    this.area.addEventListener('pointermove', (event) => this.point(event));
    this.area.addEventListener('pointerdown', (event) => this.point(event));
    this.area.addEventListener('pointerleave', (event) => event.pointerType === 'touch' || this.choose(undefined));
    this.area.addEventListener('blur', () => this.choose(undefined));
    this.area.addEventListener('keydown', (event) => this.move(event));
    // Drawn in pixels, so that the labels have the same size on every screen.
    new ResizeObserver(([{ contentRect }]) => {
      this.width = contentRect.width;
      this.show(this.course);
    }).observe(this.area);
  }

  /** @param {Course} course */
  show(course) {
    this.course = course;
    const nothing = { x: '50%', y: HEIGHT / 2, 'text-anchor': 'middle' };
    if (!course.points.length) fill(this.picture, drawing('text', nothing, t('plot.none')));
    else if (this.width) fill(this.picture, this.axes(), this.lines(), this.cursor);
    this.choose(this.chosen);
  }

  axes() {
    const { from, to } = this.course;
    const values = valueTicks(this.course);
    const left = 12 + CHARACTER_PX * Math.max(...values.map(([, text]) => text.length));
    const [[low], [high], right, floor] = [values[0], values.at(-1), this.width - RIGHT, HEIGHT - BOTTOM];
    this.x = (time) => left + (Math.max(time - from, 0) / (to - from)) * (right - left);
    this.y = (value) => floor - ((value - low) / (high - low)) * (floor - TOP);
    const across = values.map(([value, text]) => [
      drawing('path', { class: 'grid', d: `M${left} ${Math.round(this.y(value)) + 0.5}H${right}` }),
      drawing('text', { x: left - 7, y: this.y(value) + 4, 'text-anchor': 'end' }, text),
    ]);
    const along = timeTicks(this.course, (right - left) / TIME_LABEL_PX).map(([time, text]) => {
      const x = Math.min(this.x(time), this.width - (text.length * CHARACTER_PX) / 2);
      return [
        drawing('path', { class: 'grid', d: `M${Math.round(this.x(time)) + 0.5} ${floor}v5` }),
        drawing('text', { x, y: HEIGHT - 4, 'text-anchor': 'middle' }, text),
      ];
    });
    return [across, along];
  }

  lines() {
    const { points, names, gapMs = Infinity } = this.course;
    const lines = names.map((_, line) => {
      const steps = points.map((point, at) => {
        const place = `${this.x(point[0]).toFixed(1)} ${this.y(point[line + 1]).toFixed(1)}`;
        // With a length, so that a point between two gaps is seen.
        return at && point[0] - points[at - 1][0] <= gapMs ? `L${place}` : `M${place}h.1`;
      });
      return drawing('path', { class: `line line-${line + 1}`, d: steps.join('') });
    });
    return lines.reverse();
  }

  place() {
    const at = this.course.points.findIndex(([time]) => time === this.chosen);
    return at < 0 ? this.course.points.length - 1 : at;
  }

  /** @param {number | undefined} time */
  choose(time) {
    this.chosen = time;
    const { points, names } = this.course;
    const point = points[this.place()];
    const texts = names.map((name, line) => `${name}: ${point ? this.format(point[line + 1]) : '–'}`);
    const moment = point ? exact(point[0]) : '';
    fill(
      this.reading,
      texts.map((text, line) => make(`span.key-${line + 1}`, text)),
      make('span.soft', moment),
    );
    this.area.ariaValueMax = String(Math.max(points.length - 1, 0));
    this.area.ariaValueNow = String(Math.max(this.place(), 0));
    this.area.ariaValueText = point ? [...texts, moment].join(', ') : t('plot.none');
    if (!point) return;
    const cx = this.x(point[0]);
    fill(
      this.cursor,
      time !== undefined && drawing('path', { d: `M${cx} ${TOP}V${HEIGHT - BOTTOM}` }),
      drawing('circle', { cx, cy: this.y(point[1]), r: 3.5 }),
    );
  }

  /** @param {PointerEvent} event */
  point(event) {
    const x = event.clientX - this.area.getBoundingClientRect().left;
    /** @param {Point} point */
    const distance = ([time]) => Math.abs(this.x(time) - x);
    const { points } = this.course;
    if (points.length) this.choose(points.reduce((best, each) => (distance(each) < distance(best) ? each : best))[0]);
  }

  /** @param {KeyboardEvent} event */
  move(event) {
    const { points } = this.course;
    if (!MOVES.has(event.key) || !points.length || event.altKey) return;
    event.preventDefault();
    this.choose(points[Math.max(0, Math.min(points.length - 1, this.place() + MOVES.get(event.key)))][0]);
  }
}
