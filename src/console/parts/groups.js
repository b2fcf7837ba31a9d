// Groups as rows of a table, for their own page and for the list of queues.

import { mayReadMessages } from '../caller.js';
import { make } from '../dom.js';
import { bytes, number, when } from '../format.js';
import { t } from '../i18n.js';
import { pageOf } from '../kinds.js';
import { link } from '../router.js';
import { folderNote } from './folders.js';
import { queueButtons, silence } from './queues.js';
import { table } from './table.js';

/** @typedef {import('./queues.js').Queue} Queue */
/** @typedef {import('./queues.js').Refresh} Refresh */

/**
 * @typedef {object} Group
 * @property {string} id
 * @property {string} name
 * @property {string} topicFilter
 * @property {string} spaceId
 * @property {string} entityType
 * @property {string} entityId
 * @property {string} entityName
 * @property {number} members
 * @property {number} connectedMembers
 * @property {number} [slowMembers] not known in the list of queues
 * @property {boolean} persistent
 * @property {Queue} [queue]
 */

/** @param {Group} group */
export const ownerOf = ({ entityType, entityId, entityName }) =>
  make('a.cut', { href: pageOf(entityType, entityId) }, entityName || entityId);

/**
 * How many members are connected, and how many of them are slow.
 * @param {Group} group
 */
export function membership({ members, connectedMembers, slowMembers = 0 }) {
  const colour = connectedMembers === 0 ? 'bad' : slowMembers > 0 || connectedMembers < members ? 'warn' : 'good';
  return make(
    'span',
    make(`span.dot.${colour}`),
    t('group.connected', { connected: connectedMembers, members }),
    slowMembers > 0 && `, ${t('group.slow_count', { n: slowMembers })}`,
  );
}

/**
 * The ways to look at what waits for a group, and to drop it.
 * @param {Group} group
 * @param {Refresh} refresh
 */
export function groupActions({ id, name, spaceId, queue }, refresh) {
  const texts = { peek: t('group.peek_title', { name }), purge: t('group.purge_text', { name }) };
  return make('div.actions', queueButtons({ id, spaceId, queue }, texts, refresh));
}

/**
 * @param {Group[]} groups
 * @param {Refresh} refresh
 */
export function groupTable(groups, refresh) {
  /** @type {(read: (queue: Queue) => string | Node) => (group: Group) => string | Node} */
  const ofQueue = (read) => (group) => (group.queue ? read(group.queue) : '–');
  /** @type {{title: string, kind?: string, cell: (group: Group) => unknown}[]} */
  const columns = [
    {
      title: t('group'),
      kind: 'main',
      cell: ({ id, name, spaceId }) => [make('a', { href: link(`groups/${id}`) }, name), folderNote(spaceId)],
    },
    { title: t('group.filter'), cell: ({ topicFilter }) => make('code.cut', { title: topicFilter }, topicFilter) },
    { title: t('sessions.client'), kind: 'wide', cell: ownerOf },
    { title: t('group.members'), cell: membership },
    { title: t('sessions.messages'), kind: 'number', cell: ofQueue((queue) => number(queue.messages)) },
    { title: t('message.size'), kind: 'number', cell: ofQueue((queue) => bytes(queue.bytes)) },
    { title: t('queue.oldest'), kind: 'wide', cell: ofQueue((queue) => when(queue.oldestAt)) },
  ];
  if (groups.some(({ spaceId, queue }) => mayReadMessages(spaceId) && queue?.messages > 0))
    columns.push({ title: t('action'), kind: 'act', cell: (group) => groupActions(group, refresh) });
  return table(t('nav.groups'), columns, groups);
}

/**
 * Says who did not answer, and what is missing therefore.
 * @param {{silentPartitions: number[], silentNodes: string[]}} answer
 */
export const unanswered = ({ silentPartitions, silentNodes }) => [
  silence(silentPartitions),
  silentNodes.length > 0 && make('p.warning', t('group.silent', { nodes: silentNodes.join(', ') })),
];
