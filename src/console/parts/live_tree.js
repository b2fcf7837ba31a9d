// Live messages by the levels of their topics; of the chosen topic, what has changed and a plot of its numbers.

import { fill, make } from '../dom.js';
import { clock, number } from '../format.js';
import { t } from '../i18n.js';
import { link } from '../router.js';
import { deviceName, mayBeDevice, namedTopic, visibleTopic } from './names.js';
import { messageDetails, preview } from './payload.js';
import { keepingFocus } from './poll.js';
import { numberPlot, Readings } from './readings.js';
import { table } from './table.js';

/** @typedef {import('./readings.js').Message} Message */

const TOPICS_MAX = 1000;
// Deeper levels are shown as one.
const LEVELS_MAX = 12;
// Branches open by themselves while the tree is this small.
const OPEN_TOPICS_MAX = 20;
const order = new Intl.Collator(undefined, { numeric: true });

export class LiveTree {
  /** @type {Map<string, Readings>} */
  topics = new Map();
  /** @type {Set<string>} */
  changed = new Set();
  /** @type {Map<string, HTMLElement>} */
  branches = new Map();
  /** @type {Map<string, HTMLElement>} */
  buttons = new Map();
  chosen = '';

  /** @param {string} spaceId */
  constructor(spaceId) {
    this.spaceId = spaceId;
    this.root = make('ul.tree', { 'aria-label': t('nav.topics') });
    this.cut = make('p.warning', { hidden: true }, t('tree.cut', { n: TOPICS_MAX }));
    this.values = make('div.values', make('p.soft', t('tree.choose')));
    this.plot = numberPlot();
    this.whole = make('details', { hidden: true }, make('summary', t('tree.whole')), make('div'));
    this.whole.addEventListener('toggle', () => this.drawWhole());
    const detail = make('div.detail', this.values, this.plot.node, this.whole);
    this.node = make('div.explorer', { hidden: true }, make('div', this.cut, this.root), detail);
  }

  /** @param {Message} message */
  take(message) {
    const { topic } = message;
    if (!this.topics.has(topic) && this.topics.size === TOPICS_MAX) {
      this.cut.hidden = false;
      return;
    }
    if (!this.topics.has(topic)) this.topics.set(topic, new Readings());
    this.topics.get(topic).take(message);
    this.changed.add(topic);
  }

  clear() {
    for (const each of [this.topics, this.changed, this.branches, this.buttons]) each.clear();
    [this.chosen, this.cut.hidden, this.whole.hidden] = ['', true, true];
    fill(this.root);
    fill(this.values, make('p.soft', t('tree.choose')));
    this.plot.show(new Map());
  }

  /** Only the rows that have changed, so that the focus and what is open stay. */
  draw() {
    if (this.node.hidden) return;
    for (const topic of this.changed) {
      const { message, count } = this.topics.get(topic);
      const [, text, counted] = (this.buttons.get(topic) ?? this.add(topic)).children;
      fill(text, preview(message));
      fill(counted, number(count));
    }
    if (this.changed.has(this.chosen)) keepingFocus(() => this.drawChosen());
    this.changed.clear();
  }

  /** @param {string} topic */
  add(topic) {
    const all = topic.split('/');
    const levels = all.length > LEVELS_MAX ? [...all.slice(0, LEVELS_MAX), all.slice(LEVELS_MAX).join('/')] : all;
    /** @type {(at: number, title: HTMLElement, content: HTMLElement) => void} */
    const addRow = (at, title, content) => {
      const [parent, row] = [list, make('li', content)];
      /** @param {string} text */
      const setTitle = (text) => {
        title.textContent = text;
        insert(parent, text, row);
      };
      setTitle(visibleTopic(levels[at]) || '""');
      if (mayBeDevice(levels[at], levels.slice(0, at).join('/')))
        deviceName(levels[at]).then((name) => name && row.parentNode && setTitle(name));
    };
    let list = this.root;
    for (let at = 0; at < levels.length - 1; at += 1) {
      const path = levels.slice(0, at + 1).join('/');
      if (!this.branches.has(path)) {
        this.branches.set(path, make('ul'));
        const open = !at || this.topics.size <= OPEN_TOPICS_MAX;
        const summary = make('summary');
        addRow(at, summary, make('details', { open }, summary, this.branches.get(path)));
      }
      list = this.branches.get(path);
    }
    const parts = [make('span.strong'), make('span.preview'), make('span.label')];
    const button = make('button.leaf', { onclick: () => this.choose(topic) }, parts);
    this.buttons.set(topic, button);
    addRow(levels.length - 1, parts[0], button);
    return button;
  }

  /** @param {string} topic */
  choose(topic) {
    this.buttons.get(this.chosen)?.removeAttribute('aria-current');
    this.buttons.get(topic).setAttribute('aria-current', 'true');
    [this.chosen, this.whole.hidden] = [topic, false];
    this.drawChosen();
    this.drawWhole();
    this.values.scrollIntoView({ block: 'nearest' });
  }

  drawChosen() {
    const { values, before, courses, message } = this.topics.get(this.chosen);
    /** @type {{title: string, kind?: string, cell: (path: string) => unknown}[]} */
    const columns = [
      { title: t('values.what'), kind: 'main', cell: (path) => path || t('payload') },
      { title: t('values.value'), kind: 'plain', cell: (path) => make('code', values.get(path) ?? '–') },
      { title: t('tree.change'), cell: (path) => (before.size ? change(before.get(path), values.get(path)) : '–') },
    ];
    fill(
      this.values,
      make('p', make('span.strong', namedTopic(this.chosen)), ' ', make('span.soft', message.at && clock(message.at))),
      make('p', make('a', { href: link('routes', { space: this.spaceId, topic: this.chosen }) }, t('routes.title'))),
      table(t('values'), columns, [...new Set([...values.keys(), ...before.keys()])]),
    );
    this.plot.show(new Map([...courses].map(([path, course]) => [path || t('payload'), course])));
    if (!this.whole.contains(document.activeElement)) this.drawWhole();
  }

  drawWhole() {
    if (this.whole.open && this.chosen)
      fill(this.whole.lastChild, messageDetails(this.topics.get(this.chosen).message));
  }
}

/**
 * Inserts or moves a row, and keeps the list sorted by title.
 * @param {HTMLElement} list
 * @param {string} title
 * @param {HTMLElement} row
 */
function insert(list, title, row) {
  row.remove();
  row.dataset.name = title;
  let [low, high] = [0, list.childElementCount];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (order.compare(list.children[middle].getAttribute('data-name'), title) > 0) high = middle;
    else low = middle + 1;
  }
  list.insertBefore(row, list.children[low] ?? null);
}

/**
 * @param {string | undefined} old
 * @param {string | undefined} now
 */
function change(old, now) {
  if (old === now) return make('span.soft', t('tree.same'));
  if (old === undefined) return make('mark', t('tree.new'));
  const step = old && now ? Number((Number(now) - Number(old)).toPrecision(10)) : NaN;
  return make('mark', t('tree.was', { value: old }), step ? ` (${step > 0 ? '+' : ''}${step})` : '');
}
