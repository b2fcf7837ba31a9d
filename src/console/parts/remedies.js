// Changes that let a rejected client in. For a certificate, the server has tried each one before the console offers it.

import { ApiError, changeOnce } from '../api.js';
import { make } from '../dom.js';
import { t } from '../i18n.js';
import { KINDS, pathOf } from '../kinds.js';
import { unblock } from './authorities.js';
import { certificateFacts } from './certificate_facts.js';
import { ask } from './dialog.js';
import { newDevice } from './new_device.js';
import { say } from './notice.js';

/** @typedef {{code: string, problem: string, remedy: string}} Obstacle */
/**
 * @typedef {object} Client
 * @property {string} code
 * @property {string} address
 * @property {string} login
 * @property {string} clientId
 * @property {string} certificate
 * @property {string} fingerprint
 * @property {import('./certificate_facts.js').Details} details
 * @property {string} commonName
 * @property {string} deviceName
 * @property {string} registryId
 * @property {string} entityId
 * @property {string} entityName
 * @property {string} namedDeviceId
 * @property {{obstacle?: Obstacle, steps: string[]}} [outlook]
 */
/** @typedef {() => Promise<Client[]>} Reread */

/** @param {Client} client */
const deviceOf = ({ entityId, namedDeviceId }) => entityId || namedDeviceId;

/** @type {Record<string, (client: Client) => Promise<unknown>>} */
const STEPS = {
  unblock: ({ registryId, deviceName }) => unblock(registryId, deviceName),
  'list-device': ({ registryId, deviceName }) => changeOnce(KINDS.device.path, { registryId, name: deviceName }),
  'add-certificate': (client) =>
    changeOnce(pathOf('device', deviceOf(client), '/certificates'), { certificateData: client.certificate }),
};

/**
 * @param {Client} client
 * @param {string} name
 */
function questionOf({ outlook: { steps }, details, fingerprint, address }, name) {
  if (steps[0] === 'list-device')
    return { title: t('refused.list_title', { name }), text: t('refused.list_text'), action: t('refused.list') };
  if (steps[0] === 'unblock' && !steps.includes('add-certificate')) {
    const text = [t('unblock.text'), steps.includes('list-device') && t('refused.list_text')].filter(Boolean).join(' ');
    return { title: t('unblock.question', { name }), text, action: t('unblock') };
  }
  // Only an operator can tell the device's new certificate from an impostor's.
  const more = [
    [t('refused.fingerprint'), make('code', fingerprint)],
    [t('address'), address],
  ];
  const [title, text] = [t('refused.add_title', { name }), t('refused.add_text', { name })];
  return { title, text, details: certificateFacts(details, more), action: t('refused.add') };
}

/**
 * Takes the steps if the server still proposes them, and reports success only if the client would then be accepted.
 * @param {Client} client
 * @param {string} name
 * @param {Reread} reread
 */
async function takeSteps(client, name, reread) {
  const current = async () =>
    (await reread()).find(({ fingerprint, code }) => fingerprint === client.fingerprint && code === client.code);
  /** @param {Client} [it] */
  const plan = (it) => JSON.stringify(it && [it.outlook?.steps, it.registryId, it.deviceName, deviceOf(it)]);
  let now = await current();
  if (plan(now) === plan(client)) {
    for (const step of client.outlook.steps) await STEPS[step](client);
    now = await current();
  }
  if (now?.outlook && !now.outlook.obstacle) return say(t('refused.listed', { name }));
  const obstacle = now?.outlook?.obstacle;
  const message = [t('refused.changed'), obstacle && t('refused.now', obstacle)].filter(Boolean).join(' ');
  throw new ApiError(409, { message });
}

/**
 * The label and the click handler of the button that lets a client in; nothing if no button would.
 * @param {Client} client
 * @param {Reread} reread
 * @returns {{text: string, open: () => void} | undefined}
 */
export function remedyOf(client, reread) {
  const { code, login, clientId, commonName, deviceName, registryId, entityName, outlook } = client;
  const steps = outlook?.steps ?? [];
  if (steps.length > 0 && steps.every((step) => step in STEPS)) {
    const name = steps.includes('add-certificate') ? entityName || commonName || deviceOf(client) : deviceName;
    const question = { ...questionOf(client, name), danger: steps[0] !== 'list-device', spaceId: registryId };
    return { text: question.action, open: () => ask({ ...question, act: () => takeSteps(client, name, reread) }) };
  }
  const byCertificate = steps.join() === 'register-device';
  if (!byCertificate && (code !== 'refused-unknown-login' || !login || deviceOf(client))) return undefined;
  const name = [login, deviceName, commonName, clientId].find((text) => /^[\w-]{1,50}$/.test(text)) ?? '';
  const known = { registryId, name, username: name === login ? login : '' };
  const certificate = byCertificate ? client.certificate : '';
  return { text: t('refused.adopt'), open: () => newDevice({ ...known, certificate, created: reread }) };
}
