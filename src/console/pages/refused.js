// Clients that were refused, and the short way to make devices of them.

import { get } from '../api.js';
import { mayEdit } from '../caller.js';
import { fill, make, withCode } from '../dom.js';
import { when } from '../format.js';
import { language, pieces, t } from '../i18n.js';
import { loadSpaceFolders, pageOf } from '../kinds.js';
import { advice } from '../parts/advice.js';
import { isIdMatch } from '../parts/device_lookup.js';
import { folderRemark } from '../parts/folders.js';
import { live } from '../parts/poll.js';
import { remedyOf } from '../parts/remedies.js';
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
      found.length ? make('ul.refusals', found.map((each) => client(each, reread))) : empty(nothing[0], nothing[1]),
      clients.length >= REFUSED_SHOWN && make('p.hint', t('refused.newest', { n: REFUSED_SHOWN })),
    );
  };
  const read = () => get('/rookery/v1/refusedClients', { limit: REFUSED_SHOWN, language }, signal);
  await loadSpaceFolders(signal);
  const reread = () => refresh().then(() => latest.clients);
  const refresh = await live(EVERY_S, signal, read, (answer) => {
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

function client(each, reread) {
  const { at, attempts, login, clientId, address, fingerprint, problem, node, code, details, commonName } = each;
  const { removedTime } = each;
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
      currentAdvice(each),
      make('p.soft', t('refused.attempts', { n: attempts }), ' · ', when(at), folderRemark(each.registryId)),
      make(
        'dl.inline',
        about.map(([name, value]) =>
          make('div', make('dt', name), make('dd', make('code.cut', { title: value }, value))),
        ),
      ),
    ),
    action(each, reread),
  );
}

/**
 * What helps most: a known identity needs the right credential, and anybody else has to become a device.
 * @param {object} each
 * @param {() => Promise<object[]>} reread refreshes the page, and returns its clients
 */
function action(each, reread) {
  const { entityId, fingerprint, login, registryId } = each;
  const remedy = mayEdit(registryId) && remedyOf(each, reread);
  const deviceId = each.entityType === 'device' ? entityId : each.namedDeviceId;
  const href = deviceId ? pageOf('device', deviceId) : each.entityType && entityPage(each);
  if (!href && !remedy) return null;
  return make(
    'div.actions',
    href && make('a.button', { href }, t(entityId ? 'refused.open' : 'new_device.open')),
    remedy && make('button.button', { onclick: remedy.open, 'data-key': fingerprint || login }, remedy.text),
  );
}

/**
 * The advice for a client as things stand now, which may have changed since its attempt.
 * @param {object} each
 */
function currentAdvice({ remedy, code, outlook, removedTime, entityType, entityId, registryId }) {
  const subject = { deviceId: entityType === 'device' ? entityId : undefined, registryId };
  if (!outlook) return remedy && make('p', advice(remedy, subject));
  const { obstacle, nextObstacle } = outlook;
  if (!obstacle) return make('p.answer.good', t('refused.resolved'));
  // The usual remedy for an unknown certificate is to register it.
  const hasRemedy = !(removedTime && obstacle.code === 'refused-unknown-certificate');
  return [
    obstacle.code !== code && make('p', t('refused.now', obstacle)),
    hasRemedy && make('p', advice(obstacle.remedy, subject)),
    // The card already says that a removed certificate must be replaced.
    !removedTime &&
      nextObstacle &&
      make('p', t('refused.then', nextObstacle), ' ', advice(nextObstacle.remedy, subject)),
  ];
}
