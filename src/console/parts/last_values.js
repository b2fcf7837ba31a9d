// What a device has last said: its stored messages, and the events that come while the page is open.

import { get } from '../api.js';
import { fill, make } from '../dom.js';
import { when } from '../format.js';
import { t } from '../i18n.js';
import { failure } from './notice.js';
import { numberPlot, Readings } from './readings.js';
import { keepFollowing } from './stream.js';
import { table } from './table.js';

/** @typedef {import('./readings.js').Message} Message */
/** @typedef {{id: string, name?: string, registryId: string}} Device */
/** @typedef {{topic: string, path: string, value: string, message: Message}} Row */

const [TOPICS_MAX, ROWS_MAX, FILTERS_MAX] = [100, 200, 31];
const DRAWN_EVERY_MS = 500;

/**
 * The free topics that are the device's alone: on shared ones the values might be another's.
 * @param {Device} device
 * @param {AbortSignal} signal
 */
async function ownTopics({ id, name }, signal) {
  /** @type {{publish: {pattern: string}[]}} */
  const { publish } = await get(`/rookery/v1/devices/${encodeURIComponent(id)}/rights`, {}, signal);
  const patterns = [...new Set(publish.map(({ pattern }) => pattern))];
  return patterns.filter((it) => it.split('/').some((level) => level === id || level === name)).slice(0, FILTERS_MAX);
}

/** @type {{title: string, kind?: string, cell: (row: Row) => unknown}[]} */
const COLUMNS = [
  {
    title: t('values.what'),
    kind: 'main',
    cell: ({ topic, path }) => [path || topic, ' ', path && make('span.label', { title: topic }, topic)],
  },
  { title: t('values.value'), kind: 'plain', cell: ({ value }) => make('code', value) },
  {
    title: t('values.age'),
    kind: 'plain',
    cell: ({ message }) => make('span.soft', when(message.at), message.retain && ` · ${t('feed.stored')}`),
  },
];

/**
 * @param {Device} device
 * @param {AbortSignal} signal
 */
export async function lastValues(device, signal) {
  const [own, spaceId] = [`$devices/${device.id}/`, device.registryId];
  const [stored, moreFilters] = await Promise.all([
    get('/rookery/v1/messages', { spaceId, publisherId: device.id, pageSize: TOPICS_MAX }, signal),
    ownTopics(device, signal),
  ]);
  /** @type {Map<string, Readings>} */
  const topics = new Map();
  let [isChanged, isCut] = [true, Boolean(stored.nextPageToken)];
  /** @param {Message} message */
  const take = (message) => {
    if (message.topic === `${own}config` || message.topic.startsWith(`${own}config/`)) return;
    // Each has a topic of its own, and stands beside its command.
    if (message.topic.startsWith(`${own}events/replies/`)) return;
    const topic = message.topic.startsWith(own) ? message.topic.slice(own.length) : message.topic;
    if (!topics.has(topic) && topics.size < TOPICS_MAX) topics.set(topic, new Readings());
    topics.get(topic)?.take(message);
    isCut ||= !topics.has(topic);
    isChanged = true;
  };
  const [list, trouble, plot] = [make('div.values'), make('div'), numberPlot()];
  const draw = () => {
    // Whoever selects a value wants to copy it.
    const isHeld = !getSelection().isCollapsed && list.contains(getSelection().anchorNode);
    if (!isChanged || isHeld || (document.hidden && list.firstChild)) return;
    isChanged = false;
    const sorted = [...topics].sort(([one], [other]) => one.localeCompare(other));
    const rows = sorted.flatMap(([topic, { values, message }]) =>
      [...values].map(([path, value]) => ({ topic, path, value, message })),
    );
    fill(
      list,
      rows.length ? table(t('values'), COLUMNS, rows.slice(0, ROWS_MAX)) : make('p.soft', t('values.none')),
      (isCut || rows.length > ROWS_MAX) && make('p.hint', t('values.cut')),
    );
    // One stored value is no course yet.
    const moving = sorted.filter(([, { count, message }]) => count > 1 || !message.retain);
    /** @type {(topic: string, path: string) => string} */
    const called = (topic, path) => (path ? `${path} (${topic})` : topic);
    plot.show(
      new Map(moving.flatMap(([topic, it]) => [...it.courses].map(([path, all]) => [called(topic, path), all]))),
    );
  };
  for (const message of stored.messages) take({ ...message, retain: true });
  draw();
  const drawing = setInterval(draw, DRAWN_EVERY_MS);
  signal.addEventListener('abort', () => clearInterval(drawing));
  keepFollowing('/rookery/v1/messages:follow', { spaceId, filter: `${own}#`, moreFilters }, signal, {
    begin: () => trouble.replaceChildren(),
    take: (/** @type {{message?: Message}[]} */ answers) => answers.forEach(({ message }) => message && take(message)),
    fail: (/** @type {Error} */ error) => fill(trouble, failure(error)),
  });
  return make('section.card', make('h2', t('values')), trouble, list, plot.node, make('p.hint', t('values.hint')));
}
