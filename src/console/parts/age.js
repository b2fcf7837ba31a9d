// The age of results that are too expensive to refresh automatically, such as a search of the fleet.

import { make } from '../dom.js';
import { when } from '../format.js';
import { pieces, t } from '../i18n.js';

/**
 * Call this when the results arrive.
 * @param {() => unknown} refresh
 * @param {string} [key] of a text with the placeholder `time`
 */
export const ageNote = (refresh, key = 'fresh.loaded') =>
  make(
    'p.hint.age',
    pieces(key, { time: when(new Date().toISOString()) }),
    ' ',
    make('button.link', { onclick: () => refresh() }, t('fresh.refresh')),
  );
