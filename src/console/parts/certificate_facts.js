// What a certificate says, and whether its end is near.

import { make } from '../dom.js';
import { day, when } from '../format.js';
import { pieces, t } from '../i18n.js';

/** @typedef {{subject: string, issuer: string, endsTime?: string}} Details */
/**
 * @typedef {object} Summary
 * @property {string} fingerprint
 * @property {string} entityId
 * @property {string} entityName
 * @property {string} entityType
 * @property {string} spaceId
 * @property {Details} [details]
 * @property {string} [lastUsedTime]
 * @property {boolean} onboarded
 * @property {string} serialNumber
 * @property {boolean} revoked
 */

export const SOON_S = 30 * 86400;

/**
 * The day of its end, with a mark if that is near or past.
 * @param {Details | undefined} details
 */
export function ending(details) {
  const end = details?.endsTime;
  if (!end) return '–';
  const leftS = (Date.parse(end) - Date.now()) / 1000;
  const [tone, key] = leftS < 0 ? ['bad', 'certificate.ended'] : ['warn', 'certificate.ends_soon'];
  return make('span', day(end), ' ', leftS < SOON_S && make(`span.label.${tone}`, pieces(key, { time: when(end) })));
}

/**
 * @param {Details | undefined} details
 * @param {unknown[][]} more names and values
 */
export function certificateFacts(details, more = []) {
  const pairs = [
    [t('certificate.subject'), details?.subject],
    [t('certificate.issuer'), details?.issuer],
    [t('certificate.ends'), details && ending(details)],
    ...more,
  ];
  return make(
    'dl.facts.small',
    pairs.map(([name, value]) => value && make('div', make('dt', name), make('dd', value))),
  );
}
