// The registry setting `silent_after`: how long a device may publish nothing before it counts as silent.

import { change, get } from '../api.js';
import { mayEdit } from '../caller.js';
import { make } from '../dom.js';
import { t } from '../i18n.js';
import { show } from '../router.js';
import { openDialog } from './dialog.js';
import { field, form } from './form.js';

/** The value that turns the setting off. */
const NEVER = 'never';

/**
 * The card on a registry's page.
 * @param {string} registryId
 * @param {AbortSignal} signal
 */
export async function silentAfterCard(registryId, signal) {
  const path = `/rookery/v1/spaces/${encodeURIComponent(registryId)}/settings`;
  const { silentAfter = NEVER } = await get(path, {}, signal);
  const isOff = silentAfter === NEVER;
  /** @param {() => void} close */
  const build = (close) => {
    /** @param {{silentAfter: string}} values */
    const act = async (values) => {
      await change('PATCH', path, { silentAfter: values.silentAfter.trim() || NEVER });
      close();
      await show();
    };
    const thresholds = field({
      label: t('silent_after.label'),
      name: 'silentAfter',
      hint: t('silent_after.hint'),
      value: isOff ? '' : silentAfter,
      placeholder: NEVER,
    });
    return form({ action: t('save'), cancel: close, act }, thresholds);
  };
  const edit = () => openDialog(t('silent_after.title'), build);
  return make(
    'section.card',
    make('h2', t('silent_after.title')),
    isOff ? make('p.soft', t('silent_after.off')) : make('p', t('silent_after.on', { thresholds: silentAfter })),
    mayEdit() && make('div.actions.start', make('button.button', { onclick: edit }, t('silent_after.change'))),
  );
}
