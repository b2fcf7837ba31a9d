// Warnings about clients and quotas: who is affected, and what to do.

import { get, staleSince } from '../api.js';
import { fill, make } from '../dom.js';
import { language, t } from '../i18n.js';
import { noticesCard } from './notices.js';
import { keepingFocus, pause, poll } from './poll.js';
import { warningRow } from './warning_row.js';

/** @typedef {import('./warning_row.js').Warning} Warning */
/**
 * @typedef {{warnings: Warning[], notices?: Warning[], silentNodes: string[], silentPartitions: number[]}} WarningList
 */

const EVERY_S = 15;
// A node that does not respond delays the answer, and must not delay the page.
const FIRST_WAIT_S = 1;
const CASES_SHOWN = 5;
const CASES_MAX = 1000;

/**
 * Keeps `place` up to date. Returns a function that counts the kinds of warnings.
 * @param {HTMLElement} place
 * @param {AbortSignal} signal
 */
export async function watchWarnings(place, signal) {
  let [count, limit] = [0, CASES_SHOWN];
  const showMore = () => {
    limit = CASES_MAX;
    return read();
  };
  const read = async () => {
    /** @type {WarningList} */
    const list = await get('/rookery/v1/warnings', { limit, language }, signal);
    count = list.warnings.length;
    const more = limit < CASES_MAX ? showMore : undefined;
    keepingFocus(() => fill(place, card(list, more), noticesCard(list.notices, more)));
  };
  const first = read().catch((error) => {
    // The page already says if the node does not serve.
    if (signal.aborted || staleSince) return;
    // The server must not be called healthy while its warnings are unknown.
    count = 1;
    fill(place, make('p.warning', t('warnings.unknown', { error: error.message })));
  });
  first.then(() => poll(EVERY_S, signal, read));
  await Promise.race([first, pause(FIRST_WAIT_S, signal)]);
  return () => count;
}

/**
 * @param {WarningList} list
 * @param {() => void} [showMore]
 */
function card({ warnings, silentNodes, silentPartitions }, showMore) {
  const gap = silentNodes.length + silentPartitions.length > 0 && make('p.hint', t('warnings.incomplete'));
  if (!warnings.length) return gap;
  const rows = warnings.map((warning) => warningRow(warning, showMore, make('span.dot.warn')));
  return make('section.card.warnings', make('h2', t('warnings')), make('ul.rows', rows), gap);
}
