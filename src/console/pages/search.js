// The results of the search box: whatever has a name, ID, client ID or address. The API applies roles and folders.

import { get } from '../api.js';
import { folderOf, folderText, maySeeCluster } from '../caller.js';
import { fill, make } from '../dom.js';
import { when } from '../format.js';
import { language, t } from '../i18n.js';
import { loadSpaceFolders, nameOf, pageOf } from '../kinds.js';
import { ageNote } from '../parts/age.js';
import { clientQuery, sessionPage } from '../parts/client_search.js';
import { isIdMatch, textSearch } from '../parts/device_lookup.js';
import { visibleTopic } from '../parts/names.js';
import { failure } from '../parts/notice.js';
import { pause } from '../parts/poll.js';
import { empty } from '../parts/table.js';
import { link, show } from '../router.js';
import { REFUSED_SHOWN, matches } from './refused.js';

/** @typedef {(path: string, query: object) => Promise<Record<string, any>>} Read */
/** @typedef {{rows: HTMLElement[], more?: string, silentNodes?: string[]}} Results */
/** @typedef {Record<string, string>} Entry */

const SHOWN = 20;
const NAME_CHARACTERS_MAX = 50;
// After this long, a request that hangs no longer holds up later searches.
const QUEUE_MS_MAX = 60000;

/** @type {Promise<unknown>} */
let lastRequest = Promise.resolve();

/**
 * Sends one request at a time. A newer search waits for the running request, because aborting would not stop the scan.
 * @param {AbortSignal} signal
 * @returns {Read}
 */
const serialReader = (signal) => async (path, query) => {
  await lastRequest;
  signal.throwIfAborted();
  const request = get(`/rookery/v1/${path}`, query);
  lastRequest = new Promise((resolve) => {
    request.then(resolve, resolve);
    setTimeout(resolve, QUEUE_MS_MAX);
  });
  return request;
};

/**
 * The IP address in a text such as `10.0.0.7`, `10.0.0.7:50312` or `[::1]:50312`, if any.
 * @param {string} text
 */
function addressIn(text) {
  const host = text.match(/^\[(.+)\](?::\d+)?$/)?.[1] ?? text.match(/^([\d.]+):\d+$/)?.[1] ?? text;
  const isVersion4 = /^\d+(\.\d+){3}$/.test(host);
  return /^[\da-f:.]+$/i.test(host) && URL.canParse(`http://[${isVersion4 ? '::' : ''}${host}]`) ? host : undefined;
}

/** @type {(href: string, title: string, ...details: unknown[]) => HTMLElement} */
function row(href, title, ...details) {
  const line = details.filter(Boolean).map((detail, at) => [at > 0 && ' · ', detail]);
  return make('li', make('div', make('a.link.strong', { href }, title), make('p.soft', line)));
}

/** @param {Entry} it */
const resourceRow = (it) =>
  row(pageOf(it.kind, it.id), nameOf(it), t(`search.kind.${it.kind}`), `${t('folder')} ${it.folderId}`, it.id);

/** @param {string} spaceId */
const folderIn = (spaceId) => folderText(folderOf(spaceId));

/** @type {(read: Read, text: string) => Promise<Results>} */
async function exactMatches(read, text) {
  const { resources = [] } = text.length > NAME_CHARACTERS_MAX ? {} : await read('resources', { nameOrId: text });
  const more = resources.length > SHOWN ? link('devices', { search: text }) : '';
  return { rows: resources.slice(0, SHOWN).map(resourceRow), more };
}

/** @type {(spaces: Entry[], text: string) => Promise<Results>} */
async function similarSpaces(spaces, text) {
  const word = text.toLowerCase();
  const others = spaces.filter(({ id, name }) => id !== text && name !== text);
  const found = others.filter(({ id, name }) => name.toLowerCase().includes(word) || isIdMatch(id.toLowerCase(), word));
  return { rows: found.slice(0, SHOWN).map(resourceRow), more: found.length > SHOWN ? link('registries') : '' };
}

/** @type {(read: Read, text: string) => Promise<Results>} */
async function similarDevices(read, text) {
  const { devices, nextPageToken } = await read('devices', { ...textSearch(text), skipTotal: true, pageSize: SHOWN });
  /** @type {Entry[]} */
  const others = devices.filter((/** @type {Entry} */ { id, name }) => id !== text && name !== text);
  const rows = others.map((it) =>
    row(pageOf('device', it.id), nameOf(it), it.registryName || it.registryId, folderIn(it.registryId), it.id),
  );
  return { rows, more: nextPageToken && link('devices', { search: text }) };
}

/** @type {(read: Read, query: {client?: string, address?: string, offline?: boolean}) => Promise<Results>} */
async function matchingSessions(read, { client = '', address, offline }) {
  const query = { ...clientQuery(client), address, offline, pageSize: SHOWN };
  const { sessions, nextPageToken } = await sessionPage((page) => read('sessions', page), query);
  const view = offline && 'offline';
  /** @param {Entry} it */
  const sessionRow = (it) => {
    const owner = make('a', { href: pageOf(it.entityType, it.entityId) }, it.entityName || it.entityId);
    const href = link('sessions', { client: it.clientId, entity: it.entityId, view });
    return row(href, visibleTopic(it.clientId || it.id), owner, folderIn(it.spaceId), it.address, it.node);
  };
  return { rows: sessions.map(sessionRow), more: nextPageToken && link('sessions', { client, address, view }) };
}

/** @type {(read: Read, text: string) => Promise<Results>} */
async function rejections(read, text) {
  const { clients, silentNodes } = await read('refusedClients', { limit: REFUSED_SHOWN, language });
  const href = link('refused', { filter: text });
  /** @type {Entry[]} */
  const found = clients.filter((/** @type {Entry} */ it) => matches({ ...it, code: '', problem: '', node: '' }, text));
  /** @param {Entry} it */
  const clientRow = (it) =>
    row(href, it.entityName || it.commonName || it.login || it.address, it.problem, it.address, when(it.at));
  return { rows: found.slice(0, SHOWN).map(clientRow), more: found.length > SHOWN ? href : '', silentNodes };
}

/** @param {Results} results */
function resultList({ rows, more, silentNodes: nodes = [] }) {
  const gap = nodes.length > 0 && make('p.warning', t('silent_nodes', { nodes: nodes.join(', '), n: nodes.length }));
  if (!rows.length && !more) return gap;
  return [gap, rows.length > 0 && make('ul.rows', rows), more && make('p', make('a', { href: more }, t('search.all')))];
}

/** @param {{query: URLSearchParams, signal: AbortSignal}} page */
export async function search({ query, signal }) {
  const text = query.get('q')?.trim();
  if (!text) return make('section', make('h1', t('search')), make('p.lead', t('search.hint')));
  const [read, address] = [serialReader(signal), addressIn(text)];
  const spaces = loadSpaceFolders(signal);
  /** @type {[string, () => Promise<Results>][]} */
  const sources = [
    [t('search.exact'), () => exactMatches(read, text)],
    address && [t('search.from', { address }), () => matchingSessions(read, { address })],
    [t('search.spaces'), async () => similarSpaces(await spaces, text)],
    [t('nav.devices'), () => similarDevices(read, text)],
    [t('nav.sessions'), () => matchingSessions(read, { client: text })],
    [t('search.offline'), () => matchingSessions(read, { client: text, offline: true })],
    maySeeCluster() && [t('nav.refused'), () => rejections(read, address ?? text)],
  ];
  const [status, results] = [make('div', make('p.hint', { role: 'status' }, t('search.running'))), make('div.stack')];
  const run = async () => {
    await spaces;
    for (const [title, find] of sources.filter(Boolean)) {
      const content = await find().then(resultList, failure);
      if (content) results.append(make('section.card', make('h2', title), content));
    }
    if (!results.firstChild) fill(results, empty(t('search.none'), t('search.hint')));
    fill(status, ageNote(show));
  };
  // A quick search appears whole, so that Back can restore the scroll position. A slow one appears piece by piece.
  await Promise.race([run(), pause(1, signal)]);
  return make('section', make('h1', t('search.title', { text })), status, results);
}
