// Runs what a control does, one run at a time.

import { fill } from '../dom.js';
import { failure } from './notice.js';

/**
 * Disables a control while `act` runs. It uses `aria-disabled`, because a `disabled` control would lose the focus.
 * @param {HTMLElement} control
 * @param {() => unknown} act
 * @param {(error: Error) => unknown} fail
 */
export async function perform(control, act, fail) {
  if (control.ariaDisabled) return;
  control.ariaDisabled = 'true';
  try {
    await act();
  } catch (error) {
    fail(error);
  } finally {
    control.ariaDisabled = null;
  }
}

/**
 * The second click of a double click must do nothing: the first may be over, and have put another button in its place.
 * @param {MouseEvent} event
 */
export const isSecondClick = (event) => event.detail > 1;

/**
 * The click handler of a control that changes something.
 * @param {() => unknown} act
 * @param {HTMLElement | ((error: Error) => unknown)} report the place for an error, or a function that shows it
 * @returns {(event: MouseEvent) => void}
 */
export const performing = (act, report) => (event) => {
  if (isSecondClick(event)) return;
  const control = /** @type {HTMLElement} */ (event.currentTarget);
  if (report instanceof Function) return void perform(control, act, report);
  if (!control.ariaDisabled) fill(report);
  perform(control, act, (error) => fill(report, failure(error)));
};
