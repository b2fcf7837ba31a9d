// Topic rules of a registry: what they say in words, and an editor that shows what a rule would give a real device.

import { ApiError, change, get } from '../api.js';
import { mayEdit } from '../caller.js';
import { fill, make } from '../dom.js';
import { setPageError } from '../freshness.js';
import { pieces, t } from '../i18n.js';
import { ask, openDialog } from './dialog.js';
import { choice, field, form } from './form.js';
import { pairs } from './pairs.js';
import { live } from './poll.js';
import { empty } from './table.js';

const EVERY_S = 15;

const pathOfRules = (registryId) => `/rookery/v1/registries/${encodeURIComponent(registryId)}/rules`;

// The code of gRPC for a revision that is not the newest.
const ABORTED = 10;

const changedMeanwhile = () => new ApiError(409, { message: t('rules.changed') });

/** Changes the rules as they are now, so that what somebody else did to the others stays. */
async function changeRules(registryId, changed) {
  const { rules: now, revision } = await get(pathOfRules(registryId));
  await change('PUT', pathOfRules(registryId), { rules: changed(now), revision: String(revision) }).catch((error) => {
    throw error.code === ABORTED ? changedMeanwhile() : error;
  });
}

/** Where a rule is by now. */
function placeOf(rule, all) {
  const place = all.findIndex((each) => JSON.stringify(each) === JSON.stringify(rule));
  if (place < 0) throw changedMeanwhile();
  return place;
}

/** Opens the editor with a suggested rule, which the user may change before it is added. */
export const proposeRule = (registryId, rule, added) =>
  edit(registryId, rule, (edited) => changeRules(registryId, (all) => [...all, edited]).then(added));

const EXCEPT = '{except}';

/** @param {string} entry */
const isException = (entry) => entry.startsWith(EXCEPT);

/**
 * The patterns of a list, and then its exceptions.
 * @param {string[]} entries
 */
function list(entries) {
  /** @param {string[]} patterns */
  const codes = (patterns) => patterns.map((pattern, at) => [at ? ', ' : ' ', make('code', pattern)]);
  const exceptions = entries.filter(isException).map((entry) => entry.slice(EXCEPT.length));
  const patterns = codes(entries.filter((entry) => !isException(entry)));
  return exceptions.length ? [patterns, ` ${t('rules.except')}`, codes(exceptions)] : patterns;
}

/** What a rule says. */
export function ruleText(rule) {
  const conditions = Object.entries(rule.devices).map(([key, value]) => `${key.replace('label.', '')} = ${value}`);
  return make(
    'div',
    make('p.strong', conditions.length ? t('rules.some', { devices: conditions.join(', ') }) : t('rules.every')),
    rule.publish.length > 0 && make('p', t('rules.publish'), list(rule.publish)),
    rule.subscribe.length > 0 && make('p', t('rules.subscribe'), list(rule.subscribe)),
    rule.note && make('p.soft', rule.note),
  );
}

/** The section with all rules of a registry. */
export async function rules(registryId, signal) {
  const place = make('ol.rows.numbered');
  const save = async (changed) => {
    try {
      await changeRules(registryId, changed);
    } finally {
      await refresh().catch((error) => signal.aborted || setPageError(error.message));
    }
  };
  const replace = (rule) => edit(registryId, rule, (next) => save((all) => all.with(placeOf(rule, all), next)));
  const draw = (known) =>
    fill(
      place,
      known.rules.map((rule, number) =>
        make(
          'li',
          ruleText(rule),
          mayEdit() &&
            make(
              'div.actions',
              make('button.button.small', { onclick: () => replace(rule) }, t('edit')),
              make('button.button.small', { onclick: () => remove(rule, number) }, t('remove')),
            ),
        ),
      ),
      known.warnings?.map((warning) => make('li.plain', make('p.warning', warning))),
      !known.rules.length && make('li.plain', empty(t('rules.none'), t('rules.none_text'))),
    );
  const remove = (rule, number) =>
    ask({
      title: t('rules.remove_title', { number: number + 1 }),
      text: t('rules.remove_text'),
      action: t('remove'),
      act: () => save((all) => all.toSpliced(placeOf(rule, all), 1)),
    });
  const refresh = await live(EVERY_S, signal, () => get(pathOfRules(registryId), {}, signal), draw);
  const add = () =>
    edit(registryId, { devices: {}, publish: [], subscribe: [], note: '' }, (next) => save((all) => [...all, next]));
  return make(
    'section.card',
    make('h2', t('rules')),
    place,
    mayEdit() && make('div.actions.start', make('button.button', { onclick: add }, t('rules.add'))),
  );
}

// What cannot be taken for more than a part of one level.
const PLAIN = /^[\w.:@-]+$/;

/** The pattern with the values of a device in it, or nothing if the device lacks one. As `domain/pattern.rs`. */
function expanded(pattern, device) {
  let isWhole = true;
  const text = pattern.replace(/\{([^}]*)\}/g, (placeholder, key) => {
    if (['except', 'listed', 'client_id'].includes(key)) return placeholder;
    const label = key.startsWith('label.') && Object.hasOwn(device.labels, key.slice(6)) && device.labels[key.slice(6)];
    const value = ['id', 'name', 'type'].includes(key) ? device[key] : label || '';
    isWhole &&= PLAIN.test(value);
    return value;
  });
  return isWhole ? text : undefined;
}

const lines = (text) =>
  text
    .split('\n')
    .map((line) => line.trim())
    .filter(Boolean);

async function edit(registryId, rule, save) {
  const { devices } = await get('/rookery/v1/devices', { registryId, pageSize: 50, skipTotal: true });
  openDialog(
    t('rules.edit'),
    (close) => {
      const area = (patterns, placeholder) =>
        make('textarea', { rows: '3', spellcheck: 'false', value: patterns.join('\n'), placeholder });
      const [publish, subscribe] = [area(rule.publish, 'dt/{name}/#'), area(rule.subscribe, 'cmd/{name}/#')];
      const who = pairs({
        legend: t('rules.devices'),
        name: 'devices',
        hint: t('rules.devices_hint'),
        names: t('rules.key'),
        values: t('rules.value'),
        entries: rule.devices,
        add: t('rules.condition'),
      });
      const node = form(
        {
          action: t('save'),
          cancel: close,
          act: async ({ note }) => {
            await save({
              ...rule,
              devices: who.checked(),
              publish: lines(publish.value),
              subscribe: lines(subscribe.value),
              note,
            }).catch((error) => {
              // The server counts all rules; here there is one.
              for (const each of error.fields ?? [])
                each.field = each.field.replace(/^rules(\[\d+\]\.?)?/, '') || 'publish';
              throw error;
            });
            close();
          },
        },
        make('p.hint', t('rules.hint')),
        field({ label: t('rules.may_publish'), name: 'publish', control: publish, hint: t('rules.patterns_hint') }),
        field({ label: t('rules.may_subscribe'), name: 'subscribe', control: subscribe, hint: t('rules.syntax_hint') }),
        who.node,
        field({ label: t('rules.note'), name: 'note', value: rule.note }),
        devices.length > 0 &&
          example(devices, () => ({
            devices: who.values(),
            publish: lines(publish.value),
            subscribe: lines(subscribe.value),
          })),
      );
      return node;
    },
    { wide: true },
  );
}

/** What the rule means for a device that exists, while it is being written. */
function example(devices, read) {
  const result = make('div', { 'aria-live': 'polite' });
  const select = choice(
    devices.map((device) => [device.id, device.name || device.id]),
    devices[0].id,
  );
  const draw = () => {
    const [device, rule] = [devices.find(({ id }) => id === select.value), read()];
    const key = Object.keys(rule.devices).find((each) => !/^(id|name|type|label\..+)$/.test(each));
    if (key) return fill(result, make('p.warning', t('rules.unknown_key', { key })));
    const selector = Object.entries({ type: 'device', ...rule.devices });
    const concerned = selector.every(([key, value]) => expanded(`{${key}}`, device) === value);
    const topics = (entries) => {
      // An exception without a value turns off its whole list.
      if (!concerned || entries.some((entry) => isException(entry) && !expanded(entry, device))) return [];
      const granted = entries.map((entry) => expanded(entry, device)).filter(Boolean);
      return granted.every(isException) ? [] : granted;
    };
    const [publish, subscribe] = [topics(rule.publish), topics(rule.subscribe)];
    return fill(
      result,
      publish.length > 0 && make('p', t('rules.publish'), list(publish)),
      subscribe.length > 0 && make('p', t('rules.subscribe'), list(subscribe)),
      !publish.length && !subscribe.length && make('p', t('rules.gives_nothing')),
    );
  };
  const node = make('div.example', make('label', pieces('rules.example', { device: select })), result);
  select.addEventListener('change', draw);
  queueMicrotask(() => node.closest('form')?.addEventListener('input', draw));
  draw();
  return node;
}
