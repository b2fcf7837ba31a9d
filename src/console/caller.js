// Who is signed in, and what the role allows. What it does not allow is not offered; the server decides in any case.

import { ApiError, callerOf, useToken } from './api.js';
import { t } from './i18n.js';

// Each includes the ones before it. Other roles only publish, or read without seeing who is online.
const ORDER = ['VIEWER', 'READER', 'SUPPORT', 'OPERATOR', 'EDITOR', 'ADMIN'];

/** The token without its secret. */
export let caller = null;

/** Where devices connect. */
export let mqttsPort = 8883;

/** The answering node's `cluster.display_name`, if any. */
export let clusterName = '';

/** The global role, and the role in one folder. Without `folderId`, the roles in all folders. */
function rolesOf({ role, additionalRoles = [], grants }, folderId) {
  const applicable = grants.filter((grant) => !folderId || grant.folderId === folderId);
  return [role, ...additionalRoles, ...applicable.map((grant) => grant.role)];
}

/** Takes a token if the server knows it and it may read. */
export async function signIn(secret) {
  const { token, mqttsPort: port, clusterName: name = '' } = await callerOf(secret);
  if (!rolesOf(token).some((role) => ORDER.includes(role) || role === 'AUDIT_READER'))
    throw new ApiError(400, { message: t('sign_in.no_reader') });
  caller = token;
  mqttsPort = port || mqttsPort;
  clusterName = name;
  useToken(secret);
}

/** Equal for two tokens only if they belong to the same person and have the same roles. */
export function callerIdentity() {
  const { id, name, person, role, additionalRoles, grants } = caller;
  return JSON.stringify([name || id, person?.issuer, person?.subject, role, additionalRoles, grants]);
}

let page;

/**
 * Declares that the current page shows a resource of one folder. Until the user leaves the page, roles in other folders
 * enable no controls. On a page that declares no folder, a role in any folder counts.
 * @param {string | undefined} folderId
 * @param {AbortSignal} signal the page's signal
 */
export function setPageFolder(folderId, signal) {
  // A late response for the previous page must not replace the folder of the current one.
  if (!signal.aborted) page = { folderId, signal };
}

export const pageFolder = () => (page?.signal.aborted ? undefined : page?.folderId);

/** Whether the caller sees several folders, so that pages must say which one they mean. */
export let seesSeveralFolders = false;

/** @param {number} count the number of folders that the caller may read */
export function setFolderCount(count) {
  seesSeveralFolders = count > 1;
}

/**
 * Such as "Folder staging". Empty for a caller who sees only one folder.
 * @param {string | undefined | (string | undefined)[]} folderIds one ID, or a list in which IDs may repeat
 */
export function folderText(folderIds) {
  const names = [...new Set([folderIds].flat().filter(Boolean))].sort();
  if (!seesSeveralFolders || !names.length) return '';
  return t(names.length > 1 ? 'folder.several' : 'folder.one', { names: names.join(', ') });
}

let listed;

/**
 * Declares the folders of the registries and broker namespaces whose resources the current page may show.
 * @param {{id: string, folderId: string}[]} spaces
 * @param {AbortSignal} signal the page's signal
 */
export function setPageSpaces(spaces, signal) {
  if (!signal.aborted) listed = { folders: new Map(spaces.map(({ id, folderId }) => [id, folderId])), signal };
}

/**
 * The folder of a registry or broker namespace that the page has declared, or else the page's folder.
 * @param {string} [spaceId]
 * @returns {string | undefined}
 */
export const folderOf = (spaceId) =>
  (listed?.signal.aborted ? undefined : listed?.folders.get(spaceId)) ?? pageFolder();

const has = (role, folderId) => rolesOf(caller, folderId).some((given) => ORDER.indexOf(given) >= ORDER.indexOf(role));

/**
 * Payloads: messages, twins, commands, rollouts and traces.
 * @param {string} [spaceId] the registry or broker namespace of the resource, on a page that spans folders
 */
export const mayReadMessages = (spaceId) => has('READER', folderOf(spaceId));
/** For the menu, which does not depend on the current page. */
export const mayReadMessagesInAnyFolder = () => has('READER');
/**
 * Acknowledging and muting alarms, and the commands that the registry allows to support staff.
 * @param {string} [spaceId]
 */
export const mayAssist = (spaceId) => has('SUPPORT', folderOf(spaceId));
/**
 * Any command, configs, and clearing alarms.
 * @param {string} [spaceId]
 */
export const mayOperate = (spaceId) => has('OPERATOR', folderOf(spaceId));
/** @param {string} [spaceId] */
export const mayEdit = (spaceId) => has('EDITOR', folderOf(spaceId));
/** @param {string} [spaceId] */
export const mayEndSessions = (spaceId) => has('ADMIN', folderOf(spaceId));
/** What belongs to no folder is only for roles that hold everywhere: nodes, and clients that nobody knows. */
export const maySeeCluster = () => ORDER.includes(caller.role);
export const mayAdminister = () => caller.role === 'ADMIN';
export const mayReadAudit = () => mayAdminister() || rolesOf(caller).includes('AUDIT_READER');
/**
 * False for a caller who may only read the audit log.
 * @param {string} [folderId]
 */
export const maySeeFleet = (folderId) => has('VIEWER', folderId);
