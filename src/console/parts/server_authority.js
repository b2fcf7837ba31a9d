// The CA that clients must trust to connect to this server.

import { get } from '../api.js';
import { make } from '../dom.js';
import { t } from '../i18n.js';
import { download } from './download.js';
import { say } from './notice.js';

/** Not `ca.pem`: a command that writes it would overwrite a file that many have. */
export const CA_FILE = 'rookery-ca.pem';

/**
 * As PEM; empty if the operator has brought the server's certificate.
 * @returns {Promise<string>}
 */
export const serverAuthority = async () => (await get('/rookery/v1/serverAuthority')).certificate;

export function serverAuthorityButton() {
  const onclick = () =>
    serverAuthority()
      .then((pem) => (pem ? download(CA_FILE, pem, 'application/x-pem-file') : say(t('first.own_ca'))))
      .catch((error) => say(error.message));
  return make('button.button.small', { onclick }, t('first.download'));
}
