// Short messages: what went wrong, beside what it is about, and what was done.

import { make } from '../dom.js';
import { t } from '../i18n.js';

/** An error with what to do about it. Empty for a request that was canceled because the user navigated away. */
export function failure(error) {
  if (error.name === 'AbortError') return '';
  if (!(error instanceof Error) || error.status === undefined) console.error(error);
  const advice = {
    0: 'error.advice_unreachable',
    403: 'error.advice_forbidden',
    404: 'error.advice_gone',
    503: 'error.advice_busy',
  };
  const key = error.reason === 'TOPIC_NOT_ALLOWED' ? 'error.advice_topic' : advice[error.status];
  if (error.isUnknown) return make('p.warning', { role: 'alert' }, errorText(error));
  // The server's messages end without a full stop.
  const message = key ? `${error.message.replace(/\.$/, '')}. ${t(key)}` : error.message;
  return make('p.failure', { role: 'alert' }, message);
}

/**
 * An error on one line.
 * @param {Error & {isUnknown?: boolean, isRepeatable?: boolean}} error
 */
export function errorText({ message, isUnknown, isRepeatable }) {
  const reason = message.replace(/\.$/, '').replace(/^./, (letter) => letter.toLowerCase());
  return isUnknown ? t(isRepeatable ? 'change.unknown_repeatable' : 'change.unknown', { reason }) : message;
}

/** A section of a page: if it cannot be read, the others are still there. What the role does not allow is left out. */
export const section = (content) =>
  content.catch((error) => {
    if (error.name === 'AbortError') throw error;
    const retry = make('button.button.small', { onclick: () => dispatchEvent(new Event('retry')) }, t('again'));
    return error.status === 403 ? null : make('section.card', failure(error), retry);
  });

/** Says for a moment what was done. */
export function say(text) {
  const node = make('p', text);
  // Later, because a dialog that is about to close would take the text with it.
  setTimeout(() => announcer().append(node));
  setTimeout(() => node.remove(), 4000);
}

function announcer() {
  // Inside the topmost dialog, because everything outside of it is silent while it is open.
  const host = [...document.querySelectorAll('dialog[open]')].at(-1) ?? document.body;
  let region = host.querySelector(':scope > .said');
  if (!region) {
    region = make('div.said', { role: 'status' });
    host.append(region);
  }
  return region;
}
