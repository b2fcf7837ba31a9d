// A certificate, pasted or dropped as a file.

import { trial } from '../api.js';
import { encoded } from '../bytes.js';
import { make } from '../dom.js';
import { exact } from '../format.js';
import { language, t } from '../i18n.js';
import { field, mistake } from './form.js';

/** PEM from the bytes of a file, which may hold the DER form. */
function pem(buffer) {
  const bytes = new Uint8Array(buffer);
  // A certificate is a sequence that begins with another sequence. A private key begins with its version.
  const isDer = bytes[0] === 0x30 && bytes[2 + (bytes[1] > 0x80 ? bytes[1] - 0x80 : 0)] === 0x30;
  if (!isDer) return new TextDecoder().decode(bytes);
  const lines = encoded(bytes).match(/.{1,64}/g);
  return ['-----BEGIN CERTIFICATE-----', ...lines, '-----END CERTIFICATE-----', ''].join('\n');
}

const LARGEST = 64 * 1024;

/** Only the certificates of a text: a private key in the same file must not leave this computer. */
export const certificatesOf = (text) =>
  (text.match(/-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g) ?? [text])
    .join('\n')
    .replace(/-----BEGIN [A-Z ]*PRIVATE KEY-----[^-]*-----END [A-Z ]*PRIVATE KEY-----/g, '')
    .trim();

/**
 * Makes the check that precedes adding a certificate to `entityId`, or to a new device of that registry. It throws if
 * the client would be rejected, or if the certificate was removed, unless the user has been told and submits it again.
 * @returns {(entityId: string, certificate: string) => Promise<{problem: string} | undefined>} returns the obstacle
 */
export function certificateCheck() {
  let confirmed;
  return async (entityId, text) => {
    const certificate = certificatesOf(text);
    if (!certificate) throw mistake('certificate', t('certificate.missing'));
    const body = { entityId, certificate, language };
    const { obstacle, removedTime, removedFrom } = await trial('/rookery/v1/certificates:check', body);
    const warnings = [
      removedTime && t('certificate.was_removed', { name: removedFrom, time: exact(removedTime) }),
      obstacle && t('certificate.would_be_rejected', obstacle),
    ].filter(Boolean);
    const subject = JSON.stringify([body, warnings]);
    if (!warnings.length || subject === confirmed) return obstacle;
    confirmed = subject;
    throw mistake('certificate', [...warnings, t('certificate.submit_again')].join(' '));
  };
}

/** The field for it; its name is `certificate`. */
export function certificateField(value = '') {
  const area = make('textarea', { rows: '6', spellcheck: 'false', placeholder: '-----BEGIN CERTIFICATE-----', value });
  const take = async (file) => {
    if (!file) return;
    const text = file.size <= LARGEST ? certificatesOf(pem(await file.arrayBuffer())) : '';
    const isCertificate = text.includes('-----BEGIN CERTIFICATE-----');
    const problem = file.size > LARGEST ? 'certificate.too_large' : 'certificate.not_in_file';
    node.querySelector('.error').textContent = isCertificate ? '' : t(problem, { name: file.name });
    if (isCertificate) area.value = text;
  };
  const picker = make('input.silent', {
    type: 'file',
    tabindex: '-1',
    'aria-hidden': 'true',
    onchange: () => take(picker.files[0]),
  });
  const node = field({ label: t('certificate'), name: 'certificate', control: area, hint: t('certificate.hint') });
  node.append(picker, make('button.button.small', { onclick: () => picker.click() }, t('certificate.choose')));
  node.addEventListener('dragover', (event) => event.preventDefault());
  node.addEventListener('drop', (event) => {
    if (!event.dataTransfer.files.length) return;
    event.preventDefault();
    take(event.dataTransfer.files[0]);
  });
  return node;
}
