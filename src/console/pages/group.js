// One group: what waits for it, and its members. Those that are slow come first, then those that are away.

import { get, staleSince } from '../api.js';
import { folderOf, mayEndSessions, setPageFolder } from '../caller.js';
import { fill, make } from '../dom.js';
import { bytes, duration, number, when } from '../format.js';
import { isOutdated } from '../freshness.js';
import { t } from '../i18n.js';
import { loadSpaceFolders } from '../kinds.js';
import { idText } from '../parts/copy.js';
import { folderLine } from '../parts/folders.js';
import { groupActions, membership, ownerOf, unanswered } from '../parts/groups.js';
import { live } from '../parts/poll.js';
import { deleteButton, totalRows } from '../parts/queues.js';
import { endButton } from '../parts/session_rows.js';
import { empty, facts, table } from '../parts/table.js';
import { link } from '../router.js';

/** @typedef {import('../parts/groups.js').Group} Group */
/** @typedef {import('../parts/queues.js').Refresh} Refresh */
/** @typedef {import('../parts/queues.js').Session & {id: string, node: string, connectedAt?: string}} Session */
/** @typedef {{inFlightMessages: number, oldestInFlightS: number}} Held */
/** @typedef {{session: Session, qos: number, queues?: Held, slow: boolean}} Member */
/** @typedef {{group: Group, members: Member[], silentPartitions: number[], silentNodes: string[]}} Details */

const EVERY_S = 5;

/** The states of a member in the order of the table, with their colours. */
const STATES = { slow: 'warn', offline: 'bad', unknown: 'off', ok: 'good' };

/** @param {{id: string, signal: AbortSignal}} page */
export async function groupPage({ id, signal }) {
  await loadSpaceFolders(signal);
  const [heading, place] = [make('h1'), make('div.stack')];
  /** @returns {Promise<{details?: Details, isStale?: boolean}>} */
  const read = async () => {
    try {
      const details = await get(`/rookery/v1/groups/${encodeURIComponent(id)}`, {}, signal);
      return { details, isStale: Boolean(staleSince) };
    } catch (error) {
      // A group ends with its last member, also while somebody looks at it.
      if (error.status === 404 && heading.textContent) return {};
      throw error;
    }
  };
  /** @param {{details?: Details, isStale?: boolean}} answer */
  const draw = ({ details, isStale }) => {
    if (!details) {
      fill(place, empty(t('group.ended'), '', make('a', { href: link('groups') }, t('nav.groups'))));
      return;
    }
    /** @type {Refresh} */
    const refresh = async () => draw(await read());
    setPageFolder(folderOf(details.group.spaceId), signal);
    fill(heading, details.group.name);
    fill(
      place,
      isStale && make('p.warning', t('groups.stale')),
      unanswered(details),
      make('div.columns', about(details.group), waiting(details.group, refresh)),
      make('h2', t('group.members')),
      memberTable(details.members, refresh),
    );
  };
  await live(EVERY_S, signal, read, draw);
  return make('section', folderLine(), heading, place);
}

/** @param {Group} group */
const about = (group) =>
  make(
    'section.card',
    make('h2', t('about')),
    facts([
      [t('group.filter'), make('code.filter', group.topicFilter)],
      [t('sessions.client'), ownerOf(group)],
      [t('group.members'), membership(group)],
      ['ID', idText(group.id)],
    ]),
  );

/**
 * @param {Group} group
 * @param {Refresh} refresh
 */
function waiting(group, refresh) {
  const { persistent, queue } = group;
  return make(
    'section.card',
    make('h2', t('queue.waiting')),
    !persistent && make('p.soft', t('group.no_queue')),
    queue && [
      facts([
        [t('sessions.messages'), number(queue.messages)],
        [t('message.size'), bytes(queue.bytes)],
        [t('queue.oldest'), when(queue.oldestAt)],
        ...totalRows(queue),
      ]),
      groupActions(group, refresh),
    ],
  );
}

/**
 * @param {Member} member
 * @returns {keyof typeof STATES}
 */
function stateOf({ session, queues, slow }) {
  if (!session.connectedAt) return 'offline';
  if (!queues || isOutdated) return 'unknown';
  return slow ? 'slow' : 'ok';
}

/**
 * @param {Member[]} members
 * @param {Refresh} refresh
 */
function memberTable(members, refresh) {
  /** @param {Member} member */
  const state = (member) => [make(`span.dot.${STATES[stateOf(member)]}`), t(`member.${stateOf(member)}`)];
  /** @param {Member} member */
  const inFlight = ({ queues }) => (queues ? number(queues.inFlightMessages) : '–');
  /** @param {Member} member */
  const waited = ({ queues }) => (queues?.inFlightMessages > 0 ? duration(queues.oldestInFlightS) : '–');
  /** @param {Member} member */
  const since = ({ session }) => when(session.connectedAt ?? session.persistence.offlineSince);
  /** @param {Member} member */
  const action = ({ session }) => (session.connectedAt ? endButton : deleteButton)(session, refresh);
  /** @type {{title: string, kind?: string, cell: (member: Member) => unknown}[]} */
  const columns = [
    { title: 'Client ID', kind: 'main', cell: ({ session }) => session.clientId || session.id },
    { title: t('partitions.condition'), kind: 'plain', cell: state },
    { title: t('group.in_flight'), kind: 'number', cell: inFlight },
    { title: t('group.waited'), cell: waited },
    { title: t('group.since'), kind: 'wide', cell: since },
    { title: t('node'), kind: 'wide', cell: ({ session }) => session.node || '–' },
  ];
  if (mayEndSessions()) columns.push({ title: t('action'), kind: 'act', cell: action });
  /** @param {Member} member */
  const rank = (member) => Object.keys(STATES).indexOf(stateOf(member));
  const sorted = [...members].sort((a, b) => rank(a) - rank(b));
  return table(t('group.members'), columns, sorted);
}
