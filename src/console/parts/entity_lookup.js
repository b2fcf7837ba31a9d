// Resolves a name that the user has typed to a device, registry or broker.

import { get } from '../api.js';
import { t } from '../i18n.js';
import { pathOf } from '../kinds.js';
import { devicesById } from './device_lookup.js';
import { mistake } from './form.js';

/** @typedef {{kind: string, id: string, name: string}} Entity */

/**
 * @param {Entity} entity
 * @param {AbortSignal} signal
 * @returns {Promise<string>}
 */
const spaceOf = async ({ kind, id }, signal) =>
  kind === 'device' ? (await get(pathOf(kind, id), {}, signal)).registryId : id;

/**
 * An ID takes precedence over a name. An empty text finds nothing.
 * @param {string} text
 * @param {string} field the form field that shows the error
 * @param {AbortSignal} signal
 * @param {string} [spaceId] restricts the search to a registry with its devices, or to a broker
 * @returns {Promise<Entity | undefined>}
 */
export async function findEntity(text, field, signal, spaceId) {
  const nameOrId = text.trim();
  if (!nameOrId) return undefined;
  /** @type {{resources: Entity[]}} */
  const { resources } = await get('/rookery/v1/resources', { nameOrId }, signal);
  const spaces = spaceId && (await Promise.all(resources.map((entity) => spaceOf(entity, signal))));
  const found = resources.filter((_, index) => !spaceId || spaces[index] === spaceId);
  const ids = found.map(({ id }) => id);
  if (ids.includes(nameOrId) || ids.length === 1) return found.find(({ id }) => id === nameOrId) ?? found[0];
  throw mistake(field, ids.length ? t('publisher.ambiguous', { ids: ids.join(', ') }) : t('publisher.unknown'));
}

/**
 * The device of a registry that has this name, or else this ID. Needs no scan of the fleet.
 * @param {string} nameOrId
 * @param {string} registryId
 * @param {AbortSignal} signal
 */
export async function findDevice(nameOrId, registryId, signal) {
  if (!/^[\w.:@-]{1,50}$/.test(nameOrId)) return undefined;
  /** @type {{resources: Entity[]}} */
  const { resources } = await get('/rookery/v1/resources', { nameOrId }, signal);
  const ids = resources.filter(({ kind }) => kind === 'device').map(({ id }) => id);
  const found = [...(await devicesById(ids, signal)).values()].filter((it) => it.registryId === registryId);
  return found.find(({ name }) => name === nameOrId) ?? found[0];
}

/**
 * Replaces the name of a device in a built-in topic with its ID.
 * @param {string} topic
 * @param {string} registryId
 * @param {AbortSignal} signal
 */
export async function withDeviceId(topic, registryId, signal) {
  const [first, name, ...rest] = topic.split('/');
  if (first !== '$devices' || !name) return topic;
  return [first, (await findDevice(name, registryId, signal))?.id ?? name, ...rest].join('/');
}
