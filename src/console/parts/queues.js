// Persistent sessions with what waits for them, and the ways to look into a queue, empty it and delete its session.

import { change, get, staleSince } from '../api.js';
import { folderOf, mayEndSessions, mayReadMessages } from '../caller.js';
import { fill, make } from '../dom.js';
import { bytes, number, when } from '../format.js';
import { knows, pieces, t } from '../i18n.js';
import { pageOf } from '../kinds.js';
import { performing } from './action.js';
import { clientQuery, hasClientPart, sessionPage } from './client_search.js';
import { ask, openDialog } from './dialog.js';
import { folderRemark } from './folders.js';
import { namedTopic, visibleTopic } from './names.js';
import { failure, say } from './notice.js';
import { messageDetails, preview } from './payload.js';
import { live } from './poll.js';
import { subscriptionsButton } from './session_rows.js';
import { empty, facts, table } from './table.js';

/** @typedef {{accepted?: number, delivered?: number, drops?: Record<string, number>, stalledSince?: string}} Totals */
/** @typedef {Totals & {messages: number, bytes: number, oldestAt?: string, dropped: number}} Queue */
/** @typedef {{sessionId: string, offlineSince?: string, expiresAt?: string, partition: number, queue?: Queue}} Kept */
/** @typedef {{spaceId: string, entityType: string, entityId: string, entityName: string}} Owner */
/** @typedef {Owner & {id: string, clientId: string, subscriptions: number, persistence: Kept}} Session */
/** @typedef {import('./groups.js').Group} Group */
/** @typedef {{sessions: Session[], groups: Group[], hasMore: boolean, next?: string, silent: number[], isStale: boolean}} Found */
/** @typedef {{topic: string, payload: string, at: string}} Message */
/** @typedef {() => Promise<void>} Refresh */

const EVERY_S = 5;
const SHOWN = 100;
// The messages of a queue at first, and after each "Show more". The API returns at most the last number, and 1 MiB.
const PEEKED = [50, 200, 1000];

/**
 * The offline sessions by their ids, or the queues by their sizes.
 * @param {'offline' | 'queues'} view
 * @param {{entityId?: string, search?: string, pageToken?: string}} conditions
 * @param {AbortSignal} signal
 * @returns {Promise<Found>}
 */
export async function findKept(view, { entityId, search = '', pageToken }, signal) {
  /** @param {object} query */
  const read = (query) => get('/rookery/v1/sessions', query, signal);
  /** @type {{sessions: Session[], groups?: Group[], nextPageToken?: string, silentPartitions?: number[]}} */
  const answer = await (view === 'offline'
    ? sessionPage(read, { offline: true, entityId, ...clientQuery(search), pageSize: SHOWN, pageToken })
    : get('/rookery/v1/queues', { entityId, limit: search ? 1000 : SHOWN + 1 }, signal));
  const { sessions, nextPageToken, silentPartitions = [] } = answer;
  // A group has no client identifier to search for.
  const groups = search ? [] : (answer.groups ?? []);
  const meant = sessions.filter(({ clientId }) => hasClientPart(clientId, search));
  const unknown = meant.filter(({ persistence }) => !persistence.queue).map(({ persistence }) => persistence.partition);
  return {
    sessions: meant.slice(0, SHOWN),
    groups,
    hasMore: meant.length + groups.length > SHOWN,
    next: nextPageToken,
    silent: [...new Set([...silentPartitions, ...unknown])],
    isStale: Boolean(staleSince),
  };
}

/**
 * @param {'offline' | 'queues'} view
 * @param {Found} found
 * @param {boolean} isSearch
 * @param {Refresh} refresh
 */
export function keptTable(view, { sessions, groups, hasMore, silent, isStale }, isSearch, refresh) {
  /** @type {(read: (queue: Queue) => string | Node) => (session: Session) => string | Node} */
  const ofQueue = (read) => (session) => (session.persistence.queue ? read(session.persistence.queue) : '–');
  /** @type {(false | {title: string, kind?: string, cell: (session: Session) => unknown})[]} */
  const columns = [
    {
      title: t('sessions.client'),
      kind: 'main',
      cell: ({ entityType, entityId, entityName, spaceId, clientId }) => [
        make('a', { href: pageOf(entityType, entityId) }, entityName || entityId),
        make('p.soft', { title: 'Client ID' }, clientId, folderRemark(spaceId)),
      ],
    },
    { title: t('sessions.messages'), kind: 'number', cell: ofQueue((queue) => number(queue.messages)) },
    { title: t('message.size'), kind: 'number', cell: ofQueue((queue) => bytes(queue.bytes)) },
    { title: t('queue.dropped'), kind: 'number', cell: ofQueue((queue) => number(queue.dropped)) },
    view === 'queues' && { title: t('queue.oldest'), kind: 'wide', cell: ofQueue((queue) => when(queue.oldestAt)) },
    { title: t('queue.left'), cell: ({ persistence }) => when(persistence.offlineSince, activity(persistence.queue)) },
    { title: t('queue.expires'), kind: 'wide', cell: ({ persistence }) => when(persistence.expiresAt) },
  ];
  if (view === 'offline') columns.push({ title: t('session.reads'), kind: 'plain', cell: subscriptionsButton });
  columns.push({ title: t('action'), kind: 'act', cell: (session) => actions(session, refresh) });
  const nothing = t(isSearch ? 'sessions.none_found' : `sessions.${view}.none`);
  const isEmpty = !silent.length && !groups.length;
  return [
    isStale && make('p.warning', t('sessions.stale')),
    sessions.length > 0 && make('div.sessions', table(t(`sessions.view.${view}`), columns.filter(Boolean), sessions)),
    !sessions.length && isEmpty && empty(nothing, ''),
    hasMore && make('p.hint', t('sessions.more', { n: SHOWN })),
    silence(silent),
  ];
}

/** @param {Queue} [queue] of a connected session */
const activity = (queue) => t(queue?.stalledSince ? 'queue.stalled' : 'queue.connected');

/**
 * One row for `facts` per drop reason.
 * @param {string} label the key of a text with the placeholder `reason`
 * @param {Record<string, number>} [drops]
 * @returns {string[][]}
 */
export function dropRows(label, drops = {}) {
  return Object.keys(drops)
    .sort()
    .map((name) => {
      const reason = knows(`queue.reason.${name}`) ? t(`queue.reason.${name}`) : name;
      return [t(label, { reason }), number(drops[name])];
    });
}

/**
 * The accepted, delivered and dropped messages, as rows for `facts`.
 * @param {Queue} queue
 * @returns {string[][]}
 */
export function totalRows({ accepted, delivered = 0, drops, dropped }) {
  // A cluster that still writes format 3 counts only the drops.
  if (accepted === undefined) return [[t('queue.dropped'), number(dropped)]];
  const byReason = dropRows('queue.dropped_for', drops);
  return [
    [t('queue.accepted'), number(accepted)],
    [t('queue.delivered'), number(delivered)],
    ...(byReason.length ? byReason : [[t('queue.dropped'), number(0)]]),
  ];
}

/** @param {Queue} queue */
function showTotals(queue) {
  openDialog(t('queue.totals_title'), () => facts([...totalRows(queue), [t('queue.waiting'), number(queue.messages)]]));
}

/** @param {number[]} partitions */
export const silence = (partitions) =>
  partitions.length > 0 && make('p.warning', t('queue.silent', { partitions: partitions.join(', ') }));

/**
 * A card with the sessions of a device that are offline or have messages waiting; nothing while there are none.
 * @param {string} entityId
 * @param {AbortSignal} signal
 */
export async function waitingFor(entityId, signal) {
  const place = make('div');
  const read = () => Promise.all([findKept('offline', { entityId }, signal), findKept('queues', { entityId }, signal)]);
  /** @param {Found[]} both */
  const draw = (both) => {
    const sessions = new Map(both.flatMap((found) => found.sessions).map((it) => [it.persistence.sessionId, it]));
    const silent = [...new Set(both.flatMap((found) => found.silent))];
    const rows = [...sessions.values()].map((session) => keptRow(session, async () => draw(await read())));
    const card = make('section.card', make('h2', t('queue.waiting')), make('ul.rows.kept', rows), silence(silent));
    fill(place, (sessions.size > 0 || silent.length > 0) && card);
  };
  await live(EVERY_S, signal, read, draw);
  return place;
}

/**
 * @param {Session} session
 * @param {Refresh} refresh
 */
function keptRow(session, refresh) {
  const { queue, expiresAt } = session.persistence;
  const details = [
    queue && t('queue.count', { n: queue.messages }),
    queue?.dropped > 0 && t('queue.dropped_count', { n: queue.dropped }),
    queue?.stalledSince && t('queue.stalled'),
    expiresAt && pieces('queue.expires_at', { time: when(expiresAt) }),
  ].filter(Boolean);
  const line = details.map((detail, place) => [place > 0 && ' · ', detail]);
  const about = make('div', make('span.strong.cut', session.clientId), make('span.soft', line));
  return make('li', about, actions(session, refresh));
}

/**
 * @param {Session} session
 * @param {Refresh} refresh
 */
function actions(session, refresh) {
  const { spaceId, persistence } = session;
  return make(
    'div.actions',
    persistence.queue && button(persistence.sessionId, t('queue.totals'), () => showTotals(persistence.queue)),
    sessionQueueButtons(session, refresh),
    mayEndSessions(spaceId) && deleteButton(session, refresh),
  );
}

/**
 * Two identities can use the same client ID.
 * @param {Session} session
 */
const clientOf = ({ clientId, entityName, entityId }) =>
  t('session.client', { clientId, name: entityName || entityId });

/**
 * @param {Session} session
 * @param {Refresh} refresh
 */
export function sessionQueueButtons(session, refresh) {
  const [client, { sessionId: id, queue }] = [clientOf(session), session.persistence];
  const texts = { peek: t('queue.peek_title', { client }), purge: t('queue.purge_text', { client }) };
  return queueButtons({ id, spaceId: session.spaceId, queue }, texts, refresh);
}

/** @param {Queue} [queue] */
const lossText = (queue) => (queue ? t('queue.loss', { n: queue.messages }) : t('queue.loss_unknown'));

/** @type {(id: string, text: string, onclick: (event: MouseEvent) => void) => HTMLElement} */
const button = (id, text, onclick) => make('button.button.small', { onclick, 'data-key': id }, text);

/**
 * A button that makes a call after a question.
 * @param {string} id
 * @param {string} path
 * @param {{title: string, text: string, action: string, spaceId: string}} question
 * @param {Refresh} refresh
 */
const afterQuestion = (id, path, question, refresh) =>
  button(id, question.action, () => ask({ ...question, act: () => change('POST', path, {}, {}).then(refresh) }));

/**
 * The ways to look into the queue of a session or group and to empty it, as far as the role allows.
 * @param {{id: string, spaceId: string, queue?: Queue}} owner the session or group
 * @param {{peek: string, purge: string}} texts the title of the look, and what the question says before the purge
 * @param {Refresh} refresh
 */
export function queueButtons({ id, spaceId, queue }, texts, refresh) {
  if (!queue?.messages) return [];
  const path = `/rookery/v1/queues/${encodeURIComponent(id)}`;
  const text = `${lossText(queue)} ${texts.purge}`;
  const question = { title: t('queue.purge_title'), text, action: t('queue.purge'), spaceId };
  const show = () => peek(path, texts.peek, queue.messages, spaceId, refresh);
  return [
    mayReadMessages(spaceId) && button(id, t('queue.peek'), show),
    mayEndSessions(spaceId) && afterQuestion(id, `${path}:purge`, question, refresh),
  ];
}

/**
 * @param {Session} session
 * @param {Refresh} refresh
 */
export function deleteButton(session, refresh) {
  const { spaceId, persistence } = session;
  const path = `/rookery/v1/sessions/${encodeURIComponent(persistence.sessionId)}`;
  const open = async () => {
    const { session: latest, sharedMessages: n } = await get(path);
    const text = `${t('session.delete_text', { client: clientOf(session) })} ${lossText(latest.persistence.queue)}`;
    // The server refuses to discard the messages of a shared subscription that the user was not told of.
    const discard = n !== 0;
    const details = discard && make('p.warning', n ? t('session.last_member', { n }) : t('session.maybe_last_member'));
    const act = () => change('POST', `${path}:delete`, undefined, { discard }).then(refresh);
    ask({ title: t('session.delete_title'), text, details, action: t('session.delete'), spaceId, act });
  };
  return button(persistence.sessionId, t('session.delete'), performing(open, (error) => say(error.message)));
}

/**
 * Reads once, when somebody asks: each look is in the audit log.
 * @param {string} path
 * @param {string} title
 * @param {number} count
 * @param {string} spaceId
 * @param {Refresh} refresh
 */
function peek(path, title, count, spaceId, refresh) {
  const [mayRemove, queue] = [mayEndSessions(spaceId), { path, spaceId }];
  const place = make('div.stack');
  openDialog(title, () => place, { wide: true, folders: [folderOf(spaceId)] });
  /** @param {number} step */
  const show = async (step) => {
    /** @type {{messages: Message[], messageIds?: string[], silentPartitions: number[]}} */
    const { messages, messageIds = [], silentPartitions } = await get(`${path}/messages`, { limit: PEEKED[step] });
    const n = messages.length;
    const isCut = n > 0 && n < count;
    const trouble = make('div');
    const more = make('button.button.small', { onclick: performing(() => show(step + 1), trouble) }, t('topics.more'));
    const hasMore = isCut && n === PEEKED[step] && step + 1 < PEEKED.length;
    const rows = messages.map((it, at) => messageRow(it, queue, mayRemove ? messageIds[at] : undefined, refresh));
    fill(
      place,
      make('ol.feed.queued', rows),
      !n && make('p.soft', t('sessions.queues.none')),
      isCut && make('p.hint', t('sessions.more', { n }), ' ', hasMore && more),
      trouble,
      silence(silentPartitions),
    );
    rows[PEEKED[step - 1]]?.querySelector('summary').focus();
  };
  show(0).catch((error) => fill(place, failure(error)));
}

/**
 * @param {Message} message
 * @param {{path: string, spaceId: string}} queue
 * @param {string | undefined} id absent if the message cannot be removed
 * @param {Refresh} refresh
 */
function messageRow(message, { path, spaceId }, id, refresh) {
  const line = [
    make('span.soft', when(message.at)),
    namedTopic(message.topic),
    make('span.preview', preview(message)),
  ];
  const details = make('details', make('summary', line));
  const row = make('li', details);
  const text = t('queue.remove_text', { topic: visibleTopic(message.topic) });
  const question = { title: t('queue.remove_title'), text, action: t('queue.remove'), spaceId };
  const removed = () => {
    row.remove();
    return refresh();
  };
  const expand = () => {
    details.append(messageDetails(message));
    if (!id) return;
    details.append(afterQuestion(id, `${path}/messages/${encodeURIComponent(id)}:remove`, question, removed));
  };
  details.addEventListener('toggle', expand, { once: true });
  return row;
}
