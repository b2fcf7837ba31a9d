// The username (ID) that a new registry, device or broker can be given.

import { changeOnce } from '../api.js';
import { t } from '../i18n.js';
import { field, mistake } from './form.js';

/** @param {string} value */
export const usernameField = (value = '') =>
  field({ label: t('login'), name: 'username', value, hint: t('username.hint'), maxlength: '50' });

/**
 * Creates a resource. Without a username, the server generates the ID.
 * @param {string} path
 * @param {{username?: string, deviceType?: string, isDisabled?: boolean, generatedPassword?: string}
 *   & Record<string, unknown>} values
 *   `generatedPassword` comes from `newPassword`, and `password` from a person. A repeat must have the same password.
 */
export function createResource(path, { username = '', deviceType, isDisabled, generatedPassword, ...body }) {
  const id = username.trim();
  // Checked here because the browser reports an invalid header as a network failure.
  if (id && !/^[A-Za-z0-9][\w.:@-]*$/.test(id)) throw mistake('username', t('username.invalid'));
  if (!id && !body.name) throw mistake('name', t('name.missing'));
  if (generatedPassword) body.password = generatedPassword;
  const headers = { resourceId: id, deviceType, isDisabled, hasGeneratedPassword: Boolean(generatedPassword) };
  return changeOnce(path, body, headers);
}
