// Reads devices without a scan of the fleet, so that a page can repeat the request.

import { get } from '../api.js';
import { findDevices } from './device_search.js';

/** @typedef {import('./device_export.js').Summary} Summary */

const PATH = '/rookery/v1/devices';
// This many of the longest IDs fit the 8 KiB that proxies allow for a URL.
const IDS_MAX = 100;

/**
 * Omits the devices that do not exist, or that the caller may not see.
 * @param {string[]} ids
 * @param {AbortSignal} [signal]
 * @param {object} [conditions] of a search, which the devices must also match
 */
export async function devicesById(ids, signal, conditions = {}) {
  /** @type {Map<string, Summary>} */
  const found = new Map();
  for (let at = 0; at < ids.length; at += IDS_MAX) {
    const query = { ...conditions, ids: ids.slice(at, at + IDS_MAX), pageSize: IDS_MAX };
    const { devices } = await findDevices(query, signal);
    for (const device of devices) found.set(device.id, device);
  }
  return found;
}

/**
 * Runs a query if all devices of its registry, or of the fleet, fit one lookup. Otherwise returns nothing.
 * @param {{registryId?: string} & Record<string, unknown>} query
 * @param {AbortSignal} signal
 * @returns {Promise<{devices: Summary[], total: number} | undefined>}
 */
export async function queryIfSmall(query, signal) {
  const all = await get(PATH, { registryId: query.registryId, skipTotal: true, pageSize: IDS_MAX }, signal);
  if (all.nextPageToken) return undefined;
  const ids = all.devices.map((/** @type {Summary} */ { id }) => id);
  return ids.length ? get(PATH, { ...query, ids }, signal) : all;
}

/**
 * The request parameters for a typed text. A short word must not match the random characters of a generated ID.
 * @param {string} search
 */
export const textSearch = (search) => (search ? { search, skipShortIdMatches: true } : { search });

/** As in the server's search, a shorter word does not match a generated ID. */
export const GENERATED_ID_PART_MIN = 8;

/**
 * Whether a text contains a word, which must be long if the text is a generated ID or a fingerprint.
 * @param {string} text in lower case
 * @param {string} word in lower case
 */
export const isIdMatch = (text, word) =>
  text.includes(word) && (word.length >= GENERATED_ID_PART_MIN || !/^(are[a-z\d]{17}|[a-f\d]{40})$/.test(text));
