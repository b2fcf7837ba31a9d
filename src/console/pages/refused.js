// Clients that were refused, and the short way to make devices of them.

import { changeOnce, get } from '../api.js';
import { mayEdit } from '../caller.js';
import { fill, make, withCode } from '../dom.js';
import { when } from '../format.js';
import { language, pieces, t } from '../i18n.js';
import { KINDS, loadSpaceFolders, pageOf, pathOf } from '../kinds.js';
import { advice } from '../parts/advice.js';
import { unblock } from '../parts/authorities.js';
import { certificateFacts } from '../parts/certificate_facts.js';
import { isIdMatch } from '../parts/device_lookup.js';
import { ask } from '../parts/dialog.js';
import { folderRemark } from '../parts/folders.js';
import { newDevice } from '../parts/new_device.js';
import { say } from '../parts/notice.js';
import { live } from '../parts/poll.js';
import { empty } from '../parts/table.js';
import { note } from '../router.js';

const EVERY_S = 10;
export const REFUSED_SHOWN = 200;

/** The fields of a client that the filter searches. */
const SEARCHED =
  'code problem login clientId address fingerprint commonName deviceName entityId entityName node'.split(' ');

export async function refused({ query, signal }) {
  const place = make('div.stack');
  let latest = { clients: [], silentNodes: [] };
  const label = t('refused.filter');
  const filter = make('input', {
    type: 'search',
    value: query.get('filter') ?? '',
    placeholder: label,
    'aria-label': label,
    'aria-keyshortcuts': '/',
    autocomplete: 'off',
    spellcheck: 'false',
    oninput: () => {
      note('refused', { filter: filter.value });
      draw();
    },
  });
  const draw = () => {
    const { clients, silentNodes } = latest;
    const found = clients.filter((each) => matches(each, filter.value));
    const nothing = clients.length ? [t('refused.none_found'), ''] : [t('refused.none'), t('refused.none_text')];
    fill(
      place,
      silentNodes.length > 0 &&
        make('p.warning', t('silent_nodes', { nodes: silentNodes.join(', '), n: silentNodes.length })),
      found.length ? make('ul.refusals', found.map(client)) : empty(nothing[0], nothing[1]),
      clients.length >= REFUSED_SHOWN && make('p.hint', t('refused.newest', { n: REFUSED_SHOWN })),
    );
  };
  const read = () => get('/rookery/v1/refusedClients', { limit: REFUSED_SHOWN, language }, signal);
  await loadSpaceFolders(signal);
  await live(EVERY_S, signal, read, (answer) => {
    latest = answer;
    draw();
  });
  const lead = make('p.lead', t('refused.lead'));
  return make('section', make('h1', t('nav.refused')), lead, make('div.bar', filter), place);
}

/**
 * Whether every word of the filter occurs in one of the client's fields, ignoring case.
 * @param {Record<string, string>} each
 * @param {string} filter
 */
export function matches(each, filter) {
  const texts = SEARCHED.map((key) => (each[key] ?? '').toLowerCase());
  const words = filter.toLowerCase().split(/\s+/);
  return words.every((word) => texts.some((text) => isIdMatch(text, word)));
}

/** @param {{entityType: string, entityId: string}} client */
const entityPage = ({ entityType, entityId }) => pageOf(entityType, entityId);

function client(each) {
  const { at, attempts, login, clientId, address, fingerprint, problem, remedy, node, code, details, commonName } =
    each;
  const deviceId = each.entityType === 'device' ? each.entityId : undefined;
  const { removedTime } = each;
  // The usual remedy for an unknown certificate is to register it.
  const hasRemedy = remedy && !(removedTime && code === 'refused-unknown-certificate');
  const about = [
    code && [t('refused.code'), code],
    commonName && [t('refused.common_name'), commonName],
    each.deviceName && each.deviceName !== commonName && [t('refused.device_name'), each.deviceName],
    details?.subject && [t('certificate.subject'), details.subject],
    details?.issuer && [t('certificate.issuer'), details.issuer],
    login && [t('login'), login],
    clientId && ['Client ID', clientId],
    fingerprint && [t('certificate'), fingerprint],
    [t('address'), address],
    [t('node'), node],
  ].filter(Boolean);
  return make(
    'li.card',
    make(
      'div',
      each.entityType && make('p.strong', make('a', { href: entityPage(each) }, each.entityName || each.entityId)),
      make('p.strong.sentence-case', withCode(problem)),
      removedTime && make('p', pieces('refused.removed', { name: each.removedFrom, time: when(removedTime) })),
      hasRemedy && make('p', advice(remedy, { deviceId, registryId: each.registryId })),
      make('p.soft', t('refused.attempts', { n: attempts }), ' · ', when(at), folderRemark(each.registryId)),
      make(
        'dl.inline',
        about.map(([name, value]) =>
          make('div', make('dt', name), make('dd', make('code.cut', { title: value }, value))),
        ),
      ),
    ),
    action(each),
  );
}

/** The questions by which a device that its authority has signed gets in at its next attempt. */
const REMEDIES = {
  'refused-blocked': (registryId, name) => ({
    title: t('unblock.question', { name }),
    text: t('unblock.text'),
    action: t('unblock'),
    act: () => unblock(registryId, name),
  }),
  'refused-not-listed': (registryId, name) => ({
    title: t('refused.list_title', { name }),
    text: t('refused.list_text'),
    action: t('refused.list'),
    act: async () => {
      await changeOnce(KINDS.device.path, { registryId, name });
      say(t('refused.listed', { name }));
    },
  }),
};

/** The device may have a new certificate, which only an operator can tell from an impostor's. */
const UNKNOWN_CERTIFICATE = ['refused-unknown-certificate', 'refused-name-taken', 'refused-other-machine'];

function addCertificate({ certificate, fingerprint, details, address, commonName, entityName, login }, deviceId) {
  const name = entityName || commonName || login || deviceId;
  const more = [
    [t('refused.fingerprint'), make('code', fingerprint)],
    [t('address'), address],
  ];
  ask({
    title: t('refused.add_title', { name }),
    text: t('refused.add_text', { name }),
    details: certificateFacts(details, more),
    action: t('refused.add'),
    act: async () => {
      await changeOnce(pathOf('device', deviceId, '/certificates'), { certificateData: certificate });
      say(t('refused.listed', { name }));
    },
  });
}

/** What helps most: a known identity needs the right credential, and anybody else has to become a device. */
function action(each) {
  const { entityId, certificate, fingerprint, login, clientId, code, commonName, deviceName, registryId } = each;
  const button = (text, onclick) =>
    mayEdit(registryId) && make('button.button', { onclick, 'data-key': fingerprint || login }, text);
  const byAuthority = registryId && deviceName && REMEDIES[code]?.(registryId, deviceName);
  if (byAuthority) return button(byAuthority.action, () => ask({ ...byAuthority, danger: code === 'refused-blocked' }));
  // An operator has locked these certificates out, and they may be stolen. No button lets them back in.
  const isLockedOut = each.removedTime || ['refused-credential-removed', 'refused-certificate-revoked'].includes(code);
  const deviceId = each.entityType === 'device' ? entityId : each.namedDeviceId;
  if (entityId || deviceId) {
    const href = deviceId ? pageOf('device', deviceId) : each.entityType && entityPage(each);
    const mayAdd = deviceId && certificate && !isLockedOut && UNKNOWN_CERTIFICATE.includes(code);
    return make(
      'div.actions',
      href && make('a.button', { href }, t(entityId ? 'refused.open' : 'new_device.open')),
      mayAdd && button(t('refused.add'), () => addCertificate(each, deviceId)),
    );
  }
  // A device with a new local password would not help a client of an issuer or authenticator.
  if (isLockedOut || /^refused-(token|issuer|authenticator|identity)-/.test(code)) return null;
  if (!certificate && !login) return null;
  const name = [login, deviceName, commonName, clientId].find((text) => /^[\w-]{1,50}$/.test(text)) ?? '';
  const username = name === login ? login : '';
  return button(t('refused.adopt'), () => newDevice({ registryId, certificate, name, username }));
}
