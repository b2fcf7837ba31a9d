// Repeats what a page shows: gently, and only while somebody can see it.

import { events } from '../api.js';
import { freshness, tracked } from '../freshness.js';
import { saveViewState } from './view_state.js';

const RETRY_S = 5;

// A change with an unknown outcome ends the pauses of all polls, so that the page shows whether it was made.
let reload = new AbortController();
events.addEventListener('unknown', () => {
  reload.abort();
  reload = new AbortController();
});

/** Waits so long, or until the signal ends. */
export function pause(seconds, signal) {
  return new Promise((resolve) => {
    const end = () => {
      clearTimeout(timer);
      signal.removeEventListener('abort', end);
      resolve();
    };
    const timer = setTimeout(end, seconds * 1000);
    signal.addEventListener('abort', end);
  });
}

/** Waits until somebody can see the page, or the signal ends. */
export async function visible(signal) {
  if (!document.hidden || signal.aborted) return;
  await new Promise((resolve) => {
    const end = () => {
      document.removeEventListener('visibilitychange', end);
      signal.removeEventListener('abort', end);
      resolve();
    };
    document.addEventListener('visibilitychange', end);
    signal.addEventListener('abort', end);
  });
}

/**
 * Calls `read` at an interval in seconds until the signal ends. One call at a time; one that fails is tried again,
 * and the banner says how old the page is.
 */
export async function poll(seconds, signal, read) {
  const refresh = tracked(read, signal);
  let hasSucceeded = true;
  for (;;) {
    await pause(hasSucceeded ? seconds : Math.min(seconds, RETRY_S), AbortSignal.any([signal, reload.signal]));
    await visible(signal);
    if (signal.aborted) return;
    hasSucceeded = await refresh();
  }
}

/**
 * Draws anew without losing the focus: it goes from a link or button that is gone to the one that says the same. Those
 * that look alike in every row differ by `data-key`. Selected text and open sections stay too.
 */
export function keepingFocus(draw) {
  const before = document.activeElement;
  const restore = saveViewState();
  draw();
  restore();
  if (before.isConnected) return;
  const says = (node) =>
    [node.getAttribute('href'), node.ariaLabel, node.dataset.key, node.name, node.textContent].join();
  const same = [...document.querySelectorAll(before.localName)].find((node) => says(node) === says(before));
  same?.focus({ preventScroll: true });
}

/**
 * Calls `show` with what `read` answers: now, and later whenever it or `isOutdated` has changed. Returns a function
 * that refreshes at once.
 */
export async function live(seconds, signal, read, show) {
  let shown;
  let latest;
  let [started, finished] = [0, 0];
  const draw = () => keepingFocus(() => show(latest));
  const update = async () => {
    const mine = ++started;
    const answer = await read();
    if (mine < finished) return;
    finished = mine;
    const text = JSON.stringify(answer);
    if (text === shown || signal.aborted) return;
    [shown, latest] = [text, answer];
    draw();
  };
  await update();
  poll(seconds, signal, update);
  freshness.addEventListener('outdated', draw, { signal });
  return update;
}
