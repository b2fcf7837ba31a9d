// The way through a list of which the API only knows the next page.

import { make } from '../dom.js';
import { t } from '../i18n.js';

/**
 * Nothing if there is one page only.
 * @template Place
 * @param {Place[]} trail where each page begins, up to the one that is shown
 * @param {Place | undefined} next
 * @param {(wanted: Place[]) => void} turn
 */
export function pager(trail, next, turn) {
  if (trail.length === 1 && !next) return undefined;
  // Not `disabled`: the button that has led to the last page would lose the focus.
  /** @type {(text: string, isEnd: boolean, wanted: Place[]) => HTMLElement} */
  const step = (text, isEnd, wanted) =>
    make('button.button', { 'aria-disabled': isEnd && 'true', onclick: () => isEnd || turn(wanted) }, text);
  return make(
    'nav.pages',
    { 'aria-label': t('pages') },
    step(t('pages.previous'), trail.length === 1, trail.slice(0, -1)),
    make('span', t('dead.page', { page: trail.length })),
    step(t('pages.next'), !next, [...trail, next]),
  );
}
