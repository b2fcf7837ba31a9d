// The certificate revocation lists (CRLs) of a CA, its link to another CA, and its lock-out.

import { change, trial } from '../api.js';
import { encoded, encodedText } from '../bytes.js';
import { make } from '../dom.js';
import { when } from '../format.js';
import { t } from '../i18n.js';
import { derObjects } from './certificate.js';
import { ask, openDialog } from './dialog.js';
import { choice, field, form, mistake } from './form.js';
import { say } from './notice.js';

/** @typedef {{revokedCount: number, heldCount: number, nextUpdateTime?: string, outdated: boolean}} Revocations */

const FILE_BYTES_MAX = 3 * 1024 * 1024;
const DER_SEQUENCE = 0x30;
// No CA can have this name.
const UNRELATED = ' ';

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
    if (!derObjects(bytes)) throw mistake('crl', t('file.mixed_der', { name: file.name }));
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
    const names = (await change('POST', path, { crl })).undecidedNamesakes?.join(', ');
    await stored();
    say(names ? t('crl.done_undecided', { names }) : t('crl.done'));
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
      close();
      const text = withWarnings(effect, plan);
      ask({ title: t('crl.question'), text, action: t('crl.store'), act: () => store(crl) });
    };
    return form({ action: t('crl.check'), cancel: close, act }, file.node);
  };
  openDialog(t('crl.upload'), build);
}

/**
 * A field for saying whether a CA continues another one.
 * @param {string[]} others the names of the registry's other CAs
 * @param {boolean} isOptional
 */
export function namesakeField(others, isOptional) {
  const control = choice(
    [
      ['', isOptional ? t('namesake.none') : t('namesake.choose')],
      ...others.map((name) => [name, t('namesake.continues', { name })]),
      [UNRELATED, t('namesake.unrelated')],
    ],
    '',
  );
  /** The fields of the request. */
  const read = () => {
    if (!control.value && !isOptional) throw mistake('continues', t('namesake.missing'));
    return control.value === UNRELATED ? { unrelated: true } : { continues: control.value || undefined };
  };
  return { node: field({ label: t('namesake.label'), name: 'continues', control, hint: t('namesake.hint') }), read };
}

/**
 * Asks whether a CA continues another one, shows the effect, and stores the decision after a confirmation.
 * @param {string} authorityPath
 * @param {string} name
 * @param {string[]} others
 * @param {() => Promise<void>} stored
 */
export function linkAuthority(authorityPath, name, others, stored) {
  const [title, namesake] = [t('namesake.title', { name }), namesakeField(others, false)];
  const question = { title, action: t('crl.store') };
  previewed({ ...question, path: `${authorityPath}:link`, content: namesake.node, read: namesake.read }, stored);
}

/**
 * Locks out every certificate of a CA after showing how many clients that affects, or ends the lock-out.
 * @param {string} authorityPath
 * @param {string} name
 * @param {boolean} isLockedOut
 * @param {() => Promise<void>} stored
 */
export function lockOut(authorityPath, name, isLockedOut, stored) {
  const path = `${authorityPath}:lockOut`;
  if (isLockedOut) {
    const act = () => change('POST', path, { undo: true }).then(stored);
    ask({ title: t('lock_out.undo_title', { name }), text: t('lock_out.undo_text'), action: t('lock_out.undo'), act });
  } else {
    const question = { title: t('lock_out.title', { name }), action: t('lock_out') };
    previewed({ ...question, path, content: make('p', t('lock_out.text')), read: () => ({}) }, stored);
  }
}

/**
 * Shows a form, then the result of a dry run, and makes the change after a confirmation.
 * @param {{title: string, action: string, path: string, content: Node, read: () => object}} dialog
 * @param {() => Promise<void>} stored
 */
function previewed({ title, action, path, content, read }, stored) {
  /** @param {() => void} close */
  const build = (close) => {
    const act = async () => {
      const body = read();
      const plan = await trial(path, { ...body, dryRun: true });
      const effect = t('authority.effect', { clients: plan.affectedDevices + plan.affectedBackends });
      close();
      ask({ title, text: withWarnings(effect, plan), action, act: () => change('POST', path, body).then(stored) });
    };
    return form({ action: t('crl.check'), cancel: close, act }, content);
  };
  openDialog(title, build);
}

/**
 * @param {string} effect
 * @param {{warnings: string[]}} plan
 */
function withWarnings(effect, { warnings }) {
  return [effect, ...warnings.map((warning) => t('crl.warning', { warning }))].join(' ');
}
