// Registries, devices and brokers: where the API has them, and what they have in common.

import { get, getAll } from './api.js';
import { caller, setFolderCount, setPageSpaces } from './caller.js';
import { setPageError } from './freshness.js';
import { link } from './router.js';

export const KINDS = {
  device: { path: '/iot-devices/v1/devices', idField: 'deviceId', page: 'devices' },
  registry: { path: '/iot-devices/v1/registries', idField: 'registryId', page: 'registries', list: 'registries' },
  broker: { path: '/iot-broker/v1/brokers', idField: 'brokerId', page: 'brokers', list: 'brokers' },
};

/** What somebody may call it: its name, or the id if it has none. */
export const nameOf = (entity) => entity.name || entity.id;

export const pathOf = (kind, id, rest = '') => `${KINDS[kind].path}/${encodeURIComponent(id)}${rest}`;
export const pageOf = (kind, id) => link(`${KINDS[kind].page}/${id}`);

/** The page of an id of which the kind is not known. */
export async function pageOfAny(id) {
  const found = (kind) => get(pathOf(kind, id)).then(() => pageOf(kind, id));
  return Promise.any(Object.keys(KINDS).map(found)).catch(() => pageOf('device', id));
}

const DEFAULT_FOLDER = 'default';
const FOLDERS_AT_ONCE = 16;
let firstFolder;

/**
 * The folders that the caller may read.
 * @param {AbortSignal} [signal]
 * @param {boolean} [withSpaces]
 */
export async function readFolders(signal, withSpaces) {
  const { folders } = await get('/rookery/v1/folders', { withSpaces }, signal);
  firstFolder = (folders.find(({ id }) => id === DEFAULT_FOLDER) ?? folders[0])?.id;
  setFolderCount(folders.length);
  return folders;
}

/**
 * Updates `seesSeveralFolders`. After a failure the previous value stays, and the page's own requests report the cause.
 * @param {AbortSignal} signal
 */
export const countFolders = (signal) => readFolders(signal).catch(() => undefined);

const byNameAndFolder = (a, b) => nameOf(a).localeCompare(nameOf(b)) || a.folderId.localeCompare(b.folderId);

/**
 * The registries and brokers of all folders by name, in one request.
 * @param {AbortSignal} [signal]
 * @returns {Promise<{kind: string, id: string, name: string, folderId: string}[]>}
 */
export async function allSpaces(signal) {
  const folders = await readFolders(signal, true);
  return folders.flatMap(({ id, spaces: all }) => all.map((it) => ({ ...it, folderId: id }))).sort(byNameAndFolder);
}

/** All registries, or all brokers, by name. */
export const spaces = async (kind, signal) => (await allSpaces(signal)).filter((space) => space.kind === kind);

/** As `spaces`, with all attributes. This takes a request for each folder. */
export async function spacesInFull(kind, signal) {
  const { path, list } = KINDS[kind];
  const pending = (await readFolders(signal)).filter((folder) => folder[list] > 0);
  const ofFolder = ({ id }) => getAll(path, list, { folderId: id }, signal);
  let all = [];
  while (pending.length) all = all.concat(...(await Promise.all(pending.splice(0, FOLDERS_AT_ONCE).map(ofFolder))));
  return all.sort(byNameAndFolder);
}

/**
 * Declares the folders of all registries and broker namespaces, for a page whose responses do not name folders.
 * @param {AbortSignal} signal the page's signal
 * @returns {Promise<any[]>} all of them, if they could be read
 */
export async function loadSpaceFolders(signal) {
  // If the request fails, a role in any folder counts, so the page hides no control that the server would allow.
  const failed = (error) => {
    if (!signal.aborted) setPageError(error.message);
    return [];
  };
  const all = await allSpaces(signal).catch(failed);
  setPageSpaces(all, signal);
  return all;
}

/** The folder in which something new is made, unless somebody says another. */
export const usualFolder = () => caller.grants[0]?.folderId ?? firstFolder ?? DEFAULT_FOLDER;
