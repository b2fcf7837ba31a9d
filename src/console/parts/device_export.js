// All devices that match a search, and the file of them.

import { get } from '../api.js';
import { writeTable } from '../csv.js';
import { download } from './download.js';

/**
 * @typedef {object} Summary
 * @property {string} id
 * @property {string} name
 * @property {string} description
 * @property {string} type
 * @property {string} registryId
 * @property {string} registryName
 * @property {Record<string, string>} labels
 * @property {Record<string, string>} topicAliases
 * @property {boolean} online
 * @property {boolean} presenceUnknown
 * @property {boolean} disabled
 * @property {string} [since]
 */

/**
 * @param {object} conditions
 * @param {AbortSignal} signal
 * @param {(count: number) => void} progress
 */
export async function allMatching(conditions, signal, progress) {
  /** @type {Map<string, Summary>} */
  const found = new Map();
  let pageToken = '';
  do {
    // In the default order, a device that connects keeps its place, and later pages do not scan the whole fleet.
    const query = { ...conditions, pageSize: 1000, pageToken };
    const answer = await get('/rookery/v1/devices', query, signal);
    for (const device of answer.devices) found.set(device.id, device);
    progress(found.size);
    pageToken = answer.nextPageToken;
  } while (pageToken);
  const { compare } = new Intl.Collator('en', { numeric: true });
  return [...found.values()].sort((one, other) => compare(one.name, other.name));
}

/** @param {Summary[]} devices */
export function exportDevices(devices) {
  const keys = [...new Set(devices.flatMap(({ labels }) => Object.keys(labels)))].sort();
  const aliases = [...new Set(devices.flatMap(({ topicAliases }) => Object.keys(topicAliases)))].sort();
  const hasTypes = devices.some(({ type }) => type !== 'device');
  const head = ['id', 'name', 'description', 'registry', 'online', 'since', 'disabled'];
  if (hasTypes) head.push('device.type');
  const rows = devices.map((device) => [
    device.id,
    device.name,
    device.description,
    device.registryName || device.registryId,
    device.presenceUnknown ? '' : String(device.online),
    device.since ?? '',
    String(device.disabled),
    ...(hasTypes ? [device.type] : []),
    ...keys.map((key) => (Object.hasOwn(device.labels, key) ? device.labels[key] || null : '')),
    ...aliases.map((alias) => aliasTarget(device, alias)),
  ]);
  head.push(...keys.map((key) => `label.${key}`), ...aliases.map((alias) => `alias.${alias}`));
  download('devices.csv', writeTable([head, ...rows]));
}

/**
 * With `{id}` in place of the device's ID, so that the alias also fits a copy with another ID.
 * @param {Summary} device
 * @param {string} alias
 */
const aliasTarget = ({ topicAliases }, alias) =>
  Object.hasOwn(topicAliases, alias) ? topicAliases[alias].replace(/^(\$\w+\/)[^/]+/, '$1{id}') : '';
