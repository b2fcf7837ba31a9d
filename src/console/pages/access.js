// Tokens.

import { change, getAll } from '../api.js';
import { caller } from '../caller.js';
import { fill, freshId, make } from '../dom.js';
import { when } from '../format.js';
import { t } from '../i18n.js';
import { readFolders } from '../kinds.js';
import { ending } from '../parts/certificate_facts.js';
import { secret } from '../parts/credentials.js';
import { ask, openDialog } from '../parts/dialog.js';
import { choice, field, form, mistake } from '../parts/form.js';
import { live } from '../parts/poll.js';
import { table } from '../parts/table.js';

const EVERY_S = 15;
const DAY_S = 86400;
const LIFETIMES_DAYS = [1, 7, 30, 90, 365];
const ROLES = 'VIEWER READER SUPPORT OPERATOR EDITOR ADMIN AUDITOR AUDIT_READER DEVICE_WRITER REGISTRY_WRITER'.split(' ');

const listTokens = (signal) => getAll('/rookery/v1/tokens', 'tokens', {}, signal);
const revokeToken = (id) => change('DELETE', `/rookery/v1/tokens/${encodeURIComponent(id)}`);

export async function access({ signal }) {
  const place = make('div.tokens');
  const load = () => listTokens(signal);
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
      details: name && make('p.soft', 'ID: ', make('code', id)),
      action: t('token.revoke'),
      act: async () => {
        await revokeToken(id);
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
          // Names are not unique.
          name && make('p.soft', make('code', id)),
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

/**
 * Creates a token. If the response is lost, the token may exist with a secret that nobody knows. That is checked at
 * once and before the next attempt, and the user is asked to revoke it.
 */
function tokenCreator(changed) {
  let unanswered;
  const findLost = async () => {
    const { name, known } = unanswered;
    const lost = (await listTokens()).find((each) => !known.has(each.id) && !each.isLogin && each.name === name);
    if (!lost) return false;
    const act = () => revokeToken(lost.id).then(changed);
    known.add(lost.id);
    const text = t('token.lost_text', { name: name || lost.id, id: lost.id });
    ask({ title: t('token.lost_title'), text, action: t('token.revoke'), act });
    return true;
  };
  return async (request) => {
    if (unanswered && (await findLost())) return undefined;
    const known = new Set((await listTokens()).map(({ id }) => id));
    return change('POST', '/rookery/v1/tokens', request).catch(async (error) => {
      if (error.isUnknown) unanswered = { name: request.name, known };
      if (error.isUnknown && (await findLost().catch(() => false))) return undefined;
      throw error;
    });
  };
}

async function create(changed) {
  const folders = (await readFolders()).map(({ id }) => id);
  const offered = make('datalist', { id: freshId() }, folders.map((value) => make('option', { value })));
  const createToken = tokenCreator(changed);
  let confirmedFolder;
  // A token for a folder that does not exist yet is valid, but more often it is a typing error.
  const checkFolder = (folderId) => {
    if (!folderId || folders.includes(folderId) || folderId === confirmedFolder) return;
    confirmedFolder = folderId;
    throw mistake('folderId', t('token.unknown_folder', { name: folderId }));
  };
  openDialog(t('new_token'), (close) => {
    const place = make('div');
    return fill(
      place,
      form(
        {
          action: t('create'),
          cancel: close,
          act: async ({ name, role, expiresInS, ...rest }) => {
            const folderId = rest.folderId.trim();
            checkFolder(folderId);
            const allowed = folderId ? { grants: [{ folderId, role }] } : { role };
            const made = await createToken({ name: name.trim(), expiresInS: Number(expiresInS), ...allowed });
            if (!made) return;
            fill(
              place,
              secret(null, made.secret, t('token')),
              make('div.actions', make('button.button.primary', { onclick: close }, t('done'))),
            );
            await changed();
          },
        },
        field({ label: t('name'), name: 'name', hint: t('token.name_hint'), maxlength: '50' }),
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
        field({ label: t('token.folder'), name: 'folderId', hint: t('token.folder_hint'), list: offered.id }),
        offered,
      ),
    );
  });
}
