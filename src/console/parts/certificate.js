// A certificate, pasted or dropped as a file.

import { trial } from '../api.js';
import { encoded } from '../bytes.js';
import { make } from '../dom.js';
import { exact } from '../format.js';
import { language, t } from '../i18n.js';
import { field, mistake } from './form.js';

const SEQUENCE = 0x30;

/**
 * The size of the certificate or CRL in DER that begins at a position, or 0. Such an object is a long sequence that
 * begins with another sequence, whereas a private key begins with its version.
 * @param {Uint8Array} bytes
 * @param {number} at
 */
function derSize(bytes, at) {
  const digits = bytes[at + 1] - 0x80;
  if (bytes[at] !== SEQUENCE || !(digits >= 1 && digits <= 3) || bytes[at + 2 + digits] !== SEQUENCE) return 0;
  return bytes.subarray(at + 2, at + 2 + digits).reduce((size, byte) => size * 256 + byte, 0) + 2 + digits;
}

/**
 * The certificates or CRLs that a file has in DER: none in a text. Undefined if the file mixes DER with anything else,
 * because the rest could then be skipped unnoticed, or be sent although it is a private key.
 * @param {Uint8Array} bytes
 * @returns {Uint8Array[] | undefined}
 */
export function derObjects(bytes) {
  if (!bytes.some((_, at) => derSize(bytes, at) > 0)) return [];
  const objects = [];
  for (let at = 0; at < bytes.length; at += 1) {
    // Downloads and editors may append a line break.
    if (' \r\n'.includes(String.fromCharCode(bytes[at]))) continue;
    const size = derSize(bytes, at);
    if (size === 0) return undefined;
    objects.push(bytes.subarray(at, at + size));
    at += size - 1;
  }
  return objects;
}

/** @param {Uint8Array} der */
const pem = (der) =>
  ['-----BEGIN CERTIFICATE-----', ...encoded(der).match(/.{1,64}/g), '-----END CERTIFICATE-----', ''].join('\n');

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
    const bytes = new Uint8Array(file.size <= LARGEST ? await file.arrayBuffer() : []);
    const ders = derObjects(bytes);
    const text = ders ? certificatesOf(ders.map(pem).join('') || new TextDecoder().decode(bytes)) : '';
    const isCertificate = text.includes('-----BEGIN CERTIFICATE-----');
    const problem = file.size > LARGEST ? 'certificate.too_large' : ders ? 'certificate.not_in_file' : 'file.mixed_der';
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
