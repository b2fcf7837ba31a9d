// One call for each of many things: a few at a time, with progress, a way to stop, and the reason of each failure.

import { writeTable } from '../csv.js';
import { fill, make } from '../dom.js';
import { t } from '../i18n.js';
import { openDialog } from './dialog.js';
import { download } from './download.js';

const AT_ONCE = 6;
const FAILURES_SHOWN = 100;
// The server is away or the token has ended: all others would fail too.
const HOPELESS = [0, 401];

/**
 * Shows the work in `place`, which is in a dialog. Closing that stops it, after the calls that are under way.
 * @template Item
 * @param {HTMLElement} place
 * @param {Item[]} items
 * @param {(item: Item) => string} called
 * @param {(item: Item) => Promise<unknown>} act
 * @param {() => HTMLElement | undefined} [warnings] renders the warnings that `act` has collected
 * @returns {Promise<Item[]>} those for which it has succeeded
 */
export async function runBatch(place, items, called, act, warnings) {
  const dialog = place.closest('dialog');
  const progress = make('progress', { max: items.length, value: 0, 'aria-label': t('batch.progress') });
  const [count, list, outcome] = [make('p.soft'), make('ul.rows.failures'), make('div.stack', { role: 'status' })];
  /** @type {Item[]} */
  const done = [];
  /** @type {string[][]} */
  const failures = [];
  let [next, isStopped, isOver] = [0, false, false];
  const button = make(
    'button.button',
    { onclick: () => (isOver ? dialog.close() : (isStopped = true)) },
    t('batch.stop'),
  );
  const actions = make('div.actions', button);
  fill(place, make('div.stack.tight.batch', progress, count, outcome, list), actions);
  button.focus();
  const work = async () => {
    while (next < items.length && !isStopped && dialog.open) {
      const item = items[next++];
      try {
        await act(item);
        done.push(item);
      } catch (error) {
        isStopped ||= HOPELESS.includes(error.status);
        if (failures.push([called(item), error.message]) <= FAILURES_SHOWN)
          list.append(make('li', make('div', make('span.strong', called(item)), ' ', error.message)));
      }
      progress.value = done.length + failures.length;
      count.textContent = t('batch.count', { done: progress.value, total: items.length });
    }
  };
  await Promise.all(Array.from({ length: AT_ONCE }, work));
  isOver = true;
  const left = items.length - next;
  const said = [
    t('batch.done', { n: done.length }),
    failures.length > 0 && t('batch.failed', { n: failures.length }),
    left > 0 && t('batch.left', { n: left }),
  ];
  count.remove();
  const warned = warnings?.();
  const summary = done.length < items.length ? 'p.warning' : warned ? 'p' : 'p.answer.good';
  fill(outcome, warned, make(summary, said.filter(Boolean).join(' ')));
  button.textContent = t('done');
  const save = () => download('failures.csv', writeTable([['device', 'error'], ...failures]));
  if (failures.length) actions.prepend(make('button.button', { onclick: save }, t('batch.save_failures')));
  // Closing the dialog stops the work, but must not hide what went wrong until then.
  if (!dialog.open && (warned || failures.length))
    openDialog(dialog.querySelector('h2').textContent, () => make('div.stack', outcome, list));
  return done;
}
