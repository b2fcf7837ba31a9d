// Hands a text to the browser as a file.

import { make } from '../dom.js';

// The browser reads it after the click, and perhaps only after a question.
const KEPT_MS = 60000;

/**
 * @param {string} name
 * @param {string} text
 */
export function download(name, text, type = 'text/csv') {
  const href = URL.createObjectURL(new Blob([text], { type }));
  make('a', { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), KEPT_MS);
}
