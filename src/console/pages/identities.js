// Issuers and authenticators: their settings, a test, and an editor.

import { ApiError, change, get, trial } from '../api.js';
import { fill, make } from '../dom.js';
import { when } from '../format.js';
import { isOutdated } from '../freshness.js';
import { t } from '../i18n.js';
import { pageOf, spaces } from '../kinds.js';
import { ask, openDialog } from '../parts/dialog.js';
import { nameWithFolder } from '../parts/folders.js';
import { field, form, mistake } from '../parts/form.js';
import { authenticatorForm, issuerForm } from '../parts/identity_form.js';
import { settingsList } from '../parts/output_keys.js';
import { keepingFocus, live, poll } from '../parts/poll.js';
import { empty, facts } from '../parts/table.js';
import { show } from '../router.js';

/** @typedef {import('../parts/output_settings.js').Settings} Settings */
/** @typedef {import('../parts/identity_form.js').Spaces} Spaces */
/** @typedef {'issuer' | 'authenticator'} Kind */
/** @typedef {{step: string, ok: boolean, detail: string}} Check */
/** @typedef {(kind: Kind, name: string) => HTMLElement} Health makes the line of one card */

const [REFRESH_S, HEALTH_EVERY_S] = [5, 15];
/** @type {Kind[]} */
const KINDS = ['issuer', 'authenticator'];

/** @type {(kind: Kind, name: string) => string} */
const pathOf = (kind, name) => `/rookery/v1/${kind}s/${encodeURIComponent(name)}`;

/** @type {(kind: Kind, signal?: AbortSignal) => Promise<Settings[]>} */
const list = async (kind, signal) => (await get(`/rookery/v1/${kind}s`, {}, signal))[`${kind}s`];

/** @param {{signal: AbortSignal}} page */
export async function identities({ signal }) {
  const [registry, broker] = await Promise.all([spaces('registry', signal), spaces('broker', signal)]);
  const all = { registry, broker };
  const health = watchHealth(signal);
  const sections = await Promise.all(KINDS.map((kind) => section(kind, all, health, signal)));
  const head = make('div.head', make('h1', t('nav.identities')));
  return make('section.identities', head, make('p.lead', t('identity.lead')), sections);
}

/**
 * Only the nodes know whether their requests fail, and report it as a warning. A slow node must not delay the page.
 * @param {AbortSignal} signal
 * @returns {Health}
 */
function watchHealth(signal) {
  /** @type {import('../parts/warnings.js').WarningList | undefined} */
  let known;
  /** @type {(kind: string, name: string) => unknown} */
  const verdict = (kind, name) => {
    const cases = known?.warnings.find((it) => it.kind === `${kind}_unreachable`)?.cases ?? [];
    const failures = cases.filter((it) => it.identitySource === name);
    const lines = failures.map(({ node, detail }) => t('identity.failing', { node, detail }));
    if (lines.length) return lines.map((line) => make('p', make('span.dot.bad'), line));
    return t(known && !known.silentNodes.length && !isOutdated ? 'identity.no_failure' : 'unknown');
  };
  const draw = () => {
    for (const place of document.querySelectorAll('[data-health]'))
      fill(place, verdict(place.getAttribute('data-kind'), place.getAttribute('data-health')));
  };
  const read = async () => {
    known = await get('/rookery/v1/warnings', { limit: 1000 }, signal);
    keepingFocus(draw);
  };
  // The poll reports a lasting failure.
  read().catch(() => {}).then(() => poll(HEALTH_EVERY_S, signal, read));
  // The first response may have come before the cards were on the page.
  addEventListener('arrived', draw, { signal });
  return (kind, name) => make('div', { 'data-kind': kind, 'data-health': name }, verdict(kind, name));
}

/**
 * @param {Kind} kind
 * @param {Spaces} all
 * @param {Health} health
 * @param {AbortSignal} signal
 */
async function section(kind, all, health, signal) {
  const place = make('div.columns');
  const none = () => empty(t(`identity.${kind}.none`), t(`identity.${kind}.none_text`));
  /** @param {Settings[]} sources */
  const draw = (sources) =>
    fill(place, sources.length > 0 ? sources.map((each) => card(kind, each, all, health(kind, each.name))) : none());
  await live(REFRESH_S, signal, () => list(kind, signal), draw);
  const create = make('button.button', { onclick: () => edit(kind, undefined, all) }, t(`identity.${kind}.new`));
  return [make('div.head', make('h2', t(`identity.${kind}.all`)), create), place];
}

/**
 * @param {Kind} kind
 * @param {Settings} source
 * @param {Spaces} all
 * @param {HTMLElement} health
 */
function card(kind, source, all, health) {
  const { name } = source;
  /** @type {(text: string, onclick: () => void) => HTMLElement} */
  const button = (text, onclick) => make('button.button.small', { onclick, 'data-key': `${kind}/${name}` }, text);
  const remove = () =>
    ask({
      title: t('identity.delete_title', { name }),
      text: t(`identity.${kind}.delete_text`),
      action: t('delete'),
      act: () => change('DELETE', pathOf(kind, name), undefined, {}).then(show),
    });
  return make(
    'section.card.keys',
    { 'aria-label': name },
    make('h3', name),
    facts([[t('status'), health], ['URL', make('code', source.url || '—')], ...summary(kind, source, all)]),
    make('details', make('summary', t('identity.settings')), settingsList(source)),
    make(
      'div.actions',
      button(t('identity.test'), () => test(kind, name)),
      button(t('edit'), () => edit(kind, source, all)),
      button(t('delete'), remove),
    ),
  );
}

/**
 * @param {Kind} kind
 * @param {Settings} source
 * @param {Spaces} all
 * @returns {[string, unknown][]}
 */
function summary(kind, source, all) {
  /** @param {string} id */
  const spaceLink = (id) => {
    const [registry, broker] = [all.registry, all.broker].map((spaces) => spaces.find((each) => each.id === id));
    const space = registry ?? broker;
    return space ? make('a', { href: pageOf(registry ? 'registry' : 'broker', id) }, nameWithFolder(space)) : id;
  };
  if (kind === 'authenticator') {
    return [
      [t('registry'), spaceLink(source.registry)],
      [t('identity.prefix'), source.usernamePrefix || t('identity.all_usernames')],
    ];
  }
  const { keyIds, fetchedAt } = source.status;
  /** @param {Settings} binding */
  const line = ({ audience, registry, broker }) => make('div', `${audience || '—'} → `, spaceLink(registry || broker));
  const keys = keyIds.length > 0 ? String(keyIds.length) : [make('span.dot.bad'), t('identity.no_keys')];
  return [
    ['MQTT', source.mqtt.length > 0 ? source.mqtt.map(line) : ''],
    [t('identity.sso'), source.sso?.clientId],
    [t('identity.keys'), source.sharedSecret ? t('identity.shared_secret') : keys],
    [t('identity.fetched'), fetchedAt && when(fetchedAt)],
  ];
}

/** @param {Check} check */
function checkRow({ step, ok, detail }) {
  const verdict = t(ok ? 'identity.passed' : 'identity.failed');
  const line = [make(`span.dot.${ok ? 'good' : 'bad'}`), make('span.strong', step), ' ', verdict];
  return make('li', make('div', line, make('p.soft', detail)));
}

/**
 * @param {Kind} kind
 * @param {string} name
 */
function test(kind, name) {
  const result = make('div', { role: 'status' });
  /** @param {Record<string, string>} values */
  const act = async (values) => {
    fill(result, make('p.waiting', make('span.pulse'), t('editor.testing')));
    const { checks } = await trial(`${pathOf(kind, name)}:test`, values).finally(() => fill(result));
    fill(result, make('ul.rows', checks.map(checkRow)));
  };
  const hint = t(`identity.${kind}.test_hint`);
  const control = make('input', { type: 'password', autocomplete: 'new-password' });
  const inputs =
    kind === 'issuer'
      ? field({ label: 'JWT', name: 'jwt', hint, control })
      : [
          field({ label: t('editor.username'), name: 'username', hint }),
          field({ label: t('editor.password'), name: 'password', control }),
          field({ label: t('identity.client_id'), name: 'clientId' }),
        ];
  const content = make('div.stack.output', form({ action: t('identity.test'), act }, inputs), result);
  openDialog(t('identity.test_title', { name }), () => content, { wide: true });
}

/**
 * Saving replaces all settings, so it must not overwrite a version that the user has not seen.
 * @param {Kind} kind
 * @param {string} name
 * @param {Settings | undefined} stored
 */
async function checkUnchanged(kind, name, stored) {
  if (!name) throw mistake('name', t('editor.required'));
  const current = (await list(kind)).find((each) => each.name === name);
  if (!stored && current) throw mistake('name', t('identity.name_taken'));
  if (JSON.stringify({ ...current, status: null }) !== JSON.stringify({ ...stored, status: null }))
    throw new ApiError(409, { message: t('identity.conflict') });
}

/**
 * @param {Kind} kind
 * @param {Settings | undefined} stored
 * @param {Spaces} all
 */
function edit(kind, stored, all) {
  const settings = (kind === 'issuer' ? issuerForm : authenticatorForm)(stored ?? {}, all);
  /** @param {{name: string}} values */
  const act = async (values) => {
    const name = stored?.name ?? values.name.trim();
    await checkUnchanged(kind, name, stored);
    await change('PUT', pathOf(kind, name), settings.read(), {}).catch((error) => {
      for (const violation of error.fields ?? []) violation.field = settings.locate(violation.field) ?? violation.field;
      throw error;
    });
    await show();
  };
  const inputs = make('div.stack.output.editor', !stored && field({ label: t('name'), name: 'name' }), settings.node);
  const title = stored ? t('identity.edit_title', { name: stored.name }) : t(`identity.${kind}.new`);
  /** @param {() => void} cancel */
  const build = (cancel) => form({ action: t(stored ? 'save' : 'create'), act, cancel }, inputs);
  openDialog(title, build, { wide: true });
}
