// One call for each of many things: a few at a time, with progress, a way to stop, and the reason of each failure.

import { writeTable } from '../csv.js';
import { fill, make } from '../dom.js';
import { t } from '../i18n.js';
import { warnBeforeLeaving } from '../router.js';
import { openDialog } from './dialog.js';
import { download } from './download.js';
import { errorText } from './notice.js';

const AT_ONCE = 6;
const FAILURES_SHOWN = 100;
// The server is away or the token has ended: all others would fail too.
const HOPELESS = [0, 401];

/**
 * @template Item
 * @typedef {object} Hooks
 * @property {(done: Item[]) => void} ended is called after each run, with the items that have succeeded in it
 * @property {() => HTMLElement | undefined} [warnings] renders the warnings that `act` has collected
 * @property {boolean} [isUniform] all items get the same request. If the server finds it invalid for the first,
 *   `runBatch` puts back what `place` had, and throws that error.
 */

/**
 * Shows the work in `place`, which is in a dialog. Closing that stops it, after the calls that are under way.
 * @template Item
 * @param {HTMLElement} place
 * @param {Item[]} items
 * @param {(item: Item) => string} called
 * @param {(item: Item) => Promise<unknown>} act
 * @param {Hooks<Item>} hooks
 * @param {number} [doneBefore] the items that earlier runs have finished
 * @returns {Promise<void>}
 */
export async function runBatch(place, items, called, act, hooks, doneBefore = 0) {
  const dialog = place.closest('dialog');
  const progress = make('progress', { max: items.length, value: 0, 'aria-label': t('batch.progress') });
  const [count, list, outcome] = [make('p.soft'), make('ul.rows.failures'), make('div.stack', { role: 'status' })];
  /** @type {Set<Item>} */
  const done = new Set();
  /** @type {string[][]} */
  const failures = [];
  let [next, unknown, isSafeToRepeat, isStopped, isOver] = [0, 0, true, false, false];
  const button = make(
    'button.button',
    { onclick: () => (isOver ? dialog.close() : (isStopped = true)) },
    t('batch.stop'),
  );
  const actions = make('div.actions', button);
  const before = [...place.children];
  fill(outcome, make('p.hint', t('batch.keep_open')));
  fill(place, make('div.stack.tight.batch', progress, count, outcome, list), actions);
  button.focus();
  const work = async (end = items.length) => {
    while (next < end && !isStopped && dialog.open) {
      const item = items[next++];
      try {
        await act(item);
        done.add(item);
      } catch (error) {
        if (isProbing && error.fields?.length) throw error;
        isStopped ||= HOPELESS.includes(error.status);
        unknown += error.isUnknown ? 1 : 0;
        isSafeToRepeat &&= !error.isUnknown || error.isRepeatable;
        if (failures.push([called(item), errorText(error)]) <= FAILURES_SHOWN)
          list.append(make('li', make('div', make('span.strong', called(item)), ' ', errorText(error))));
      }
      progress.value = done.size + failures.length;
      count.textContent = t('batch.count', { done: progress.value, total: items.length });
    }
  };
  const allowLeaving = warnBeforeLeaving(t('batch.leave'));
  let isProbing = Boolean(hooks.isUniform) && !doneBefore;
  try {
    if (isProbing) await work(1);
    isProbing = false;
    await Promise.all(Array.from({ length: AT_ONCE }, () => work()));
  } catch (error) {
    fill(place, before);
    throw error;
  } finally {
    allowLeaving();
  }
  isOver = true;
  const [left, rest] = [items.length - next, items.filter((item) => !done.has(item))];
  const said = [
    t('batch.done', { n: doneBefore + done.size }),
    failures.length > unknown && t('batch.failed', { n: failures.length - unknown }),
    unknown > 0 && t('batch.unknown', { n: unknown }),
    left > 0 && t('batch.left', { n: left }),
  ];
  count.remove();
  const warned = hooks.warnings?.();
  const summary = rest.length ? 'p.warning' : warned ? 'p' : 'p.answer.good';
  fill(outcome, warned, make(summary, said.filter(Boolean).join(' ')));
  button.textContent = t('done');
  const save = () => download('failures.csv', writeTable([['device', 'error'], ...failures]));
  const again = () => runBatch(place, rest, called, act, hooks, doneBefore + done.size);
  if (unknown + left > 0 && isSafeToRepeat)
    actions.prepend(make('button.button', { onclick: again }, t('batch.again')));
  if (failures.length) actions.prepend(make('button.button', { onclick: save }, t('batch.save_failures')));
  // Closing the dialog stops the work, but must not hide what is left undone.
  if (!dialog.open && (warned || rest.length))
    openDialog(dialog.querySelector('h2').textContent, () => make('div.stack', outcome, list));
  hooks.ended([...done]);
}
