// Tokens, and who has changed what.

import { change, get, getAll } from '../api.js';
import { caller } from '../caller.js';
import { fill, make } from '../dom.js';
import { when } from '../format.js';
import { t } from '../i18n.js';
import { KINDS, pageOf } from '../kinds.js';
import { secret } from '../parts/credentials.js';
import { ask, openDialog } from '../parts/dialog.js';
import { choice, field, form } from '../parts/form.js';
import { silent } from '../parts/log.js';
import { section } from '../parts/notice.js';
import { live } from '../parts/poll.js';
import { table } from '../parts/table.js';

const EVERY_S = 15;
const ROLES = ['VIEWER', 'EDITOR', 'ADMIN', 'AUDITOR', 'DEVICE_WRITER', 'REGISTRY_WRITER'];

export async function access({ signal }) {
  const place = make('div');
  const read = async () => fill(place, tokenTable(await getAll('/rookery/v1/tokens', 'tokens', {}, signal), read));
  const [audit] = await Promise.all([section(auditLog(signal)), read()]);
  return make(
    'section',
    make(
      'div.head',
      make('h1', t('nav.access')),
      make('button.button.primary', { onclick: () => create(read) }, t('new_token')),
    ),
    make('p.lead', t('access.lead')),
    place,
    audit,
  );
}

const roleText = ({ role, grants }) =>
  [
    role !== 'ROLE_UNSPECIFIED' && t(`role.${role}`),
    ...grants.map((grant) => `${grant.folderId}: ${t(`role.${grant.role}`)}`),
  ]
    .filter(Boolean)
    .join(', ');

function tokenTable(tokens, changed) {
  const revoke = ({ id, name }) =>
    ask({
      title: t('token.revoke_title', { name: name || id }),
      text: t(id === caller.id ? 'token.revoke_own' : 'token.revoke_text'),
      action: t('token.revoke'),
      act: async () => {
        await change('DELETE', `/rookery/v1/tokens/${encodeURIComponent(id)}`);
        await changed();
      },
    });
  return table(
    t('access.tokens'),
    [
      {
        title: t('name'),
        kind: 'main',
        cell: ({ id, name }) => [
          make('span.strong', name || id),
          id === caller.id && make('span.label', t('token.yours')),
        ],
      },
      { title: t('role'), cell: roleText },
      { title: t('token.kind'), kind: 'wide', cell: (each) => t(each.keySha256 ? 'token.key' : 'token.secret') },
      { title: t('created'), cell: (each) => when(each.createdAt) },
      {
        title: t('action'),
        kind: 'act',
        cell: (each) => make('button.button.small', { onclick: () => revoke(each) }, t('token.revoke')),
      },
    ],
    tokens,
  );
}

function create(changed) {
  openDialog(t('new_token'), (close) => {
    const place = make('div');
    return fill(
      place,
      form(
        {
          action: t('create'),
          cancel: close,
          act: async ({ name, role, folderId }) => {
            const allowed = folderId ? { grants: [{ folderId, role }] } : { role };
            const made = await change('POST', '/rookery/v1/tokens', { name, ...allowed });
            fill(
              place,
              secret(null, made.secret, t('token')),
              make('div.actions', make('button.button.primary', { onclick: close }, t('done'))),
            );
            await changed();
          },
        },
        field({ label: t('name'), name: 'name', hint: t('name.hint') }),
        field({
          label: t('role'),
          name: 'role',
          hint: t('role.hint'),
          control: choice(
            ROLES.map((role) => [role, t(`role.${role}`)]),
            'VIEWER',
          ),
        }),
        field({ label: t('token.folder'), name: 'folderId', hint: t('token.folder_hint') }),
      ),
    );
  });
}

/** `CreateDevice` or `TokenService.Create` as words. */
const deed = (eventType) =>
  eventType
    .replace(/(\w+)Service\.([A-Z][a-z]+)$/, '$2$1')
    .split('.')
    .at(-1)
    .replace(/(?<=[a-z])[A-Z]/g, ' $&')
    .toLowerCase();

/** What a record is about; with a link if there is a page for it. */
function resource({ eventType, resourceId, resourceName }) {
  const kind = Object.keys(KINDS).find((each) => deed(eventType).includes(each));
  const id = make('code', { title: resourceId }, resourceName || resourceId);
  return kind && resourceId ? make('a', { href: pageOf(kind, resourceId) }, id) : id;
}

async function auditLog(signal) {
  const list = make('ul.log');
  const read = () => get('/rookery/v1/auditRecords', { limit: 100 }, signal);
  await live(EVERY_S, signal, read, ({ records, silentNodes }) =>
    fill(
      list,
      silent(silentNodes),
      records.map((record) =>
        make(
          `li${record.code ? '.warn' : ''}`,
          make('span.soft', when(record.at)),
          make(
            'span',
            make('span.strong', record.subjectName || record.subjectId || t('audit.unknown')),
            ' ',
            deed(record.eventType),
            ' ',
            resource(record),
            record.address && make('span.soft', ` ${record.address}`),
            record.error && make('span', ` ${record.error}`),
            record.leftOut > 0 && make('span.soft', ` ${t('audit.left_out', { n: record.leftOut })}`),
          ),
        ),
      ),
      !records.length && make('li.soft', t('audit.none')),
    ),
  );
  return make('section.card', make('h2', t('audit')), list);
}
