// The banner at the top of every page, which says when the page is not current.

import { get, staleSince } from '../api.js';
import { fill, make } from '../dom.js';
import { exact, when } from '../format.js';
import { answeredAt, failingRefresh, freshness, isOutdated, isUnreachable, pageError } from '../freshness.js';
import { pieces, t } from '../i18n.js';
import { show } from '../router.js';
import { pause, visible } from './poll.js';

const PROBE_EVERY_S = 4;
// A load balancer may send the next probe to a node that works.
const PROBE_TIMEOUT_MS = 10000;

/** Any node answers this request at once, while a page's requests may wait for a leader or a search. */
async function probe() {
  const { signal } = new AbortController();
  for (;;) {
    await pause(PROBE_EVERY_S, signal);
    await visible(signal);
    // The banner reports a failure as the lack of a response.
    await get('/rookery/v1/caller', {}, AbortSignal.timeout(PROBE_TIMEOUT_MS)).catch(() => {});
  }
}

/** @returns {{text: string, dataAt?: number, mayRetry?: boolean}} */
function worstProblem() {
  if (isUnreachable) return { text: t('error.away'), dataAt: answeredAt };
  if (staleSince) return { text: t('error.stale', { time: exact(staleSince) }) };
  const refresh = failingRefresh();
  if (!refresh) return { text: pageError, mayRetry: Boolean(pageError) };
  const reason = refresh.error?.message.replace(/\.$/, '');
  const text = reason ? t('fresh.failed', { reason }) : t('fresh.slow');
  return { text, dataAt: refresh.updatedAt, mayRetry: true };
}

export function banner() {
  const place = make('p.away', { role: 'status' });
  let shown = '';
  const draw = () => {
    document.documentElement.classList.toggle('outdated', isOutdated);
    const problem = worstProblem();
    if (JSON.stringify(problem) === shown) return;
    shown = JSON.stringify(problem);
    const { text, dataAt, mayRetry } = problem;
    // A screen reader must not repeat the banner whenever the age changes.
    const age = dataAt && make('span', { 'aria-live': 'off' }, when(new Date(dataAt).toISOString()));
    fill(
      place,
      text,
      age && [' ', pieces('fresh.data_from', { time: exact(dataAt), age })],
      mayRetry && [' ', make('button.link', { onclick: show }, t('fresh.reload'))],
    );
  };
  freshness.addEventListener('tick', draw);
  draw();
  probe();
  return place;
}
