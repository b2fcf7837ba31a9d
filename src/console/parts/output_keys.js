// The keys of an output, issuer or authenticator, under the names that they have in a fleet file.

import { sizeOf } from '../bytes.js';
import { make } from '../dom.js';
import { bytes } from '../format.js';
import { t } from '../i18n.js';
import { facts } from './table.js';

/** What an output has beside its keys. */
const NO_KEYS = ['id', 'name', 'spaceId', 'spaceName', 'createdAt', 'status', 'discard'];
/** The way of a message through the output. The API has them by the alphabet; those that are not named here follow. */
const ORDER = [
  'topics', 'stream', 'decode', 'when', 'each', 'fields', 'format', 'http', 'postgres', 'influx', 'kafka', 'mqtt',
  'child', 'republish', 'alarm',
];
/** Maps whose names the user has chosen. */
const FREE_NAMES = /(^|\.)(fields|headers|labels|require|labels_from|grants)$/;

/** @param {string} name */
const asInFile = (name) => name.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`);

/**
 * A long key goes on in the next line after one of its dots.
 * @param {string} key
 */
const breakable = (key) => make('code', key.split(/(?<=\.)/).map((part) => [part, make('wbr')]));

/**
 * One row for each value that is given, such as `http.url`.
 * @param {string} key
 * @param {unknown} value
 * @returns {[string, Node][]}
 */
function rows(key, value) {
  if (value === null || value === '') return [];
  if (Array.isArray(value)) {
    if (typeof value[0] === 'object') return value.flatMap((each, index) => rows(`${key}[${index}]`, each));
    const lines = value.map((each) => make('div', make('code', String(each))));
    return lines.length > 0 ? [[key, make('div', lines)]] : [];
  }
  if (typeof value !== 'object') return [[key, make('code', String(value))]];
  if ('set' in value && value.set === true) return [[key, make('span.soft', t('output.secret'))]];
  const hasFreeNames = FREE_NAMES.test(key);
  if (!hasFreeNames && 'pem' in value)
    return [[key, make('details', make('summary', 'PEM'), make('pre.payload', { tabindex: '0' }, String(value.pem)))]];
  if (!hasFreeNames && 'base64' in value) return [[key, make('span.soft', bytes(sizeOf(value.base64)))]];
  return Object.entries(value).flatMap(([name, each]) => rows(`${key}.${hasFreeNames ? name : asInFile(name)}`, each));
}

/** @param {object} resource */
export function settingsList(resource) {
  /** @param {string} key */
  const rank = (key) => (ORDER.includes(key) ? ORDER.indexOf(key) : ORDER.length);
  const given = Object.entries(resource)
    .filter(([key]) => !NO_KEYS.includes(key))
    .sort(([one], [other]) => rank(one) - rank(other))
    .flatMap(([key, value]) => rows(asInFile(key), value));
  return facts(given.map(([key, value]) => [breakable(key), value]));
}

/** @param {import('./outputs.js').Output} output */
export const outputKeys = (output) =>
  make('section.card.keys', make('h2', t('output.keys')), settingsList(output), make('p.hint', t('output.keys_hint')));
