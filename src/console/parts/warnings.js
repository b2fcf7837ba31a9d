// Warnings about clients and quotas: who is affected, and what to do.

import { get, staleSince } from '../api.js';
import { fill, make, withCode } from '../dom.js';
import { language, t } from '../i18n.js';
import { pageOf } from '../kinds.js';
import { keepingFocus, pause, poll } from './poll.js';

/** @typedef {{subject: string, detail: string, node: string, entityKind: string, entityId: string}} WarningCase */
/** @typedef {{summary: string, advice: string, total: number, cases: WarningCase[]}} Warning */
/** @typedef {{warnings: Warning[], silentNodes: string[], silentPartitions: number[]}} WarningList */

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
      keepingFocus(() => fill(place, card(list)));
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
  return make('section.card.warnings', make('h2', t('warnings')), make('ul.rows', warnings.map(row)), gap);
}

/** @param {Warning} warning */
function row({ summary, advice, total, cases }) {
  const more = total > cases.length && make('p.soft', withCode(t('warnings.more', { n: total - cases.length })));
  const title = make('p.strong', make('span.dot.warn'), summary);
  return make('li.tall', make('div', title, cases.map(affected), more, make('p.hint', withCode(advice))));
}

/** @param {WarningCase} warningCase */
function affected({ subject, detail, node, entityKind, entityId }) {
  const who = entityId ? make('a', { href: pageOf(entityKind, entityId) }, subject) : subject || node;
  return make('p', { lang: 'en' }, who && [who, ': '], detail, subject && node && make('span.soft', ` · ${node}`));
}
