// Sessions: first those for whose clients most bytes wait. Two more views show those that are kept for later.

import { get, staleSince } from '../api.js';
import { mayEndSessions, mayReadMessages, maySeeCluster } from '../caller.js';
import { fill, make } from '../dom.js';
import { bytes, number, when } from '../format.js';
import { t } from '../i18n.js';
import { loadSpaceFolders, pageOf } from '../kinds.js';
import { ageNote } from '../parts/age.js';
import { clientQuery, hasClientPart, sessionPage } from '../parts/client_search.js';
import { folderNote, folderRemark } from '../parts/folders.js';
import { choice, segments } from '../parts/form.js';
import { groupTable } from '../parts/groups.js';
import { failure } from '../parts/notice.js';
import { pager } from '../parts/pager.js';
import { keepingFocus, live } from '../parts/poll.js';
import { findKept, keptTable, sessionQueueButtons, silence } from '../parts/queues.js';
import { endButton, subscriptionsButton } from '../parts/session_rows.js';
import { empty, table } from '../parts/table.js';
import { MEASURES, trafficColumns } from '../parts/traffic.js';
import { link, note } from '../router.js';

const EVERY_S = 5;
const SHOWN = 100;
const TYPING_MS = 150;
const VIEWS = ['connected', 'traffic', 'offline', 'queues'];

export async function sessions({ query, signal, kept: visit }) {
  const place = make('div.stack');
  let typed = query.get('client') ?? '';
  let view = VIEWS.find((known) => known === query.get('view')) ?? VIEWS[0];
  let trail = visit.trail ?? [''];
  const [address, entityId] = [query.get('address') ?? '', query.get('entity') ?? ''];
  const order = choice(
    MEASURES.map((measure) => [measure.order, `${t('traffic.order')}: ${measure.title}`]),
    (MEASURES.find((measure) => measure.order === query.get('order')) ?? MEASURES[0]).order,
    { 'aria-label': t('traffic.order'), onchange: () => again() },
  );
  const lead = make('p.lead');
  let watching = new AbortController();
  const watch = async () => {
    watching.abort();
    watching = new AbortController();
    const both = AbortSignal.any([signal, watching.signal]);
    const isLive = view === VIEWS[0];
    fill(lead, t(isLive ? 'sessions.lead' : `sessions.${view}.lead`));
    order.hidden = view !== 'traffic';
    // A search can visit every session, so only the user repeats it.
    const present = async (read, content) => {
      if (!typed && !address) return live(EVERY_S, both, read, (answer) => fill(place, content(answer)));
      const [answer, age] = [await read(), ageNote(() => again(trail))];
      return keepingFocus(() => fill(place, age, content(answer)));
    };
    if (view === 'traffic') {
      const request = { order: order.value, ...clientQuery(typed), entityId, pageSize: SHOWN };
      const busiest = () => get('/rookery/v1/sessions', request, both);
      return present(busiest, (answer) => trafficRows(answer, request.order, typed));
    }
    const pageToken = trail.at(-1);
    const wanted = { search: typed, entityId, pageToken };
    const read = () => (isLive ? found({ ...wanted, address }, both) : findKept(view, wanted, both));
    const draw = (answer) => (isLive ? rows(answer, typed || address, watch) : kept(view, answer, typed, watch));
    const turn = (tokens) => again(tokens).then(() => scrollTo(0, 0));
    await present(read, (answer) => [draw(answer), pager(trail, answer.next, turn)]);
  };
  const again = (wanted = ['']) => {
    // A pause in typing can end after the user has left the page.
    if (signal.aborted) return undefined;
    trail = visit.trail = wanted;
    const sorting = view === 'traffic' && order.value;
    note('sessions', { client: typed, address, entity: entityId, view: view !== VIEWS[0] && view, order: sorting });
    return watch().catch((error) => error.name !== 'AbortError' && fill(place, failure(error)));
  };
  const views = segments({
    label: t('sessions.view'),
    options: VIEWS.map((key) => [key, t(`sessions.view.${key}`)]),
    value: view,
    onchange: (chosen) => {
      view = chosen;
      again();
    },
  });
  await loadSpaceFolders(signal);
  await watch();
  let typing;
  const search = make('input', {
    type: 'search',
    value: typed,
    placeholder: t('sessions.search'),
    'aria-label': t('sessions.search'),
    'aria-keyshortcuts': '/',
    autocomplete: 'off',
    spellcheck: 'false',
    oninput: () => {
      clearTimeout(typing);
      typing = setTimeout(() => {
        typed = search.value.trim();
        again();
      }, TYPING_MS);
    },
  });
  const all = make('a', { href: link('sessions') }, t('sessions.all'));
  const filters = address ? [make('span', t('search.from', { address })), all] : [views, order];
  const bar = make('div.bar', search, filters, entityId && [make('span.soft', t('sessions.of_one')), all]);
  return make('section', make('h1', t('nav.sessions')), lead, bar, place);
}

const kept = (view, answer, typed, refresh) => [
  answer.groups.length > 0 && groupTable(answer.groups, refresh),
  keptTable(view, answer, typed !== '', refresh),
];

async function found({ search, address, entityId, pageToken }, signal) {
  const read = (query) => get('/rookery/v1/sessions', query, signal);
  const ranks = maySeeCluster() && !pageToken && !address && !entityId;
  const [{ backlogs, silentNodes }, queued, { sessions: all, nextPageToken }] = await Promise.all([
    ranks ? get('/rookery/v1/backlogs', { limit: SHOWN }, signal) : { backlogs: [], silentNodes: [] },
    ranks ? get('/rookery/v1/queues', { limit: SHOWN }, signal) : { sessions: [], silentPartitions: [] },
    sessionPage(read, { ...clientQuery(search), address, entityId, withQueues: true, pageSize: SHOWN, pageToken }),
  ]);
  const inMemory = new Map(backlogs.map(({ session, queues }) => [session.id, queues]));
  const largest = [...backlogs.map(({ session }) => session), ...queued.sessions];
  const meant = largest.filter(({ connectedAt, clientId }) => connectedAt && hasClientPart(clientId, search));
  // The later lists have the queues of persistent sessions.
  const sessions = new Map([...meant, ...all].map((session) => [session.id, session]));
  const entries = [...sessions.values()].map((session) => ({ session, backlog: backlogOf(session, inMemory) }));
  entries.sort((one, other) => (other.backlog?.bytes ?? 0) - (one.backlog?.bytes ?? 0));
  return { entries, next: nextPageToken, silentNodes, silentPartitions: queued.silentPartitions, staleSince };
}

/** A persistent session's queue includes the messages in flight. Nothing if its partition has not said. */
function backlogOf({ id, persistence }, inMemory) {
  if (persistence) return persistence.queue;
  const { inFlightMessages = 0, queuedMessages = 0, bytes: size = 0 } = inMemory.get(id) ?? {};
  return { messages: inFlightMessages + queuedMessages, bytes: size };
}

function rows({ entries, silentNodes, silentPartitions }, typed, ended) {
  if (!entries.length) return empty(t(typed ? 'sessions.none_found' : 'sessions.none'));
  const isBehind = entries.some(({ backlog }) => !backlog || backlog.messages > 0 || backlog.bytes > 0);
  const figure = (title, read) =>
    isBehind && { title, kind: 'number', cell: ({ backlog }) => (backlog ? read(backlog) : t('unknown')) };
  const owner = ({ session }) => [clientOf(session), folderNote(session.spaceId)];
  const actions = ({ session }) =>
    make(
      'div.actions',
      session.persistence && sessionQueueButtons(session, ended),
      mayEndSessions(session.spaceId) && endButton(session, ended),
    );
  const hasActions = ({ session: { spaceId, persistence } }) =>
    mayEndSessions(spaceId) || (mayReadMessages(spaceId) && persistence?.queue?.messages > 0);
  const columns = [
    { title: t('sessions.client'), kind: 'main', cell: owner },
    { title: 'Client ID', cell: ({ session }) => make('code.cut', session.clientId) },
    figure(t('sessions.waiting'), (backlog) => bytes(backlog.bytes)),
    figure(t('sessions.messages'), (backlog) => number(backlog.messages)),
    { title: t('session.reads'), kind: 'plain', cell: ({ session }) => subscriptionsButton(session) },
    { title: t('sessions.since'), cell: ({ session }) => when(session.connectedAt) },
    { title: t('node'), kind: 'wide', cell: ({ session }) => session.node },
    { title: t('address'), kind: 'wide', cell: ({ session }) => session.address },
    entries.some(hasActions) && { title: t('action'), kind: 'act', cell: actions },
  ].filter(Boolean);
  return [
    staleSince && make('p.warning', t('sessions.stale')),
    make('div.sessions', table(t('nav.sessions'), columns, entries)),
    silence(silentPartitions),
    silentNodes.length > 0 &&
      make('p.warning', t('silent_nodes', { nodes: silentNodes.join(', '), n: silentNodes.length })),
  ];
}

/**
 * @param {{sessions: object[], silentNodes: string[]}} answer
 * @param {string} order
 * @param {string} search
 */
function trafficRows({ sessions: busiest, silentNodes }, order, search) {
  const traceLink = ({ session: { entityId: entity, clientId: client, entityType, spaceId } }) => {
    // A device may come back with another client ID.
    const href = link('trace', { entity, client: entityType !== 'device' && client });
    return mayReadMessages(spaceId) && make('a.button.small', { href }, t('nav.trace'));
  };
  const connection = ({ clientId, node, spaceId }) =>
    make('p.soft', clientId && `${clientId} · `, node, folderRemark(spaceId));
  const columns = [
    { title: t('sessions.client'), kind: 'main', cell: ({ session }) => [clientOf(session), connection(session)] },
    ...trafficColumns(order),
    busiest.some(({ spaceId }) => mayReadMessages(spaceId)) && { title: t('action'), kind: 'act', cell: traceLink },
  ].filter(Boolean);
  const entries = busiest.map((session) => ({ session }));
  return [
    silentNodes.length > 0 &&
      make('p.warning', t('silent_nodes', { nodes: silentNodes.join(', '), n: silentNodes.length })),
    entries.length
      ? make('div.traffic', table(t('nav.sessions'), columns, entries))
      : empty(t(search ? 'sessions.none_found' : 'sessions.none')),
  ];
}

const clientOf = ({ entityType, entityId, entityName }) =>
  make('a', { href: pageOf(entityType, entityId) }, entityName || entityId);
