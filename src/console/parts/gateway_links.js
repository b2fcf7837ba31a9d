// Links a child to its gateway, and a gateway to its children. The `via` of the registry's outputs relates them.

import { get } from '../api.js';
import { fill, make } from '../dom.js';
import { t } from '../i18n.js';
import { nameOf, pageOf } from '../kinds.js';
import { link } from '../router.js';
import { ageNote } from './age.js';
import { devicesById } from './device_lookup.js';
import { findDevices } from './device_search.js';
import { findDevice } from './entity_lookup.js';
import { failure } from './notice.js';
import { OUTPUTS_PATH, outputLink } from './outputs.js';
import { keepingFocus } from './poll.js';
import { facts } from './table.js';

/** @typedef {{id: string, name?: string, registryId: string, labels?: Record<string, string>}} Device */
/** @typedef {import('./outputs.js').Output} Output */

const SHOWN = 5;

/** @type {(device: Device, key: string) => string | undefined} */
const labelOf = ({ labels = {} }, key) => (Object.hasOwn(labels, key) ? labels[key] : undefined);

/** @param {{id: string, name?: string}} device */
const deviceLink = (device) => make('a', { href: pageOf('device', device.id) }, nameOf(device));

/**
 * Links to the first other devices of the registry that have a label, and to the list of all. This is a search.
 * @param {Device} device
 * @param {string} key
 * @param {string} value
 * @param {AbortSignal} signal
 */
async function labelledWith({ id, registryId }, key, value, signal) {
  const quote = JSON.stringify;
  const where = `device.labels[${quote(key)}] == ${quote(value)} && device.id != ${quote(id)}`;
  // The text search ignores case, but spares the expression for nearly all devices.
  const query = { registryId, search: `${key}=${value}`, where, skipTotal: true, pageSize: SHOWN };
  const { devices } = await findDevices(query, signal);
  const all = make('a', { href: link('devices', { registryId, where }) }, t('gateway.all'));
  return devices.length ? [...devices.map(deviceLink), all] : [];
}

/**
 * @param {Device} device
 * @param {string} via such as `hub={id}`
 * @param {boolean} isChild whether the device reports through a gateway
 * @param {AbortSignal} signal
 * @returns {Promise<{gateways?: HTMLElement[], children?: HTMLElement[]}>}
 */
async function relatives(device, via, isChild, signal) {
  const [, key, attribute, gatewayKey] = via.match(/^(.+)=\{(id|name|label\.(.+))\}$/) ?? [];
  const { registryId } = device;
  const backend = make('a', { href: pageOf('registry', registryId) }, t('gateway.backend'));
  if (!key) return { gateways: isChild ? [backend] : [] };
  const own = gatewayKey ? labelOf(device, gatewayKey) : device[attribute === 'id' ? 'id' : 'name'];
  const children = own && !isChild ? await labelledWith(device, key, own, signal) : [];
  const value = labelOf(device, key);
  if (!value) return { children };
  if (gatewayKey) return { children, gateways: await labelledWith(device, gatewayKey, value, signal) };
  const gateway =
    attribute === 'id' ? (await devicesById([value], signal)).get(value) : await findDevice(value, registryId, signal);
  const isValid = gateway?.registryId === registryId && gateway.id !== device.id;
  return { children, gateways: isValid ? [deviceLink(gateway)] : [] };
}

/**
 * @param {Device} device
 * @param {boolean} isChild
 * @param {AbortSignal} signal
 */
async function relationRows(device, isChild, signal) {
  /** @type {{outputs: Output[]}} */
  const { outputs } = await get(OUTPUTS_PATH, { spaceId: device.registryId }, signal);
  /** @type {HTMLElement[][]} */
  const [gateways, children, used] = [[], [], []];
  for (const via of new Set(outputs.map(({ child }) => child?.via).filter(Boolean))) {
    const found = await relatives(device, via, isChild, signal);
    if (!found.gateways?.length && !found.children?.length) continue;
    gateways.push(...(found.gateways ?? []));
    children.push(...(found.children ?? []));
    const relating = outputs.filter((it) => it.child?.via === via);
    used.push(...relating.map((it) => make('a', { href: outputLink(it) }, it.name)));
  }
  const rows = Object.entries({ 'gateway.gateway': gateways, 'gateway.children': children, 'nav.outputs': used });
  return rows.filter(([, links]) => links.length).map(([key, links]) => [t(key), make('div.links', links)]);
}

/**
 * A card that stays empty for an ordinary device. `update` searches again only if the device has changed.
 * @param {AbortSignal} signal
 */
export function gatewayCard(signal) {
  const node = make('div');
  let shown = '';
  /** @type {(device: Device, isChild: boolean, isForced?: boolean) => Promise<void>} */
  const update = async (device, isChild, isForced = false) => {
    const key = JSON.stringify([device.name, device.labels, isChild]);
    if (key === shown && !isForced) return;
    shown = key;
    const content = await relationRows(device, isChild, signal).then((rows) => rows.length > 0 && facts(rows), failure);
    if (key !== shown) return;
    const age = ageNote(() => update(device, isChild, true));
    keepingFocus(() => fill(node, content && make('section.card', make('h2', t('gateway.title')), content, age)));
  };
  return { node, update };
}
