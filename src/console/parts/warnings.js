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

/**
 * Keeps `place` up to date. Returns a function that counts the kinds of warnings.
 * @param {HTMLElement} place
 * @param {AbortSignal} signal
 */
export async function watchWarnings(place, signal) {
  let count = 0;
  const read = async () => {
    try {
      /** @type {WarningList} */
      const list = await get('/rookery/v1/warnings', { limit: CASES_SHOWN, language }, signal);
      count = list.warnings.length;
      keepingFocus(() => fill(place, card(list), noticesCard(list.notices)));
    } catch (error) {
      // The page already says if the node does not respond or serve.
      if (signal.aborted || staleSince || error.status === 0) return;
      count = 0;
      fill(place, make('p.warning', t('warnings.unknown', { error: error.message })));
    }
  };
  const first = read();
  first.then(() => poll(EVERY_S, signal, read));
  await Promise.race([first, pause(FIRST_WAIT_S, signal)]);
  return () => count;
}

/** @param {WarningList} list */
function card({ warnings, silentNodes, silentPartitions }) {
  const gap = silentNodes.length + silentPartitions.length > 0 && make('p.hint', t('warnings.incomplete'));
  if (!warnings.length) return gap;
  const rows = warnings.map((warning) => warningRow(warning, make('span.dot.warn')));
  return make('section.card.warnings', make('h2', t('warnings')), make('ul.rows', rows), gap);
}
