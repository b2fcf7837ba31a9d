// The names of devices of which a page has only the ids.

import { get } from '../api.js';

const AT_ONCE = 50;

/**
 * Those that exist and have one. It never fails: the ids can always be shown instead.
 * @param {string[]} ids
 * @param {AbortSignal} signal
 * @returns {Promise<Map<string, string>>}
 */
export async function deviceNames(ids, signal) {
  const [names, wanted] = [new Map(), [...new Set(ids)]];
  for (let at = 0; at < wanted.length && !signal.aborted; at += AT_ONCE) {
    const where = `device.id in ${JSON.stringify(wanted.slice(at, at + AT_ONCE))}`;
    const answer = await get('/rookery/v1/devices', { where, pageSize: AT_ONCE }, signal).catch(() => ({}));
    for (const { id, name } of answer.devices ?? []) if (name) names.set(id, name);
  }
  return names;
}
