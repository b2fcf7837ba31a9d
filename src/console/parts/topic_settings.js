// The registry settings for private monitoring and strict topics.

import { change, get } from '../api.js';
import { mayEdit } from '../caller.js';
import { make } from '../dom.js';
import { t } from '../i18n.js';
import { ask } from './dialog.js';

/** The names of the settings in the API. */
const SETTINGS = ['privateMonitoring', 'strictTopics'];

/** @param {string} registryId */
const pathOf = (registryId) => `/rookery/v1/spaces/${encodeURIComponent(registryId)}/settings`;

/**
 * @param {HTMLElement} box
 * @param {string} name
 */
const labelled = (box, name) =>
  make(
    'div.field',
    make('label.check', box, t(`topic_settings.${name}.label`)),
    make('p.hint', t(`topic_settings.${name}.hint`)),
  );

/**
 * The card on a registry's page.
 * @param {string} registryId
 * @param {AbortSignal} signal
 */
export async function topicSettingsCard(registryId, signal) {
  const settings = await get(pathOf(registryId), {}, signal);
  const fields = SETTINGS.map((name) => {
    const box = make('input', { type: 'checkbox', name, checked: settings[name], disabled: !mayEdit() });
    box.addEventListener('click', (/** @type {Event} */ event) => {
      // The box changes only after the server has accepted the setting.
      event.preventDefault();
      const wanted = box.checked;
      const act = async () => {
        await change('PATCH', pathOf(registryId), { [name]: wanted });
        box.checked = wanted;
      };
      const text = wanted ? t(`topic_settings.${name}.on_text`) : t(`topic_settings.${name}.off_text`);
      ask({ title: t('topic_settings.question'), text, action: t('topic_settings.confirm'), act });
    });
    return labelled(box, name);
  });
  return make('section.card', make('h2', t('topic_settings.title')), fields);
}
