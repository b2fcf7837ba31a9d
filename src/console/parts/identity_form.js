// The forms of an issuer and an authenticator. Settings without an input are sent back unchanged.

import { freshId, make } from '../dom.js';
import { t } from '../i18n.js';
import { nameWithFolder } from './folders.js';
import { choice, field } from './form.js';
import { Inputs, put, take } from './output_settings.js';
import { pairs } from './pairs.js';

/** @typedef {import('./output_settings.js').Settings} Settings */
/** @typedef {(key: string) => string | undefined} Locate finds the form field for a key that the server rejected */
/** @typedef {import('./output_settings.js').Input & {locate?: Locate}} Input */
/** @typedef {{node: HTMLElement, read: () => Settings, locate: Locate}} Group */
/** @typedef {Record<'registry' | 'broker', {id: string, name: string}[]>} Spaces */

const ROLES = 'viewer reader support operator editor admin auditor audit-reader device-writer registry-writer'.split(' ');

/** @param {string} key */
const texts = (key) => ({ label: t(`identity.${key}`), hint: t(`identity.${key}_hint`) });

class IdentityInputs extends Inputs {
  /**
   * @param {string} path
   * @param {string} label
   * @param {string[][]} options the first one is the default
   * @returns {Input}
   */
  choose(path, label, options) {
    const value = take(this.remaining, path) || options[0]?.[0];
    const isListed = !value || options.some(([key]) => key === value);
    const control = choice(isListed ? options : [...options, [value, value]], value);
    return { path, node: field({ label, name: path, control }), read: () => control.value };
  }

  /**
   * @param {'registry' | 'broker'} kind
   * @param {Spaces} all
   */
  space(kind, all) {
    const label = t(kind === 'registry' ? 'registry' : 'identity.broker');
    return this.choose(kind, label, all[kind].map((each) => [each.id, `${nameWithFolder(each)} (${each.id})`]));
  }

  /**
   * @param {string} path
   * @param {string} label
   * @param {boolean} byDefault
   * @returns {Input}
   */
  flag(path, label, byDefault) {
    const control = make('input', { type: 'checkbox', checked: take(this.remaining, path) ?? byDefault });
    return { path, node: make('label.check', control, label), read: () => control.checked };
  }

  /**
   * @param {string} path
   * @param {string} key of its texts
   * @param {[string, string]} columns
   * @returns {Input}
   */
  map(path, key, [names, values]) {
    const { label: legend, hint } = texts(key);
    const entries = take(this.remaining, path);
    const add = t(`identity.add_${key}`);
    const { node, checked } = pairs({ legend, name: freshId(), hint, names, values, entries, add });
    return { path, node, read: checked };
  }

  claims() {
    return this.map('require', 'require', [t('identity.claim'), t('identity.value')]);
  }

  topicsFrom() {
    return ['publish', 'subscribe'].map((action) => this.lines(`topicsFrom.${action}`, texts(`topics_${action}`)));
  }

  admission() {
    const policies = ['listed', 'any'].map((policy) => [policy, t(`identity.admit_${policy}`)]);
    return [this.choose('admit', t('identity.admit'), policies), this.flag('adopt', t('identity.adopt'), false)];
  }

  /** @returns {Input} */
  plainHttp() {
    const isAllowed = this.remaining.tls === false;
    if (isAllowed) take(this.remaining, 'tls');
    const { node, read } = this.flag('plainHttp', t('identity.plain_http'), isAllowed);
    return { path: 'tls', node, read: () => (read() ? false : undefined) };
  }

  ca() {
    return this.text('tls.ca.pem', { label: t('editor.ca'), hint: t('editor.ca_hint') }, 2);
  }

  /**
   * A list of objects.
   * @param {string} path
   * @param {string} key of its texts
   * @param {(stored: Settings) => Group} build
   * @returns {Input}
   */
  list(path, key, build) {
    /** @type {Group[]} */
    const groups = [];
    /** @param {Settings} stored */
    const add = (stored) => {
      const group = build(stored);
      const remove = () => {
        groups.splice(groups.indexOf(group), 1);
        row.remove();
        button.focus();
      };
      const actions = make('div.actions', make('button.button.small', { onclick: remove }, t('remove')));
      const title = t(`identity.${key}`);
      const row = make('div.card', { role: 'group', 'aria-label': title }, make('h3', title), group.node, actions);
      groups.push(group);
      footer.before(row);
      return row;
    };
    const onclick = () => add({}).querySelector('input, select').focus();
    const button = make('button.button.small', { onclick }, t(`identity.add_${key}`));
    const error = make('p.error', { role: 'alert' });
    const footer = make('div.field', { 'data-field': freshId() }, make('div', button), error);
    const node = make('div.stack', footer);
    for (const stored of take(this.remaining, path) ?? []) add(stored);
    /** @type {Locate} */
    const locate = (rest) => {
      const [, index, inner] = /^\[(\d+)\]\.(.*)/.exec(rest) ?? [];
      return index ? groups[Number(index)]?.locate(inner) : footer.dataset.field;
    };
    return { path, node, read: () => groups.map((group) => group.read()), locate };
  }

  /**
   * Combines inputs into one object. Hidden inputs are left out.
   * @param {Input[]} inputs
   * @param {() => Input[]} hidden
   * @returns {Group}
   */
  group(inputs, hidden = () => []) {
    const update = () => inputs.forEach((input) => input.node.toggleAttribute('hidden', hidden().includes(input)));
    update();
    const visible = () => inputs.filter(({ node }) => !node.hidden);
    const read = () => {
      const settings = structuredClone(this.remaining);
      for (const input of visible()) {
        const value = input.read();
        if (value !== undefined) put(settings, input.path, value);
      }
      return settings;
    };
    /** @type {Locate} */
    const locate = (key) => {
      const input = visible().find(({ path }) => key.startsWith(path) || path.startsWith(`${key}.`));
      if (input?.locate) return input.locate(key.slice(input.path.length));
      if (!input?.node.dataset.field) return undefined;
      // The entries of a list repeat their inputs' names.
      if (input.node.matches('div')) input.node.dataset.field = freshId();
      return input.node.dataset.field;
    };
    return { node: make('div.stack', { onchange: update }, inputs.map(({ node }) => node)), read, locate };
  }
}

/**
 * @param {Settings} stored
 * @param {Spaces} all
 */
function bindingForm(stored, all) {
  const inputs = new IdentityInputs(stored);
  const kinds = ['device', 'user', 'service', 'registry', 'broker'].map((each) => [each, t(`identity.as_${each}`)]);
  const kind = inputs.choose('as', t('identity.as'), kinds);
  const [registry, broker] = [inputs.space('registry', all), inputs.space('broker', all)];
  const device = [
    inputs.text('nameClaim', { label: t('identity.name_claim'), example: 'sub' }),
    ...inputs.admission(),
    inputs.text('perMinute', { label: t('identity.per_minute'), example: '6000' }),
    inputs.map('labelsFrom', 'labels', [t('identity.label'), t('identity.claim')]),
    ...inputs.topicsFrom(),
  ];
  const audience = inputs.text('audience', texts('audience'));
  const expiry = inputs.flag('disconnectOnExpiry', t('identity.disconnect'), true);
  const isBackend = () => kind.read() === 'registry' || kind.read() === 'broker';
  const hidden = () => [kind.read() === 'broker' ? registry : broker, ...(isBackend() ? device : [])];
  return inputs.group([audience, kind, registry, broker, ...device, inputs.claims(), expiry], hidden);
}

/** @param {Settings} stored */
function roleForm(stored) {
  const inputs = new IdentityInputs(stored);
  return inputs.group([
    inputs.claims(),
    inputs.select('role', { label: t('identity.global_role'), example: t('editor.none') }, ROLES),
    inputs.map('grants', 'grants', [t('identity.folder'), t('role')]),
  ]);
}

/**
 * @param {Settings} stored empty for a new issuer
 * @param {Spaces} all
 */
export function issuerForm(stored, all) {
  const consoleUrl = `${location.origin}/`;
  const inputs = new IdentityInputs({ ...stored, sso: stored.sso ?? { redirectUrl: consoleUrl } });
  const hasSso = inputs.flag('hasSso', t('identity.sso'), Boolean(stored.sso));
  const sso = [
    inputs.text('sso.clientId', { label: t('identity.client_id') }),
    inputs.secret('sso.clientSecret', texts('client_secret')),
    inputs.text('sso.redirectUrl', texts('redirect_url')),
    inputs.lines('sso.scopes', texts('scopes')),
    inputs.list('sso.roles', 'role_mapping', roleForm),
  ];
  const common = [
    inputs.text('url', { ...texts('issuer_url'), example: 'https://login.example.com/realms/iot' }),
    inputs.text('discoveryUrl', texts('discovery_url')),
    inputs.ca(),
    inputs.plainHttp(),
    inputs.text('jwks.json', texts('jwks'), 2),
    inputs.secret('sharedSecret', texts('shared_secret')),
    inputs.flag('allowShortSecret', t('identity.short_secret'), false),
    inputs.list('mqtt', 'binding', (binding) => bindingForm(binding, all)),
  ];
  // The switch itself is not a setting.
  return inputs.group([...common, { ...hasSso, read: () => undefined }, ...sso], () => (hasSso.read() ? [] : sso));
}

/**
 * @param {Settings} stored empty for a new authenticator
 * @param {Spaces} all
 */
export function authenticatorForm(stored, all) {
  const inputs = new IdentityInputs(stored);
  const secrets = Object.keys(stored.headers ?? {}).filter((name) => stored.headers[name].set && !name.includes('.'));
  if (!secrets.some((name) => name.toLowerCase() === 'authorization')) secrets.unshift('Authorization');
  return inputs.group([
    inputs.text('url', { label: 'URL', example: 'https://auth.example.com/mqtt' }),
    ...secrets.map((name) => inputs.secret(`headers.${name}`, { label: t('identity.header', { name }) })),
    inputs.ca(),
    inputs.plainHttp(),
    inputs.space('registry', all),
    inputs.choose('as', t('identity.as'), ['device', 'user'].map((each) => [each, t(`identity.as_${each}`)])),
    inputs.text('usernamePrefix', texts('prefix')),
    inputs.flag('statusOnly', t('identity.status_only'), false),
    ...inputs.admission(),
    ...inputs.topicsFrom(),
    inputs.text('timeout', { label: t('identity.timeout'), example: '3s' }),
    inputs.text('cache', { ...texts('cache'), example: '5m' }),
  ]);
}
