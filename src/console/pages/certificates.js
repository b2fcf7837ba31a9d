// The certificates that clients log in with, the one that ends first at the top.

import { get } from '../api.js';
import { fill, make } from '../dom.js';
import { when } from '../format.js';
import { t } from '../i18n.js';
import { loadSpaceFolders, pageOf } from '../kinds.js';
import { ending, SOON_S } from '../parts/certificate_facts.js';
import { folderNote } from '../parts/folders.js';
import { segments } from '../parts/form.js';
import { failure } from '../parts/notice.js';
import { pager } from '../parts/pager.js';
import { keepingFocus, poll } from '../parts/poll.js';
import { empty, table } from '../parts/table.js';
import { note } from '../router.js';

/** @typedef {import('../parts/certificate_facts.js').Summary} Summary */

const EVERY_S = 30;
const PAGE_SIZE = 100;
const WITHIN_S = new Map([
  ['all', undefined],
  ['soon', SOON_S],
  ['ended', 0],
]);

/** @type {(text?: string) => HTMLElement} */
const cut = (text) => make('span.cut', { title: text }, text || '–');

/** @type {{title: string, kind?: string, cell: (each: Summary) => unknown}[]} */
const COLUMNS = [
  {
    title: t('sessions.client'),
    kind: 'main',
    cell: ({ entityType, entityId, entityName, spaceId, onboarded, revoked }) => [
      make('a', { href: pageOf(entityType, entityId) }, entityName || entityId),
      ' ',
      onboarded && make('span.label', t('certificate.onboarded')),
      revoked && [' ', make('span.label.bad', t('certificate.revoked'))],
      folderNote(spaceId),
    ],
  },
  { title: t('certificate.ends'), cell: ({ details }) => ending(details) },
  { title: t('certificate.subject'), cell: ({ details }) => cut(details?.subject) },
  { title: t('certificate.issuer'), kind: 'wide', cell: ({ details }) => cut(details?.issuer) },
  { title: t('last_used'), cell: ({ lastUsedTime }) => when(lastUsedTime) },
];

/** @param {{query: URLSearchParams, signal: AbortSignal, kept: {trail?: string[]}}} page */
export async function certificates({ query, signal, kept }) {
  let view = WITHIN_S.has(query.get('view')) ? query.get('view') : 'all';
  const [list, count] = [make('div'), make('p.soft', { role: 'status' })];
  let reads = 0;
  /** @param {string[]} trail */
  const read = async (trail) => {
    const mine = ++reads;
    kept.trail = trail;
    const asked = { endsWithinS: WITHIN_S.get(view), pageSize: PAGE_SIZE, pageToken: trail.at(-1) };
    const { certificates: found, nextPageToken, total } = await get('/rookery/v1/certificates', asked, signal);
    if (mine !== reads) return;
    const counted = t('certificates.count', { n: total });
    if (count.textContent !== counted) count.textContent = counted;
    const rows = found.length ? table(t('nav.certificates'), COLUMNS, found) : empty(t('certificates.none'), '');
    keepingFocus(() => fill(list, rows, pager(trail, nextPageToken, turn)));
  };
  /** @type {(trail: string[]) => Promise<unknown>} */
  const turn = (trail) =>
    read(trail).then(
      () => scrollTo(0, 0),
      (error) => signal.aborted || fill(list, failure(error)),
    );
  /** @param {string} chosen */
  const onchange = (chosen) => {
    view = chosen;
    note('certificates', { view });
    turn(['']);
  };
  await loadSpaceFolders(signal);
  await read(kept.trail ?? ['']);
  poll(EVERY_S, signal, () => read(kept.trail));
  const options = [...WITHIN_S.keys()].map((key) => [key, t(`certificates.view.${key}`)]);
  return make(
    'section',
    make('h1', t('nav.certificates')),
    make('p.lead', t('certificates.lead')),
    make(
      'div.bar',
      segments({ label: t('certificate.ends'), options, value: view, onchange }),
      make('span.gap'),
      count,
    ),
    list,
  );
}
