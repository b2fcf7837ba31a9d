// Postpones redraws while a button is pressed. A click is lost if its element is replaced between press and release.

const HOLD_MS_MAX = 1000;
/** On a touch screen, the click follows the release in a later task. */
const CLICK_DELAY_MS = 100;

/** @type {((value?: unknown) => void)[]} */
const waiting = [];
let isPressed = false;
let timer = 0;

function end() {
  isPressed = false;
  for (const resume of waiting.splice(0)) resume();
}

/** @param {number} milliseconds */
function endAfter(milliseconds) {
  clearTimeout(timer);
  timer = setTimeout(end, milliseconds);
}

function begin() {
  isPressed = true;
  endAfter(HOLD_MS_MAX);
}

/**
 * @param {string} type
 * @param {(event: any) => unknown} listener
 */
const on = (type, listener) => addEventListener(type, listener, { capture: true, passive: true });

on('pointerdown', begin);
on('pointerup', () => endAfter(CLICK_DELAY_MS));
on('pointercancel', end);
// The space bar activates a button when it is released.
on('keydown', ({ key, repeat, target }) => key === ' ' && !repeat && target.closest('button, summary') && begin());
on('click', () => endAfter(0));

/** Whether a redraw could lose a click now. For pages that draw on a timer. */
export const isPressing = () => isPressed;

/**
 * Waits until the current press has become a click, or has lasted a second. Most redraws of live data follow a
 * response, so `api.js` calls this before it returns one.
 * @param {AbortSignal} [signal] The click may leave the page that was waiting for the response.
 */
export async function untilReleased(signal) {
  if (!isPressed) return;
  await new Promise((resolve) => {
    waiting.push(resolve);
  });
  signal?.throwIfAborted();
}
