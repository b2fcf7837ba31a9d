// What a device has last said: its stored and recent messages, and the events that come while the page is open.

import { get } from '../api.js';
import { fill, make } from '../dom.js';
import { when } from '../format.js';
import { t } from '../i18n.js';
import { isPressing } from '../press.js';
import { visibleTopic } from './names.js';
import { failure } from './notice.js';
import { keepingFocus } from './poll.js';
import { numberPlot, Readings } from './readings.js';
import { isWhole } from './recent.js';
import { keepFollowing } from './stream.js';
import { table } from './table.js';

/** @typedef {import('./readings.js').Message} Message */
/** @typedef {{id: string, name?: string, registryId: string, topicAliases?: Record<string, string>}} Device */
/** @typedef {{topic: string, path: string, value: string | Node, message: Message}} Row */

const TOPICS_MAX = 1000;
const FILTERS_MAX = 31;
// Rows shown at first, and after "Show more".
const ROWS_AT_FIRST = 20;
const ROWS_MAX = 500;
// A document with more fields is collapsed to one row.
const EXPANDED_FIELDS_MAX = 16;
const DRAWN_EVERY_MS = 500;

/**
 * The custom topics that the device may publish to.
 * @param {Device} device
 * @param {AbortSignal} signal
 */
async function customTopics({ id }, signal) {
  /** @type {{publish: {pattern: string}[]}} */
  const { publish } = await get(`/rookery/v1/devices/${encodeURIComponent(id)}/rights`, {}, signal);
  return [...new Set(publish.map(({ pattern }) => pattern))].slice(0, FILTERS_MAX);
}

/** @type {{title: string, kind?: string, cell: (row: Row) => unknown}[]} */
const COLUMNS = [
  {
    title: t('values.what'),
    kind: 'main',
    cell: ({ topic, path }) =>
      path ? [path, ' ', make('span.label', { title: topic }, visibleTopic(topic))] : visibleTopic(topic),
  },
  { title: t('values.value'), kind: 'plain', cell: ({ value }) => (value instanceof Node ? value : make('code', value)) },
  {
    title: t('values.age'),
    kind: 'plain',
    cell: ({ message }) => make('span.soft', when(message.at), message.retain && ` · ${t('feed.stored')}`),
  },
];

/**
 * Whether a topic describes a device, as Home Assistant's discovery does, instead of carrying a reading.
 * @param {string} topic
 */
const isDiscovery = (topic) => topic.endsWith('/config');

/**
 * Readings before discovery documents, newest first. A search also looks inside collapsed documents.
 * @param {Map<string, Readings>} topics
 * @param {string} search
 * @param {(topic: string) => void} expand
 * @returns {Row[]}
 */
function rowsOf(topics, search, expand) {
  const sorted = [...topics].sort(
    ([topic, one], [otherTopic, other]) =>
      Number(isDiscovery(topic)) - Number(isDiscovery(otherTopic)) ||
      Date.parse(other.message.at) - Date.parse(one.message.at),
  );
  return sorted.flatMap(([topic, { values, message }]) => {
    if (!search && values.size > (isDiscovery(topic) ? 1 : EXPANDED_FIELDS_MAX)) {
      const onclick = () => expand(topic);
      const value = make('button.link', { onclick, 'data-key': topic }, t('values.fields', { n: values.size }));
      return [{ topic, path: '', value, message }];
    }
    const fields = [...values].filter(([path]) => `${topic} ${path}`.toLowerCase().includes(search));
    return fields.map(([path, value]) => ({ topic, path, value, message }));
  });
}

/**
 * The table with its filter.
 * @param {Map<string, Readings>} topics
 * @param {() => boolean} isCut whether the device has more topics than these
 */
function valuesTable(topics, isCut) {
  const list = make('div.values');
  const label = t('values.filter');
  const filter = make('input', { type: 'search', placeholder: label, 'aria-label': label, oninput: () => draw() });
  let rowsMax = ROWS_AT_FIRST;
  const toggle = () => {
    rowsMax = rowsMax === ROWS_MAX ? ROWS_AT_FIRST : ROWS_MAX;
    draw();
  };
  const more = make('button.button.small', { onclick: toggle });
  /** @param {string} topic */
  const expand = (topic) => {
    filter.value = topic;
    filter.focus();
    draw();
  };
  const draw = () => {
    const rows = rowsOf(topics, filter.value.trim().toLowerCase(), expand);
    const none = t(topics.size ? 'values.no_match' : 'values.none');
    fill(
      list,
      rows.length ? table(t('values'), COLUMNS, rows.slice(0, rowsMax)) : make('p.soft', none),
      (isCut() || rows.length > ROWS_MAX) && make('p.hint', t('values.cut')),
    );
    filter.hidden = !topics.size;
    more.hidden = rows.length <= ROWS_AT_FIRST;
    more.textContent = t(rowsMax === ROWS_MAX ? 'commands.fewer' : 'topics.more');
  };
  return { list, filter, more, draw };
}

/**
 * The topic that subscribers see, for one that the device has used.
 * @param {Device} device
 * @param {string} topic
 */
function canonical({ id, registryId, topicAliases = {} }, topic) {
  /** @type {Record<string, string>} */
  const prefixes = { '$me/device': `$devices/${id}`, '$me/registry': `$registries/${registryId}`, ...topicAliases };
  const matches = Object.keys(prefixes).filter((prefix) => topic === prefix || topic.startsWith(`${prefix}/`));
  const [longest] = matches.sort((one, other) => other.length - one.length);
  return longest ? prefixes[longest] + topic.slice(longest.length) : topic;
}

/**
 * The stored messages, and the recent ones that were accepted and are whole. Oldest first.
 * @param {Device} device
 * @param {import('./recent.js').Recent[]} recent
 * @param {Message[]} stored
 * @returns {Message[]}
 */
function pastMessages(device, recent, stored) {
  const kept = new Map(stored.map((message) => [message.topic, message]));
  const isState = (/** @type {string} */ topic) => /^\$devices\/[^/]+\/state(\/|$)/.test(topic);
  const readings = recent
    .filter((message) => message.direction === 'in' && message.topic && !message.rejection && isWhole(message))
    .map(({ topic, payload, at }) => ({ topic: canonical(device, topic), payload, at }))
    // A state that has been deleted since is not a current value.
    .filter(({ topic }) => kept.has(topic) || !isState(topic));
  const newest = new Map(readings.map((message) => [message.topic, message]));
  const isStored = (/** @type {Message} */ it) => newest.get(it.topic) === it && kept.get(it.topic)?.payload === it.payload;
  const all = [...readings.filter((it) => !isStored(it)), ...stored.map((message) => ({ ...message, retain: true }))];
  return all.sort((one, other) => Date.parse(one.at) - Date.parse(other.at));
}

/**
 * @param {Device} device
 * @param {import('./recent.js').RecentList} recent
 * @param {AbortSignal} signal
 */
export async function lastValues(device, recent, signal) {
  const [own, spaceId] = [`$devices/${device.id}/`, device.registryId];
  const [stored, moreFilters] = await Promise.all([
    get('/rookery/v1/messages', { spaceId, publisherId: device.id, pageSize: TOPICS_MAX }, signal),
    customTopics(device, signal),
    recent.loaded,
  ]);
  /** @type {Map<string, Readings>} */
  const topics = new Map();
  let [isChanged, isCut] = [true, Boolean(stored.nextPageToken)];
  /** @param {Message} message */
  const take = (message) => {
    if (message.topic === `${own}config` || message.topic.startsWith(`${own}config/`)) return;
    // Each has a topic of its own, and stands beside its command.
    if (message.topic.startsWith(`${own}events/replies/`)) return;
    // A wide filter repeats messages under their aliases.
    if (Object.keys(device.topicAliases ?? {}).some((alias) => message.topic.startsWith(alias))) return;
    const topic = message.topic.startsWith(own) ? message.topic.slice(own.length) : message.topic;
    isChanged = true;
    // An empty message deletes the stored one.
    if (!message.payload && (message.retain || /^state(\/|$)/.test(topic))) {
      topics.delete(topic);
      return;
    }
    if (!topics.has(topic) && topics.size < TOPICS_MAX) topics.set(topic, new Readings());
    topics.get(topic)?.take(message);
    isCut ||= !topics.has(topic);
  };
  const { list, filter, more, draw: drawTable } = valuesTable(topics, () => isCut);
  const trouble = make('div');
  const plot = numberPlot();
  const draw = () => {
    if (!isChanged || (document.hidden && list.firstChild)) return;
    isChanged = false;
    const sorted = [...topics].sort(([one], [other]) => one.localeCompare(other));
    keepingFocus(drawTable);
    // One stored value is no course yet.
    const moving = sorted.filter(([, { count, message }]) => count > 1 || !message.retain);
    /** @type {(topic: string, path: string) => string} */
    const called = (topic, path) => (path ? `${path} (${topic})` : topic);
    plot.show(
      new Map(moving.flatMap(([topic, it]) => [...it.courses].map(([path, all]) => [called(topic, path), all]))),
    );
  };
  pastMessages(device, recent.messages, stored.messages).forEach(take);
  draw();
  const drawing = setInterval(() => isPressing() || draw(), DRAWN_EVERY_MS);
  signal.addEventListener('abort', () => clearInterval(drawing));
  const query = { spaceId, filter: `${own}#`, moreFilters, publisherId: device.id };
  keepFollowing('/rookery/v1/messages:follow', query, signal, {
    begin: () => trouble.replaceChildren(),
    take: (/** @type {{message?: Message}[]} */ answers) => {
      answers.forEach(({ message }) => message && take(message));
      if (answers.some(({ message }) => message && !message.retain)) recent.expire();
    },
    fail: (/** @type {Error} */ error) => fill(trouble, failure(error)),
  });
  const head = make('header.head', make('h2', t('values')), filter);
  return make('section.card', head, trouble, list, more, plot.node, make('p.hint', t('values.hint')));
}
