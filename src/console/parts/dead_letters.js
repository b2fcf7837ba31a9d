// The dead letters of an output, page by page, and the ways to retry or delete one or all.

import { change, get } from '../api.js';
import { mayEdit } from '../caller.js';
import { fill, make } from '../dom.js';
import { when } from '../format.js';
import { t } from '../i18n.js';
import { performing } from './action.js';
import { ageNote } from './age.js';
import { idText } from './copy.js';
import { ask } from './dialog.js';
import { namedTopic } from './names.js';
import { failure } from './notice.js';
import { messageDetails, preview } from './payload.js';
import { keepingFocus } from './poll.js';

/** @typedef {{id: string, message: import('./queues.js').Message, error: string, time: string}} DeadLetter */
/** @typedef {{deadLetters: DeadLetter[], nextPageToken: string}} Page */
/** @typedef {'retry' | 'delete'} Verb */

const PAGE_SIZE = 20;

/** @type {(text: string, onclick: (event: MouseEvent) => void, key?: string) => HTMLElement} */
const button = (text, onclick, key) => make('button.button.small', { onclick, 'data-key': key }, text);

/**
 * The card, and the function that tells it how many there are. The letters themselves are read only when somebody asks,
 * as the messages of a queue are, and then stay still.
 * @param {string} outputPath
 * @param {boolean} canRetry false for an alarm rule, in which an old message would revert the state
 * @param {import('./queues.js').Refresh} refresh reads the status of the output anew
 * @param {AbortSignal} signal
 */
export function deadLetters(outputPath, canRetry, refresh, signal) {
  const path = `${outputPath}/deadLetters`;
  const [summary, list, outcome] = [make('p.soft'), make('div'), make('div', { role: 'status' })];
  const heading = make('h2', { tabindex: '-1' }, t('dead'));
  /**
   * The tokens of the pages up to the one that is shown, since the API only leads forward; none while none is shown.
   * @type {string[]}
   */
  let trail = [];
  let known = { count: 0, isComplete: true };
  // The list shows one page, and may be old.
  const scope = () => make('p.strong', t(known.isComplete ? 'dead.scope' : 'dead.scope_unknown', { n: known.count }));

  /** @param {Error} error */
  const fail = (error) => error.name !== 'AbortError' && fill(outcome, failure(error));
  /**
   * @param {string[]} wanted
   * @returns {Promise<void>}
   */
  const show = async (wanted) => {
    /** @type {Page} */
    const page = await get(path, { pageSize: PAGE_SIZE, pageToken: wanted.at(-1) }, signal);
    // The last letters of the last page are gone.
    if (!page.deadLetters.length && !page.nextPageToken && wanted.length > 1) return show(wanted.slice(0, -1));
    trail = wanted;
    const rows = page.deadLetters.map((letter) => letterRow(letter, canRetry ? retry : undefined, askToDelete));
    const pages = pager(trail, page.nextPageToken, turn);
    const age = ageNote(() => turn(trail));
    keepingFocus(() => fill(list, rows.length > 0 && make('ol.rows.letters', rows), pages, age));
    if (document.activeElement === document.body) heading.focus({ preventScroll: true });
  };
  /** @param {string[]} wanted */
  const turn = (wanted) => {
    outcome.replaceChildren();
    show(wanted).catch(fail);
  };
  /**
   * @param {Verb} verb
   * @param {string[]} ids none means all
   */
  const act = async (verb, ids) => {
    const { messages, more } = await (verb === 'retry'
      ? change('POST', `${path}:retry`, { ids }, {})
      : change('DELETE', path, undefined, { ids }));
    // The rest is not asked for unbidden: retried letters that fail again would keep that going for ever.
    const done = t(`dead.${verb}_done`, { n: messages });
    fill(outcome, more ? make('p.warning', done, ' ', t('dead.more')) : make('p.answer.good', done));
    await Promise.all([refresh(), trail.length > 0 && show(ids.length > 0 ? trail : [''])]).catch(fail);
  };
  /** @param {string} id */
  const retry = (id) => performing(() => act('retry', [id]), outcome);
  /** @param {string[]} ids */
  const askToDelete = (ids) =>
    ask({
      title: t(ids.length > 0 ? 'dead.delete_title' : 'dead.delete_all_title'),
      text: t('dead.delete_text'),
      details: !ids.length && scope(),
      action: t(ids.length > 0 ? 'delete' : 'dead.delete_all'),
      act: () => act('delete', ids),
    });
  const askToRetry = () =>
    ask({
      title: t('dead.retry_all_title'),
      text: t('dead.retry_text'),
      details: scope(),
      action: t('dead.retry_all'),
      act: () => act('retry', []),
      danger: false,
    });

  const buttons = make(
    'div.actions',
    button(t('queue.peek'), () => turn([''])),
    mayEdit() && canRetry && button(t('dead.retry_all'), askToRetry),
    mayEdit() && button(t('dead.delete_all'), () => askToDelete([])),
  );
  /** @type {(count: number, isComplete: boolean) => void} */
  const update = (count, isComplete) => {
    known = { count, isComplete };
    const text = count > 0 ? t('dead.count', { n: count }) : t(isComplete ? 'dead.none' : 'dead.unknown');
    if (summary.textContent !== text) summary.textContent = text;
    buttons.hidden = count === 0;
    if (count > 0) return;
    trail = [];
    list.replaceChildren();
  };
  return { node: make('section.card', make('header.head', heading, buttons), summary, outcome, list), update };
}

/**
 * @param {string[]} trail
 * @param {string} next
 * @param {(wanted: string[]) => void} turn
 */
function pager(trail, next, turn) {
  if (trail.length === 1 && !next) return undefined;
  /** @type {(text: string, disabled: boolean, wanted: string[]) => HTMLElement} */
  const step = (text, disabled, wanted) => make('button.button', { disabled, onclick: () => turn(wanted) }, text);
  return make(
    'nav.pages',
    { 'aria-label': t('pages') },
    step(t('pages.previous'), trail.length === 1, trail.slice(0, -1)),
    make('span', t('dead.page', { page: trail.length })),
    step(t('pages.next'), !next, [...trail, next]),
  );
}

/**
 * @param {DeadLetter} letter
 * @param {((id: string) => (event: MouseEvent) => void) | undefined} retry makes the click handler
 * @param {(ids: string[]) => void} askToDelete
 */
function letterRow({ id, message, error, time }, retry, askToDelete) {
  const details = make('details', make('summary', namedTopic(message.topic), ' ', make('span', preview(message))));
  details.addEventListener('toggle', () => details.append(messageDetails(message), idText(id)), { once: true });
  return make(
    'li',
    make('div', make('p.soft', when(time), ' · ', error), details),
    mayEdit() &&
      make(
        'div.actions',
        retry && button(t('dead.retry'), retry(id), id),
        button(t('delete'), () => askToDelete([id]), id),
      ),
  );
}
