// The alarms that the user has ticked. They are all on the page that is shown, unless the user chose "Select all".

import { mayAssist } from '../caller.js';
import { fill, make } from '../dom.js';
import { t } from '../i18n.js';
import { performing } from './action.js';
import { alarmButtons, alarmNames } from './alarm_actions.js';
import { keepingFocus } from './poll.js';

/** @typedef {import('./alarms.js').Alarm} Alarm */

/** @param {Alarm} alarm */
const isSelectable = ({ registryId }) => mayAssist(registryId);

export class AlarmSelection {
  /** @type {Map<string, Alarm>} */
  chosen = new Map();
  /** @type {Map<Alarm, HTMLInputElement>} */
  boxes = new Map();
  hasOtherPages = false;
  spansPages = false;
  // Counts the changes of the list's filters, so that the answer for earlier ones selects nothing.
  round = 0;

  /**
   * @param {() => Promise<Alarm[]>} findAll
   * @param {import('./alarms.js').Refresh} refresh
   * @param {HTMLElement} trouble the place for an error of `findAll`
   */
  constructor(findAll, refresh, trouble) {
    this.refresh = refresh;
    const takeAll = async () => {
      const { round } = this;
      const found = await findAll();
      if (round !== this.round) return;
      this.chosen.clear();
      this.spansPages = true;
      this.set(found.filter(isSelectable), true);
    };
    const onchange = () => (this.page.checked ? this.set([...this.boxes.keys()], true) : this.clear());
    this.page = make('input', { type: 'checkbox', onchange });
    this.all = make('button.button.small', { onclick: performing(takeAll, trouble) }, t('alarms.select_all'));
    this.count = make('span.strong', { role: 'status' });
    this.buttons = make('div.actions.start');
    const page = make('label.check', this.page, t('selection.page'));
    this.node = make('div.bar.selection', { hidden: true }, page, this.all, this.count, this.buttons);
  }

  /**
   * Makes the boxes of the page that is about to be shown.
   * @param {Alarm[]} alarms
   * @param {boolean} hasOtherPages
   */
  offer(alarms, hasOtherPages) {
    const before = this.chosen;
    this.chosen = this.spansPages && alarms.length > 0 ? before : new Map();
    this.hasOtherPages = hasOtherPages;
    this.boxes.clear();
    for (const alarm of alarms.filter(isSelectable)) {
      if (before.has(alarm.id)) this.chosen.set(alarm.id, alarm);
      const label = t('alarm.select', alarmNames(alarm));
      const box = make('input', { type: 'checkbox', 'aria-label': label, 'data-key': alarm.id });
      box.addEventListener('change', () => this.set([alarm], box.checked));
      this.boxes.set(alarm, box);
    }
    this.draw();
  }

  /**
   * @param {Alarm[]} alarms
   * @param {boolean} isChosen
   */
  set(alarms, isChosen) {
    for (const alarm of alarms) {
      if (isChosen) this.chosen.set(alarm.id, alarm);
      else this.chosen.delete(alarm.id);
    }
    this.draw();
  }

  clear() {
    this.round += 1;
    this.spansPages = false;
    this.chosen.clear();
    this.draw();
  }

  draw() {
    for (const [{ id }, box] of this.boxes) box.checked = this.chosen.has(id);
    const [ticked, n] = [[...this.boxes.values()].filter((box) => box.checked).length, this.chosen.size];
    this.page.checked = ticked > 0 && ticked === this.boxes.size;
    this.page.indeterminate = n > 0 && !this.page.checked;
    this.node.hidden = this.boxes.size === 0;
    this.all.hidden = !this.hasOtherPages;
    const counted = n === 0 ? '' : t(n > ticked ? 'alarms.selected_beyond' : 'selection.count', { n });
    if (this.count.textContent !== counted) this.count.textContent = counted;
    const done = () => {
      this.clear();
      return this.refresh();
    };
    const hadFocus = this.buttons.contains(document.activeElement);
    keepingFocus(() => fill(this.buttons, alarmButtons([...this.chosen.values()], done)));
    if (hadFocus && document.activeElement === document.body) this.page.focus();
  }
}
