// Searches with expressions. A search that runs out of time responds with a page token, which these functions follow.

import { get } from '../api.js';

/**
 * @typedef {object} SearchAnswer
 * @property {import('./device_export.js').Summary[]} devices
 * @property {{value: string, devices: number}[]} counts
 * @property {string} nextPageToken
 * @property {number} total
 * @property {boolean} totalUnknown
 * @property {number} others
 * @property {number} withoutValue
 * @property {number} errors
 * @property {string} error
 */

const PATH = '/rookery/v1/devices';
// The most values that the server lists in a count.
const COUNTED_MAX = 1000;

/**
 * A page that is full, unless it is the last.
 * @param {{pageSize: number} & Record<string, unknown>} query
 * @param {AbortSignal} [signal]
 * @returns {Promise<SearchAnswer>}
 */
export async function findDevices(query, signal) {
  /** @type {SearchAnswer} */
  const page = await get(PATH, query, signal);
  while (page.nextPageToken && page.devices.length < query.pageSize) {
    const rest = { pageToken: page.nextPageToken, pageSize: query.pageSize - page.devices.length };
    /** @type {SearchAnswer} */
    const next = await get(PATH, { ...query, ...rest }, signal);
    page.devices.push(...next.devices);
    page.nextPageToken = next.nextPageToken;
    page.errors += next.errors;
    page.error ||= next.error;
  }
  return page;
}

/**
 * The counts of all matching devices.
 * @param {{countBy: string} & Record<string, unknown>} query
 * @param {AbortSignal} [signal]
 * @returns {Promise<SearchAnswer>}
 */
export async function countDevices(query, signal) {
  /** @type {SearchAnswer} */
  const all = await get(PATH, query, signal);
  if (!all.nextPageToken) return all;
  const sums = new Map(all.counts.map(({ value, devices }) => [value, devices]));
  while (all.nextPageToken) {
    /** @type {SearchAnswer} */
    const next = await get(PATH, { ...query, pageToken: all.nextPageToken }, signal);
    for (const { value, devices } of next.counts) sums.set(value, (sums.get(value) ?? 0) + devices);
    all.nextPageToken = next.nextPageToken;
    all.total += next.total;
    all.withoutValue += next.withoutValue;
    all.errors += next.errors;
    all.error ||= next.error;
  }
  all.counts = [...sums].map(([value, devices]) => ({ value, devices }));
  all.counts.sort((one, other) => other.devices - one.devices || (one.value < other.value ? -1 : 1));
  all.others = all.counts.splice(COUNTED_MAX).reduce((sum, { devices }) => sum + devices, 0);
  return all;
}
