// Tokens.

import { change, getAll } from '../api.js';
import { caller } from '../caller.js';
import { fill, make } from '../dom.js';
import { when } from '../format.js';
import { t } from '../i18n.js';
import { ending } from '../parts/certificate_facts.js';
import { secret } from '../parts/credentials.js';
import { ask, openDialog } from '../parts/dialog.js';
import { choice, field, form } from '../parts/form.js';
import { live } from '../parts/poll.js';
import { table } from '../parts/table.js';

const EVERY_S = 15;
const DAY_S = 86400;
const LIFETIMES_DAYS = [1, 7, 30, 90, 365];
const ROLES = ['VIEWER', 'READER', 'EDITOR', 'ADMIN', 'AUDITOR', 'DEVICE_WRITER', 'REGISTRY_WRITER'];

export async function access({ signal }) {
  const place = make('div');
  const load = () => getAll('/rookery/v1/tokens', 'tokens', {}, signal);
  const changed = () => read();
  const read = await live(EVERY_S, signal, load, (tokens) => fill(place, tokenTable(tokens, changed)));
  return make(
    'section',
    make(
      'div.head',
      make('h1', t('nav.access')),
      make('button.button.primary', { onclick: () => create(read) }, t('new_token')),
    ),
    make('p.lead', t('access.lead')),
    place,
    make('p', make('a', { href: '#/audit' }, t('audit'))),
  );
}

const roleText = ({ role, additionalRoles = [], grants }) =>
  [
    role !== 'ROLE_UNSPECIFIED' && t(`role.${role}`),
    ...additionalRoles.map((each) => t(`role.${each}`)),
    ...grants.map((grant) => `${grant.folderId}: ${t(`role.${grant.role}`)}`),
  ]
    .filter(Boolean)
    .join(', ');

function kindText({ isLogin, keySha256 }) {
  if (isLogin) return t('sso.login');
  return t(keySha256 ? 'token.key' : 'token.secret');
}

/**
 * Every login expires within hours, so only other tokens get a warning.
 * @param {{expiresAt?: string, isLogin?: boolean}} token
 */
function expiry({ expiresAt, isLogin }) {
  if (!expiresAt) return t('token.never');
  return isLogin ? when(expiresAt) : ending({ endsTime: expiresAt });
}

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
        cell: ({ id, name, person, isLogin }) => [
          make('span.strong', name || id),
          id === caller.id && make('span.label', t('token.yours')),
          person &&
            make(
              'p.soft',
              isLogin ? person.issuer : t('sso.created_by', { name: person.name || person.email || person.subject }),
            ),
        ],
      },
      { title: t('role'), cell: roleText },
      { title: t('token.kind'), kind: 'wide', cell: kindText },
      { title: t('created'), kind: 'wide', cell: (each) => when(each.createdAt) },
      { title: t('token.ends'), cell: expiry },
      { title: t('last_used'), cell: (each) => when(each.lastUsedAt) },
      {
        title: t('action'),
        kind: 'act',
        cell: (each) =>
          make('button.button.small', { onclick: () => revoke(each), 'data-key': each.id }, t('token.revoke')),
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
          act: async ({ name, role, folderId, expiresInS }) => {
            const allowed = folderId ? { grants: [{ folderId, role }] } : { role };
            const made = await change('POST', '/rookery/v1/tokens', {
              name,
              expiresInS: Number(expiresInS),
              ...allowed,
            });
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
        field({
          label: t('token.ends'),
          name: 'expiresInS',
          control: choice(
            [[0, t('token.never')], ...LIFETIMES_DAYS.map((n) => [n * DAY_S, t('token.in_days', { n })])],
            0,
          ),
        }),
        field({ label: t('token.folder'), name: 'folderId', hint: t('token.folder_hint') }),
      ),
    );
  });
}
