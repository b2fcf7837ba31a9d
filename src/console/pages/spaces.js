// Registries or brokers: the lists, and the form for a new one.

import { get, getAll, staleSince } from '../api.js';
import { maySeeCluster, mayEdit } from '../caller.js';
import { make, fill } from '../dom.js';
import { number, when } from '../format.js';
import { t } from '../i18n.js';
import { KINDS, nameOf, pageOf, spacesInFull, usualFolder } from '../kinds.js';
import { ageNote } from '../parts/age.js';
import { idText } from '../parts/copy.js';
import { secret } from '../parts/credentials.js';
import { openDialog } from '../parts/dialog.js';
import { field, form } from '../parts/form.js';
import { labels } from '../parts/pairs.js';
import { newPassword } from '../parts/password.js';
import { keepingFocus, poll } from '../parts/poll.js';
import { empty, table } from '../parts/table.js';
import { createResource, usernameField } from '../parts/username.js';
import { show } from '../router.js';

const EVERY_S = 15;
// Each folder takes one request, so a list of more folders is refreshed only on demand.
const REFRESHED_FOLDERS_MAX = 20;

/** The number of sessions by the id of their registry or broker, and whether these are all. */
async function sessionCounts(signal) {
  const counts = new Map();
  let isWhole = true;
  if (maySeeCluster()) {
    for (const { id, sessions } of await getAll('/rookery/v1/spaces', 'spaces', {}, signal)) counts.set(id, sessions);
  } else {
    const { sessions, nextPageToken } = await get('/rookery/v1/sessions', { pageSize: 1000 }, signal);
    for (const { spaceId } of sessions) counts.set(spaceId, (counts.get(spaceId) ?? 0) + 1);
    isWhole = !nextPageToken;
  }
  return staleSince ? { counts: new Map(), isWhole: false } : { counts, isWhole };
}

export async function spaceList(kind, { signal }) {
  const [page, place] = [KINDS[kind].page, make('div.stack')];
  const read = async () => {
    const [entities, sessions] = await Promise.all([spacesInFull(kind, signal), sessionCounts(signal)]);
    keepingFocus(() => fill(place, spaceTable(kind, entities, sessions)));
    return new Set(entities.map((each) => each.folderId)).size;
  };
  // Without a global role, counting sessions takes a scan.
  if ((await read()) <= REFRESHED_FOLDERS_MAX && maySeeCluster()) poll(EVERY_S, signal, read);
  else place.prepend(ageNote(show));
  const add = mayEdit() && make('button.button.primary', { onclick: () => create(kind) }, t(`new_${kind}`));
  return make('section', make('div.head', make('h1', t(`nav.${page}`)), add), make('p.lead', t(`${page}.lead`)), place);
}

/**
 * @param {'registry' | 'broker'} kind
 * @param {object[]} entities
 * @param {{counts: Map<string, number>, isWhole: boolean}} sessions
 */
function spaceTable(kind, entities, { counts, isWhole }) {
  const sessions = ({ id }) => {
    if (isWhole) return number(counts.get(id));
    return counts.has(id) ? `≥ ${number(counts.get(id))}` : '–';
  };
  const page = KINDS[kind].page;
  const folders = new Set(entities.map((each) => each.folderId));
  const columns = [
    {
      title: t('name'),
      kind: 'main',
      cell: (each) => [
        make(`span.dot.${each.status === 'DISABLED' ? 'bad' : counts.has(each.id) ? 'good' : 'off'}`),
        make('a', { href: pageOf(kind, each.id) }, nameOf(each)),
        each.status === 'DISABLED' && make('span.label', t('disabled')),
      ],
    },
    { title: t('space.sessions'), kind: 'number', cell: sessions },
    folders.size > 1 && { title: t('folder'), cell: (each) => each.folderId },
    { title: t('labels'), kind: 'wide', cell: (each) => labels(each.labels) },
    { title: t('created'), cell: (each) => when(each.createdAt) },
    { title: 'ID', kind: 'wide', cell: (each) => idText(each.id) },
  ].filter(Boolean);
  if (!entities.length) return empty(t(`${page}.none`), t(`${page}.none_text`));
  return table(t(`nav.${page}`), columns, entities);
}

function create(kind) {
  const password = newPassword();
  openDialog(t(`new_${kind}`), (close) => {
    const place = make('div');
    return fill(
      place,
      form(
        {
          action: t('create'),
          cancel: close,
          act: async (values) => {
            values.folderId = values.folderId.trim();
            const made = await createResource(KINDS[kind].path, { ...values, generatedPassword: password });
            fill(
              place,
              make('p', t(`new_${kind}.made`)),
              secret(made.id, password),
              make('div.actions', make('a.button.primary', { href: pageOf(kind, made.id) }, t('open'))),
            );
            place.closest('dialog').addEventListener('close', () => show(), { once: true });
          },
        },
        field({ label: t('name'), name: 'name', hint: t('name.hint') }),
        usernameField(),
        field({ label: t('description'), name: 'description', maxlength: '256' }),
        make(
          'details',
          make('summary', t('more')),
          field({ label: t('folder'), name: 'folderId', value: usualFolder(), hint: t('folder.hint') }),
        ),
      ),
    );
  });
}
