// Who is signed in, and what the role allows. What it does not allow is not offered; the server decides in any case.

import { ApiError, callerOf, useToken } from './api.js';
import { t } from './i18n.js';

// Each includes the ones before it. Other roles only publish, or read without seeing who is online.
const ORDER = ['VIEWER', 'READER', 'EDITOR', 'ADMIN'];

/** The token without its secret. */
export let caller = null;

/** Where devices connect. */
export let mqttsPort = 8883;

const rolesOf = ({ role, grants }) => [role, ...grants.map((grant) => grant.role)];

/** Takes a token if the server knows it and it may read. */
export async function signIn(secret) {
  const { token, mqttsPort: port } = await callerOf(secret);
  if (!rolesOf(token).some((role) => ORDER.includes(role)))
    throw new ApiError(400, { message: t('sign_in.no_reader') });
  caller = token;
  mqttsPort = port || mqttsPort;
  useToken(secret);
}

/** Whether the role is given everywhere, or in some folder. */
const has = (role) => rolesOf(caller).some((given) => ORDER.indexOf(given) >= ORDER.indexOf(role));

/** Payloads: messages, twins, commands, rollouts and traces. */
export const mayReadMessages = () => has('READER');
export const mayEdit = () => has('EDITOR');
export const mayEndSessions = () => has('ADMIN');
/** What belongs to no folder is only for roles that hold everywhere: nodes, and clients that nobody knows. */
export const maySeeCluster = () => ORDER.includes(caller.role);
export const mayAdminister = () => caller.role === 'ADMIN';
