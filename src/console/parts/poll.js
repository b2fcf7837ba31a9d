// Repeats what a page shows: gently, and only while somebody can see it.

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
 * Calls `read` at an interval in seconds until the signal ends. One call at a time; one that fails is tried again: the page
 * shows elsewhere that the server does not answer.
 */
export async function poll(seconds, signal, read) {
  for (;;) {
    await pause(seconds, signal);
    await visible(signal);
    if (signal.aborted) return;
    await read().catch((error) => {
      if (error.status === undefined && error.name !== 'AbortError') console.error(error);
    });
  }
}

/**
 * Draws anew without losing the focus: it goes from a link or button that is gone to the one that says the same. Those
 * that look alike in every row differ by `data-key`.
 */
export function keepingFocus(draw) {
  const before = document.activeElement;
  draw();
  if (before.isConnected) return;
  const says = (node) => [node.getAttribute('href'), node.ariaLabel, node.dataset.key, node.textContent].join();
  const same = [...document.querySelectorAll(before.localName)].find((node) => says(node) === says(before));
  same?.focus({ preventScroll: true });
}

/** Calls `show` with what `read` answers: now, and later whenever it has changed. */
export async function live(seconds, signal, read, show) {
  let shown;
  const update = async () => {
    const answer = await read();
    const text = JSON.stringify(answer);
    if (text === shown || signal.aborted) return;
    shown = text;
    keepingFocus(() => show(answer));
  };
  await update();
  poll(seconds, signal, update);
}
