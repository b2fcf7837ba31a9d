// The CAs of a registry, whose devices are let in as they connect.

import { change, get } from '../api.js';
import { mayAdminister, mayEdit } from '../caller.js';
import { fill, make } from '../dom.js';
import { t } from '../i18n.js';
import { performing } from './action.js';
import { certificateField, certificatesOf } from './certificate.js';
import { certificateFacts } from './certificate_facts.js';
import { ask, openDialog } from './dialog.js';
import { choice, field, form, mistake } from './form.js';
import { say } from './notice.js';
import { labels, pairs } from './pairs.js';
import { live } from './poll.js';
import { crlField, linkAuthority, lockOut, namesakeField, revocationFacts, uploadCrl } from './revocations.js';
import { serverAuthorityButton } from './server_authority.js';

/**
 * @typedef {object} Authority
 * @property {string} name
 * @property {string} admit
 * @property {Record<string, string>} labels
 * @property {number} perMinute
 * @property {string} nameFrom
 * @property {string} namePattern
 * @property {boolean} renewRegistered
 * @property {boolean} strict
 * @property {boolean} revoked
 * @property {boolean} lockedOut
 * @property {string} continues
 * @property {boolean} unrelated
 * @property {string[]} undecidedNamesakes
 * @property {import('./revocations.js').Revocations} [revocations]
 * @property {string[]} warnings
 * @property {import('./certificate_facts.js').Details} details
 */

const EVERY_S = 15;
const NAME_FIELDS = ['cn', 'serial_number', 'san_dns', 'san_uri', 'san_email', 'san_hardware_serial'];

/** @param {string} registryId */
const pathOf = (registryId) => `/rookery/v1/registries/${encodeURIComponent(registryId)}/authorities`;

/**
 * Lets the name of a deleted device be onboarded again.
 * @param {string} registryId
 * @param {string} name
 */
export const unblock = (registryId, name) => change('POST', `${pathOf(registryId)}:unblock`, { name });

/**
 * Whether a registry has a CA, which can give its devices their credentials.
 * @param {string} registryId
 * @returns {Promise<boolean>}
 */
export const hasAuthority = async (registryId) => (await get(pathOf(registryId))).authorities.length > 0;

/**
 * @param {string} registryId
 * @param {AbortSignal} signal
 */
export async function authoritiesCard(registryId, signal) {
  const [path, list] = [pathOf(registryId), make('ul.rows')];
  /** @type {string[]} */
  let names = [];
  /** @param {{authorities: Authority[]}} response */
  const draw = ({ authorities }) => {
    names = authorities.map((it) => it.name);
    fill(list, authorities.map(row), !authorities.length && make('li.soft', t('authorities.none')));
  };
  /** @param {Authority} authority */
  const row = (authority) => {
    const { name, admit, labels: given, perMinute, nameFrom, namePattern, renewRegistered, details } = authority;
    const { revoked, lockedOut, continues, unrelated, undecidedNamesakes } = authority;
    const [own, others] = [`${path}/${encodeURIComponent(name)}`, names.filter((it) => it !== name)];
    /**
     * @param {string} key
     * @param {string} text
     * @param {() => void} onclick
     */
    const button = (key, text, onclick) => make('button.button.small', { onclick, 'data-key': key }, text);
    const hasNamesake = continues || unrelated || undecidedNamesakes?.length > 0;
    const lockText = lockedOut ? t('lock_out.undo') : t('lock_out');
    const state = (lockedOut && t('authority.locked_out')) || (revoked && t('authority.revoked'));
    const remove = () =>
      ask({
        title: t('authority.remove_title', { name }),
        text: t(lockedOut ? 'authority.remove_locked_text' : 'authority.remove_text'),
        details: !lockedOut && authority.revocations && make('p', t('authority.remove_revocations')),
        action: t('remove'),
        act: () => change('DELETE', own).then(read),
      });
    const more = [
      [t('authority.admit'), `${t(`admit.${admit}`)}; ${t('authority.rate', { n: perMinute })}`],
      [t('authority.name_from'), t(`name_from.${nameFrom}`)],
      [t('authority.name_pattern'), namePattern && make('code', namePattern)],
      [t('authority.renewal'), renewRegistered && t('authority.renewal_registered')],
      [t('authority.checks'), authority.strict && t('authority.checks_strict')],
      [t('namesake.label'), continues && t('namesake.continues', { name: continues })],
      [t('namesake.label'), unrelated && t('namesake.unrelated')],
      ...revocationFacts(authority.revocations),
      [t('labels'), Object.keys(given ?? {}).length > 0 && labels(given)],
    ];
    const warnings = (authority.warnings ?? []).map((warning) => make('p.hint', t('crl.warning', { warning })));
    return make(
      'li.tall',
      make(
        'div',
        make('span.strong', name),
        ' ',
        state && make('span.label.bad', state),
        certificateFacts(details, more),
        warnings,
      ),
      mayEdit() &&
        make(
          'div.actions',
          button(`${name}:crl`, t('crl.upload'), () => uploadCrl(own, read)),
          mayAdminister() &&
            hasNamesake &&
            button(`${name}:link`, t('namesake.link'), () => linkAuthority(own, name, others, read)),
          mayAdminister() && button(`${name}:lock`, lockText, () => lockOut(own, name, lockedOut, read)),
          button(name, t('remove'), remove),
        ),
    );
  };
  /** @param {() => void} close */
  const unblocking = (close) =>
    form(
      {
        action: t('unblock'),
        cancel: close,
        act: async (/** @type {{name: string}} */ { name }) => {
          await unblock(registryId, name.trim());
          close();
          say(t('unblock.done', { name: name.trim() }));
        },
      },
      make('p', t('unblock.text')),
      field({ label: t('name'), name: 'name' }),
    );
  const read = await live(EVERY_S, signal, () => get(path, {}, signal), draw);
  const actions = make(
    'div.actions.start',
    mayAdminister() && make('button.button.small', { onclick: () => add(path, names, read) }, t('authority.add')),
    mayEdit() &&
      make('button.button.small', { onclick: () => openDialog(t('unblock.title'), unblocking) }, t('unblock.title')),
    serverAuthorityButton(),
  );
  const hint = mayEdit() && !mayAdminister() && make('p.hint', t('authority.admin_only'));
  return make('section.card', make('h2', t('authorities')), list, hint, actions);
}

/**
 * Whether a registry rejects expired client certificates, and closes their connections.
 * @param {string} registryId
 * @param {AbortSignal} signal
 */
export async function expiredCertificatesCard(registryId, signal) {
  const path = `/rookery/v1/spaces/${encodeURIComponent(registryId)}/settings`;
  const errors = make('div');
  const [rejects, disconnects] = ['rejectExpiredCertificates', 'disconnectExpiredCertificates'].map((name) =>
    make('input', { type: 'checkbox', name }),
  );
  /** @param {Record<string, boolean>} settings */
  const show = (settings) => {
    for (const box of [rejects, disconnects]) box.checked = settings[box.name];
    rejects.disabled = !mayEdit();
    disconnects.disabled = !mayEdit() || !rejects.checked;
    errors.replaceChildren();
  };
  /** @param {Record<string, boolean>} wanted */
  const set = async (wanted) => show(await change('PATCH', path, wanted));
  show(await get(path, {}, signal));
  /**
   * @param {HTMLInputElement} box
   * @param {{ title: string, text: string, action: string }} question asked before the setting is turned on
   */
  const onClick = (box, question) =>
    box.addEventListener('click', (/** @type {MouseEvent} */ event) => {
      // The box changes only after the server has accepted the setting.
      event.preventDefault();
      if (box.checked) ask({ ...question, act: () => set({ [box.name]: true }) });
      else performing(() => set({ [box.name]: false }), errors)(event);
    });
  onClick(rejects, { title: t('expired.question'), text: t('expired.text'), action: t('expired.confirm') });
  onClick(disconnects, {
    title: t('disconnect_expired.question'),
    text: t('disconnect_expired.text'),
    action: t('disconnect_expired.confirm'),
  });
  return make(
    'section.card',
    make('h2', t('expired.title')),
    make('label.check', rejects, t('expired.reject')),
    make('label.check', disconnects, t('disconnect_expired.label')),
    errors,
  );
}

/**
 * @param {string} path
 * @param {string[]} others the names of the registry's CAs
 * @param {() => Promise<void>} added
 */
function add(path, others, added) {
  const given = pairs({
    legend: t('labels'),
    name: 'labels',
    hint: t('authority.labels_hint'),
    names: t('label.key'),
    values: t('label.value'),
    entries: {},
    add: t('label.add'),
  });
  const admits = ['listed', 'any'].map((key) => [key, t(`admit.${key}`)]);
  const nameFields = NAME_FIELDS.map((key) => [key, t(`name_from.${key}`)]);
  /** @param {() => void} close */
  const build = (close) => {
    const renews = make('input', { type: 'checkbox', name: 'renew_registered' });
    const strict = make('input', { type: 'checkbox', name: 'strict', checked: true });
    const [crl, namesake] = [crlField(t('crl.optional_hint')), namesakeField(others, true)];
    /** @param {Record<string, string>} values */
    const act = async ({ name, admit, certificate, name_from: nameFrom, name_pattern: namePattern }) => {
      if (!certificate.trim()) throw mistake('certificate', t('authority.missing'));
      const settings = { name, admit, nameFrom, namePattern, renewRegistered: renews.checked };
      const checks = { strict: strict.checked, crl: (await crl.read()) || undefined, ...namesake.read() };
      const body = { ...settings, ...checks, certificate: certificatesOf(certificate), labels: given.checked() };
      await change('POST', path, body);
      close();
      await added();
    };
    return form(
      { action: t('add'), cancel: close, act },
      make('p.soft', t('authority.text')),
      field({ label: t('name'), name: 'name', value: 'factory', maxlength: '50' }),
      certificateField(),
      others.length > 0 && namesake.node,
      field({ label: t('authority.admit'), name: 'admit', control: choice(admits, 'listed'), hint: t('admit.hint') }),
      field({ label: t('authority.name_from'), name: 'name_from', control: choice(nameFields, 'cn') }),
      field({ label: t('authority.name_pattern'), name: 'name_pattern', hint: t('authority.name_pattern_hint') }),
      make('label.check', renews, t('authority.renew_registered')),
      make('p.hint', t('authority.renew_registered_hint')),
      make('label.check', strict, t('authority.strict')),
      make('p.hint', t('authority.strict_hint')),
      crl.node,
      given.node,
    );
  };
  openDialog(t('authority.add'), build, { wide: true });
}
