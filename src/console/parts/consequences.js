// The consequences of a cluster problem, listed below that problem.

import { make } from '../dom.js';

/** @param {{text: string}[]} [consequences] */
export function consequenceList(consequences = []) {
  const items = consequences.map(({ text }) => make('li', text));
  return items.length > 0 && make('ul.consequences', items);
}
