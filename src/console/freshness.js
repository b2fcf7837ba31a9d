// Tracks whether the page is current: whether Rookery responds, and whether each periodic refresh succeeds.
//
// Delays are measured in watched seconds, which pass only while the tab is visible and the computer is awake. A
// background tab and a laptop that wakes up therefore raise no alarm before they have had time to reconnect.

import { events, keptToken, staleSince } from './api.js';

/** @typedef {Error & {status?: number}} RequestError */
/** @typedef {{updatedAt: number, waitingS?: number, error?: RequestError}} RefreshState */

const SILENCE_S = 15;
// A request may wait for an election, or for several nodes in turn.
const SLOW_REFRESH_S = 30;
// Gives the page of a deleted resource time to say so itself.
const MISSING_S = 8;
// A longer gap between two ticks means that the computer slept.
const TICK_GAP_MS_MAX = 5000;

/** Dispatches `tick` whenever the banner may have changed, and `outdated` when `isOutdated` changes. */
export const freshness = new EventTarget();

/** When Rookery last responded, in milliseconds. */
export let answeredAt = Date.now();
/** Whether Rookery has stopped responding. */
export let isUnreachable = false;
/** Whether the page is too old to call anything healthy or online. */
export let isOutdated = false;
/** The current page's last error that has no place of its own. */
export let pageError = '';

/** @type {Set<RefreshState>} */
const refreshes = new Set();
let [silentS, tickedAt] = [0, Date.now()];

/** @param {RefreshState} refresh */
const isOverdue = ({ waitingS, error }) => waitingS >= (error ? SILENCE_S : SLOW_REFRESH_S);

/** @param {RefreshState} refresh */
const isRejected = ({ waitingS, error }) =>
  error && error.status !== 0 && (error.status !== 404 || waitingS >= MISSING_S);

/** The failing refresh with the oldest data, if any. */
export const failingRefresh = () =>
  [...refreshes].filter((it) => isOverdue(it) || isRejected(it)).sort((a, b) => a.updatedAt - b.updatedAt)[0];

function announce() {
  const wasOutdated = isOutdated;
  // Pages have their own, more precise texts for a node without a quorum.
  isOutdated = isUnreachable || (!staleSince && [...refreshes].some(isOverdue));
  if (isOutdated !== wasOutdated) freshness.dispatchEvent(new Event('outdated'));
  freshness.dispatchEvent(new Event('tick'));
}

/**
 * Shows an error at the top of the page, until the user leaves the page. An empty text removes the error.
 * @param {string} text
 */
export function setPageError(text) {
  pageError = text;
  announce();
}

/**
 * Wraps a periodic refresh, so that the banner reports its failures and delays.
 * @param {() => Promise<unknown>} read
 * @param {AbortSignal} signal
 * @returns {() => Promise<boolean>} runs the refresh, and returns whether it succeeded
 */
export function tracked(read, signal) {
  /** @type {RefreshState} */
  const refresh = { updatedAt: Date.now() };
  if (!signal.aborted) refreshes.add(refresh);
  signal.addEventListener('abort', () => refreshes.delete(refresh));
  return async () => {
    refresh.waitingS ??= 0;
    try {
      await read();
      Object.assign(refresh, { updatedAt: Date.now(), waitingS: undefined, error: undefined });
    } catch (error) {
      if (error.name === 'AbortError') return false;
      if (error.status === undefined) console.error(error);
      refresh.error = error;
    }
    announce();
    return !refresh.error;
  };
}

function tick() {
  const isWatched = !document.hidden && keptToken() && Date.now() - tickedAt < TICK_GAP_MS_MAX;
  tickedAt = Date.now();
  silentS = isWatched ? silentS + 1 : 0;
  isUnreachable ||= silentS >= SILENCE_S;
  for (const refresh of refreshes) {
    if (refresh.waitingS !== undefined && !isOverdue(refresh)) refresh.waitingS = isWatched ? refresh.waitingS + 1 : 0;
  }
  announce();
}

setInterval(tick, 1000);
events.addEventListener('answered', () => {
  [answeredAt, silentS, isUnreachable] = [Date.now(), 0, false];
  announce();
});
