// The registry setting `support_commands`: its card, and the commands that it allows to support staff.

import { change, get } from '../api.js';
import { mayAssist, mayEdit, mayOperate } from '../caller.js';
import { make } from '../dom.js';
import { t } from '../i18n.js';
import { show } from '../router.js';
import { openDialog } from './dialog.js';
import { choice, field, form } from './form.js';

/** @typedef {string[] | undefined} Allowed The caller's subtopic filters; `undefined` allows all. */

/** @param {string} registryId */
const settingsOf = (registryId) => `/rookery/v1/spaces/${encodeURIComponent(registryId)}/settings`;

/**
 * @param {string} registryId
 * @param {AbortSignal} signal
 * @returns {Promise<string[]>}
 */
const readFilters = async (registryId, signal) =>
  (await get(settingsOf(registryId), {}, signal)).supportCommands?.filters ?? [];

/**
 * @param {string} registryId
 * @param {AbortSignal} signal
 * @returns {Promise<Allowed>}
 */
export async function allowedCommands(registryId, signal) {
  if (mayOperate()) return undefined;
  return mayAssist() ? readFilters(registryId, signal) : [];
}

/**
 * @param {string} filter
 * @param {string} subtopic
 */
function covers(filter, subtopic) {
  const [wanted, levels] = [filter.split('/'), subtopic.split('/')];
  const isOpen = wanted.at(-1) === '#';
  if (isOpen) wanted.pop();
  const hasLength = isOpen ? levels.length >= wanted.length : levels.length === wanted.length;
  return hasLength && wanted.every((level, at) => level === '+' || level === levels[at]);
}

/**
 * @param {Allowed} allowed
 * @param {{subtopic: string, key: string}} command
 */
export const isAllowed = (allowed, { subtopic, key }) =>
  !allowed || (Boolean(subtopic) && !key && allowed.some((filter) => covers(filter, subtopic)));

/**
 * The field for a command's subtopic. Filters without wildcards are a choice.
 * @param {Allowed} allowed
 */
export function subtopicField(allowed) {
  const named = { label: t('command.subtopic'), name: 'subtopic' };
  if (!allowed) return field({ ...named, hint: t('command.subtopic_hint') });
  if (allowed.some((filter) => /[+#]/.test(filter))) {
    return field({ ...named, hint: t('support_commands.allowed', { filters: allowed.join(', ') }) });
  }
  const options = allowed.map((subtopic) => [subtopic, subtopic]);
  return field({ ...named, control: choice(options, allowed[0]) });
}

/**
 * The card on a registry's page.
 * @param {string} registryId
 * @param {AbortSignal} signal
 */
export async function supportCommandsCard(registryId, signal) {
  const filters = await readFilters(registryId, signal);
  /** @param {() => void} close */
  const build = (close) => {
    /** @param {{supportCommands: string}} values */
    const act = async ({ supportCommands }) => {
      const lines = supportCommands.split('\n').map((line) => line.trim());
      await change('PATCH', settingsOf(registryId), { supportCommands: { filters: lines.filter(Boolean) } });
      close();
      await show();
    };
    const control = make('textarea', { rows: '5', spellcheck: 'false', value: filters.join('\n') });
    const [label, hint] = [t('support_commands.label'), t('support_commands.hint')];
    return form({ action: t('save'), cancel: close, act }, field({ label, name: 'supportCommands', hint, control }));
  };
  const edit = () => openDialog(t('support_commands.title'), build);
  return make(
    'section.card',
    make('h2', t('support_commands.title')),
    filters.length
      ? make('p', t('support_commands.on', { filters: filters.join(', ') }))
      : make('p.soft', t('support_commands.off')),
    mayEdit() && make('div.actions.start', make('button.button', { onclick: edit }, t('support_commands.change'))),
  );
}
