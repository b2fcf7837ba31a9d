// The groups: shared subscriptions, with how many members they have and what waits for them.

import { get, staleSince } from '../api.js';
import { fill, make } from '../dom.js';
import { t } from '../i18n.js';
import { loadSpaceFolders } from '../kinds.js';
import { groupTable, unanswered } from '../parts/groups.js';
import { failure } from '../parts/notice.js';
import { live } from '../parts/poll.js';
import { empty } from '../parts/table.js';
import { note } from '../router.js';

/**
 * @typedef {object} Found
 * @property {import('../parts/groups.js').Group[]} groups
 * @property {string} nextPageToken
 * @property {number[]} silentPartitions
 * @property {string[]} silentNodes
 * @property {boolean} isStale
 */

const EVERY_S = 5;
const SHOWN = 100;
const TYPING_MS = 150;

/** @param {{query: URLSearchParams, signal: AbortSignal}} page */
export async function groups({ query, signal }) {
  const place = make('div.stack');
  let prefix = query.get('name') ?? '';
  let watching = new AbortController();
  const watch = async () => {
    watching.abort();
    watching = new AbortController();
    const both = AbortSignal.any([signal, watching.signal]);
    const read = async () => ({
      ...(await get('/rookery/v1/groups', { namePrefix: prefix, pageSize: SHOWN }, both)),
      isStale: Boolean(staleSince),
    });
    await live(EVERY_S, both, read, (/** @type {Found} */ found) => fill(place, rows(found, prefix !== '', watch)));
  };
  await loadSpaceFolders(signal);
  await watch();
  let typing = 0;
  const search = make('input', {
    type: 'search',
    value: prefix,
    placeholder: t('groups.search'),
    'aria-label': t('groups.search'),
    'aria-keyshortcuts': '/',
    autocomplete: 'off',
    spellcheck: 'false',
    oninput: () => {
      clearTimeout(typing);
      typing = setTimeout(() => {
        // The address would be that of this page again, after the user has left it.
        if (signal.aborted) return;
        prefix = search.value.trim();
        note('groups', { name: prefix });
        watch().catch((error) => error.name !== 'AbortError' && fill(place, failure(error)));
      }, TYPING_MS);
    },
  });
  return make('section', make('h1', t('nav.groups')), make('p.lead', t('groups.lead')), make('div.bar', search), place);
}

/**
 * @param {Found} found
 * @param {boolean} isSearch
 * @param {() => Promise<void>} refresh
 */
function rows(found, isSearch, refresh) {
  if (!found.groups.length)
    return isSearch ? empty(t('groups.none_found'), '') : empty(t('groups.none'), t('groups.none_text'));
  return [
    found.isStale && make('p.warning', t('groups.stale')),
    groupTable(found.groups, refresh),
    found.nextPageToken && make('p.hint', t('sessions.more', { n: SHOWN })),
    unanswered(found),
  ];
}
