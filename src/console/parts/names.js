// The names of devices of which a page has only the IDs, and topics as people read them.

import { make } from '../dom.js';
import { setPageError } from '../freshness.js';
import { t } from '../i18n.js';
import { pageOf } from '../kinds.js';
import { devicesById } from './device_lookup.js';

// The cache is emptied when it is this large or this old, and for each page.
const [CACHED_MAX, CACHED_MS] = [10000, 60000];
const VALID_ID = /^[\w.:@-]{1,50}$/;
const GENERATED_ID = /^[a-z][a-z\d]{19}$/;

/** @type {Map<string, Promise<string | undefined>>} */
const cache = new Map();
/** @type {{ids: string[], found: Promise<Map<string, {name: string}>>} | undefined} */
let nextBatch;
/** @type {Promise<unknown>} */
let lastLookup = Promise.resolve();

setInterval(() => cache.clear(), CACHED_MS);
addEventListener('leaving', () => {
  cache.clear();
  // A request that hangs must not delay the names of the next page.
  [nextBatch, lastLookup] = [undefined, Promise.resolve()];
});

/** @param {string[]} ids */
async function lookUp(ids) {
  nextBatch = undefined;
  try {
    return await devicesById(ids);
  } catch (error) {
    for (const id of ids) cache.delete(id);
    setPageError(t('names.failed', { reason: error.message }));
    return new Map();
  }
}

/**
 * One lookup runs at a time, and takes all IDs that were requested meanwhile. The banner reports a failure.
 * @param {string} id
 */
export async function deviceName(id) {
  if (!VALID_ID.test(id) || nextBatch?.ids.length >= CACHED_MAX) return undefined;
  if (cache.has(id)) return cache.get(id);
  if (cache.size >= CACHED_MAX) cache.clear();
  if (!nextBatch) {
    /** @type {string[]} */
    const ids = [];
    nextBatch = { ids, found: lastLookup.then(() => lookUp(ids)) };
    lastLookup = nextBatch.found;
  }
  nextBatch.ids.push(id);
  const name = nextBatch.found.then((found) => found.get(id)?.name);
  cache.set(id, name);
  return name;
}

/**
 * The names of the devices that exist and have one.
 * @param {string[]} ids
 * @returns {Promise<Map<string, string>>}
 */
export async function deviceNames(ids) {
  const names = await Promise.all(ids.map(deviceName));
  return new Map(ids.flatMap((id, at) => (names[at] ? [[id, names[at]]] : [])));
}

/**
 * Whether a topic level may be a device's ID. Topic rules can put an ID at any level of a custom topic.
 * @param {string} level
 * @param {string} parent the preceding levels, without the last slash
 */
export const mayBeDevice = (level, parent) => ['$devices', '$monitoring'].includes(parent) || GENERATED_ID.test(level);

/**
 * Marks the characters that a browser would hide, so that different topics never look the same.
 * @param {string} topic or one level
 */
export const visibleTopic = (topic) =>
  topic
    .replace(/(?<=^|[/ ]) | (?=$|[/ ])/g, '␣')
    .replace(/(?! )[\p{Z}\p{Cc}\p{Cf}]/gu, (hidden) => `\\u{${hidden.codePointAt(0).toString(16)}}`);

/**
 * Shows an ID until the device's name has arrived.
 * @param {string} id
 */
export function nameText(id) {
  const node = new Text(visibleTopic(id));
  deviceName(id).then((name) => name && node.replaceData(0, node.length, name));
  return node;
}

/**
 * A topic with the names of devices in place of their IDs.
 * @param {string} topic
 */
export function namedTopic(topic) {
  const levels = topic.split('/');
  const shown = levels.map((level, at) => [
    at > 0 && '/',
    mayBeDevice(level, at === 1 ? levels[0] : '') ? nameText(level) : visibleTopic(level),
  ]);
  return make('code.topic', { title: topic }, shown);
}

/**
 * A link to the device that a built-in topic belongs to, if any.
 * @param {string} [topic]
 */
export function topicDeviceLink(topic = '') {
  const id = topic.match(/^\$devices\/([^/]+)\//)?.[1];
  return id && make('a', { href: pageOf('device', id) }, nameText(id));
}
