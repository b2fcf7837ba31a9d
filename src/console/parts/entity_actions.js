// What can be done with a registry, device or broker as a whole.

import { change } from '../api.js';
import { make } from '../dom.js';
import { t } from '../i18n.js';
import { KINDS, nameOf, pathOf } from '../kinds.js';
import { go, show } from '../router.js';
import { ask, openDialog } from './dialog.js';
import { field, form } from './form.js';
import { pairs } from './pairs.js';

/** The paths of the entries of a map that differ. */
function changedEntries(name, before, after) {
  const [old, now] = [new Map(Object.entries(before ?? {})), new Map(Object.entries(after))];
  const keys = [...new Set([...old.keys(), ...now.keys()])].filter((key) => old.get(key) !== now.get(key));
  return keys.map((key) => `${name}.\`${key.replaceAll('`', '``')}\``);
}

/**
 * Name, description, labels, and the aliases of a device. Only what was edited is sent: somebody else may have
 * changed the rest since the page was read. `nameHint` is the text below the name.
 */
export function edit(kind, entity, nameHint = t('name.hint')) {
  const labels = pairs({
    legend: t('labels'),
    name: 'labels',
    names: t('label.key'),
    values: t('label.value'),
    entries: entity.labels,
    add: t('label.add'),
  });
  const aliases =
    kind === 'device' &&
    pairs({
      legend: t('aliases'),
      name: 'topicAliases',
      hint: t('aliases.hint'),
      names: t('alias'),
      values: t('alias.topic'),
      entries: entity.topicAliases,
      add: t('alias.add'),
    });
  openDialog(
    t('edit.title', { name: nameOf(entity) }),
    (close) => {
      const discard = make('input', { type: 'checkbox' });
      const discarding = make('label.check', { hidden: true }, discard, t('gateway.rename_anyway'));
      /** @param {object} body */
      const save = (body) =>
        change('PATCH', pathOf(kind, entity.id), body, undefined, { discard: discard.checked }).catch((error) => {
          if (error.reason !== 'DISCARDS_MESSAGES') throw error;
          discarding.hidden = false;
          const advice = t('pattern.discard', { box: t('gateway.rename_anyway') });
          throw Object.assign(error, { message: `${t('gateway.rename_stops')} ${advice}` });
        });
      const act = async (values) => {
        const texts = Object.keys(values).filter((key) => values[key] !== shown[key]);
        const changed = Object.fromEntries(texts.map((key) => [key, values[key]]));
        const mask = [...texts];
        for (const [key, entries] of Object.entries({ labels, topicAliases: aliases })) {
          if (!entries) continue;
          changed[key] = entries.checked();
          mask.push(...changedEntries(key, entity[key], changed[key]));
        }
        // An empty mask would mean all fields.
        if (mask.length) await save({ updateMask: mask.join(), ...changed });
        close();
        await show();
      };
      const node = form(
        { action: t('save'), cancel: close, act },
        field({ label: t('name'), name: 'name', value: entity.name ?? '', hint: nameHint }),
        discarding,
        field({ label: t('description'), name: 'description', value: entity.description ?? '', maxlength: '256' }),
        labels.node,
        aliases && aliases.node,
      );
      const shown = Object.fromEntries(new FormData(node));
      return node;
    },
    { wide: true },
  );
}

/** Deletes it after a question that says what goes with it. */
export const remove = (kind, entity) =>
  ask({
    title: t('delete.title', { name: nameOf(entity) }),
    text: t(`delete.${kind}_text`),
    action: t('delete'),
    act: async () => {
      await change('DELETE', pathOf(kind, entity.id));
      go(KINDS[kind].page);
    },
  });
