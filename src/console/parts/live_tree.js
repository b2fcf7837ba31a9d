// Live messages by the levels of their topics; of the chosen topic, what has changed and a plot of its numbers.

import { fill, make } from '../dom.js';
import { clock, number } from '../format.js';
import { t } from '../i18n.js';
import { messageDetails, preview } from './payload.js';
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

  /** @param {Map<string, string>} names of devices, by their ids */
  constructor(names) {
    this.names = names;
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
    if (this.changed.has(this.chosen)) this.drawChosen();
    this.changed.clear();
  }

  /** @param {string} topic */
  add(topic) {
    const all = topic.split('/');
    const levels = all.length > LEVELS_MAX ? [...all.slice(0, LEVELS_MAX), all.slice(LEVELS_MAX).join('/')] : all;
    /** @param {number} at */
    const title = (at) => (at === 1 && levels[0] === '$devices' && this.names.get(levels[1])) || levels[at] || '""';
    let list = this.root;
    for (let at = 0; at < levels.length - 1; at += 1) {
      const path = levels.slice(0, at + 1).join('/');
      if (!this.branches.has(path)) {
        this.branches.set(path, make('ul'));
        const open = !at || this.topics.size <= OPEN_TOPICS_MAX;
        insert(list, title(at), make('details', { open }, make('summary', title(at)), this.branches.get(path)));
      }
      list = this.branches.get(path);
    }
    const name = title(levels.length - 1);
    const parts = [make('span.strong', name), make('span.preview'), make('span.label')];
    const button = make('button.leaf', { onclick: () => this.choose(topic) }, parts);
    this.buttons.set(topic, button);
    insert(list, name, button);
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
      make('p', make('code.strong', this.chosen), ' ', make('span.soft', message.at && clock(message.at))),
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
 * @param {HTMLElement} list
 * @param {string} title
 * @param {HTMLElement} content
 */
function insert(list, title, content) {
  const next = [...list.children].find((row) => order.compare(row.getAttribute('data-name'), title) > 0);
  list.insertBefore(make('li', { 'data-name': title }, content), next ?? null);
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
