// The certificate revocation lists (CRLs) of a CA.

import { change, trial } from '../api.js';
import { encoded, encodedText } from '../bytes.js';
import { make } from '../dom.js';
import { when } from '../format.js';
import { t } from '../i18n.js';
import { ask, openDialog } from './dialog.js';
import { field, form, mistake } from './form.js';
import { say } from './notice.js';

/** @typedef {{revokedCount: number, heldCount: number, nextUpdateTime?: string, outdated: boolean}} Revocations */

const FILE_BYTES_MAX = 3 * 1024 * 1024;
const DER_SEQUENCE = 0x30;

/**
 * The rows that describe a CA's stored lists.
 * @param {Revocations | undefined} revocations
 */
export function revocationFacts(revocations) {
  if (!revocations) return [];
  const { revokedCount, heldCount, nextUpdateTime, outdated } = revocations;
  const due = nextUpdateTime ? when(nextUpdateTime) : t('crl.no_deadline');
  return [
    [t('crl.stored'), t('crl.counts', { revoked: revokedCount, held: heldCount })],
    [t('crl.next_update'), make('span', due, ' ', outdated && make('span.label.bad', t('crl.outdated')))],
  ];
}

/**
 * A field for choosing a CRL file.
 * @param {string} hint
 */
export function crlField(hint) {
  const input = make('input', { type: 'file' });
  /** The value of the request's field `crl`; empty if no file is chosen. */
  const read = async () => {
    const file = input.files[0];
    if (!file) return '';
    if (file.size > FILE_BYTES_MAX) throw mistake('crl', t('crl.too_large'));
    const bytes = new Uint8Array(await file.arrayBuffer());
    const text = new TextDecoder().decode(bytes);
    if (bytes[0] === DER_SEQUENCE && !text.includes('-----BEGIN ')) return encoded(bytes);
    // A private key in the same file must not leave this computer. An incomplete list is sent, and then rejected.
    const lists = text.match(/-----BEGIN X509 CRL-----[^-]*(-----END X509 CRL-----)?/g);
    if (!lists) throw mistake('crl', t('crl.missing'));
    return encodedText(lists.join('\n'));
  };
  return { node: field({ label: t('crl.file'), name: 'crl', control: input, hint }), read };
}

/**
 * Asks for a CRL, shows what it would change, and stores it after a confirmation.
 * @param {string} authorityPath
 * @param {() => Promise<void>} stored
 */
export function uploadCrl(authorityPath, stored) {
  const [path, file] = [`${authorityPath}:revoke`, crlField(t('crl.hint'))];
  /** @param {string} crl */
  const store = async (crl) => {
    await change('POST', path, { crl });
    await stored();
    say(t('crl.done'));
  };
  /** @param {() => void} close */
  const build = (close) => {
    const act = async () => {
      const crl = await file.read();
      if (!crl) throw mistake('crl', t('crl.missing'));
      const plan = await trial(path, { crl, dryRun: true });
      const effect = t('crl.effect', {
        revoked: plan.newRevocations,
        held: plan.newHolds,
        released: plan.releasedHolds,
        clients: plan.affectedDevices + plan.affectedBackends,
      });
      const text = [effect, ...plan.warnings.map((/** @type {string} */ warning) => t('crl.warning', { warning }))];
      close();
      ask({ title: t('crl.question'), text: text.join(' '), action: t('crl.store'), act: () => store(crl) });
    };
    return form({ action: t('crl.check'), cancel: close, act }, file.node);
  };
  openDialog(t('crl.upload'), build);
}
