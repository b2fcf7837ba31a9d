// Keeps a stream of the API open for as long as somebody may look at it.

import { follow } from '../api.js';
import { pause, visible } from './poll.js';

const RETRY_S = 3;
// A laptop that wakes up needs a few attempts to find its network.
const QUIET_ATTEMPTS = 5;
const UNSEEN_MS = 5 * 60 * 1000;

// What will not be better at the next attempt.
const FINAL = [400, 403, 404];

/** Ends with the other signal, and when the tab was hidden for some minutes. */
function whileSeen(signal) {
  const unseen = new AbortController();
  let timer;
  const look = () => {
    clearTimeout(timer);
    if (document.hidden) timer = setTimeout(() => unseen.abort(), UNSEEN_MS);
  };
  document.addEventListener('visibilitychange', look, { signal: AbortSignal.any([signal, unseen.signal]) });
  look();
  return AbortSignal.any([signal, unseen.signal]);
}

/**
 * Calls `take` with the lines of a stream as they come, until the signal ends. `begin` is called before it begins, and again
 * whenever it has to begin anew, `fail` with each error except a brief loss of the connection.
 */
export async function keepFollowing(path, query, signal, { begin, take, fail }) {
  let failures = 0;
  while (!signal.aborted) {
    const seen = whileSeen(signal);
    try {
      begin();
      for await (const lines of follow(path, query, seen)) {
        failures = 0;
        take(lines);
      }
    } catch (error) {
      if (signal.aborted) return;
      if (!seen.aborted && (error.status !== 0 || ++failures > QUIET_ATTEMPTS)) fail(error);
      if (FINAL.includes(error.status)) return;
    }
    await pause(RETRY_S, signal);
    await visible(signal);
  }
}
