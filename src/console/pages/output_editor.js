// Creates or edits an output. The preview and the connection test use the settings in the form, before they are saved.

import { ApiError, change, get, trial } from '../api.js';
import { folderOf, mayEdit, setPageFolder, setPageSpaces } from '../caller.js';
import { fill, make } from '../dom.js';
import { t } from '../i18n.js';
import { spaces } from '../kinds.js';
import { folderLine, nameWithFolder } from '../parts/folders.js';
import { choice, field, form, mistake } from '../parts/form.js';
import { outputForm, settingsOf } from '../parts/output_form.js';
import { outputSample } from '../parts/output_sample.js';
import { nodeRow, previewResult, requestPreview } from '../parts/output_trials.js';
import { OUTPUTS_PATH, outputPath, spaceOf } from '../parts/outputs.js';
import { empty } from '../parts/table.js';
import { go, guardDraft } from '../router.js';

/** @typedef {import('../parts/outputs.js').Output} Output */
/** @typedef {{spaceId: string, name: string}} Identity */
/** @typedef {{nodes: unknown[], read: () => Identity, title?: HTMLElement}} IdentityInputs */

/** @param {{id?: string, name?: string, query: URLSearchParams, signal: AbortSignal}} page */
export async function outputEditor({ id, name, query, signal }) {
  const title = make('h1', name ? t('editor.edit_title', { name }) : t('editor.new'));
  const head = make('div.head', title);
  const [registries, brokers] = await Promise.all([spaces('registry', signal), spaces('broker', signal)]);
  setPageSpaces([...registries, ...brokers], signal);
  if (!mayEdit(id)) return make('section', head, empty(t('editor.forbidden'), ''));
  /** @param {string} spaceId */
  const everything = (spaceId) => (brokers.some((broker) => broker.id === spaceId) ? ['#'] : ['$devices/#', '#']);
  if (name) {
    const stored = await get(outputPath({ spaceId: id, name }), {}, signal);
    const lead = make('p.lead', t('editor.edit_lead', { space: spaceOf(stored) }));
    setPageFolder(folderOf(id), signal);
    /** @type {IdentityInputs} */
    const inputs = { nodes: [], read: () => stored };
    return make('section', folderLine(), head, lead, editor(stored, inputs, everything, null, signal));
  }
  const all = [...registries, ...brokers].filter((space) => mayEdit(space.id));
  if (all.length === 0) return make('section', head, empty(t('messages.no_space'), t('editor.no_space')));
  const preferred = mayEdit(query.get('space')) ? query.get('space') : null;
  const identity = { ...identityInputs(all, preferred), title };
  return make('section', head, editor(undefined, identity, everything, query.get('target'), signal));
}

/**
 * @param {{id: string, name: string}[]} all registries and brokers
 * @param {string | null} preferred
 * @returns {IdentityInputs}
 */
function identityInputs(all, preferred) {
  const options = new Map(all.map((each) => [each.id, nameWithFolder(each)]));
  if (preferred && !options.has(preferred)) options.set(preferred, preferred);
  const space = choice([...options], preferred ?? all[0].id);
  const name = make('input', { type: 'text', autocomplete: 'off', spellcheck: 'false' });
  const nodes = [
    field({ label: t('name'), name: 'name', control: name }),
    field({ label: t('messages.space'), name: 'spaceId', control: space }),
  ];
  return { nodes, read: () => ({ spaceId: space.value, name: name.value.trim() }) };
}

/**
 * Saving replaces all settings, so it must not overwrite an output that the user has not seen.
 * @param {Identity} identity
 * @param {Output | undefined} stored
 */
async function checkUnchanged({ spaceId, name }, stored) {
  if (!name) throw mistake('name', t('editor.required'));
  const [current] = (await get(OUTPUTS_PATH, { spaceId, name }, undefined)).outputs;
  if (!stored && current) throw mistake('name', t('editor.name_taken'));
  if (stored && JSON.stringify(settingsOf(current ?? {})) !== JSON.stringify(settingsOf(stored)))
    throw new ApiError(409, { message: t('editor.conflict') });
}

/**
 * @param {Output | undefined} stored
 * @param {IdentityInputs} identity
 * @param {(spaceId: string) => string[]} everything the filters to capture with if the output has none
 * @param {string | null} preferredKind the target that a new output starts with
 * @param {AbortSignal} signal
 */
function editor(stored, identity, everything, preferredKind, signal) {
  const previewed = make('div.stack', { role: 'status' });
  const tested = make('div', { role: 'status' });
  const path = () => outputPath({ spaceId: identity.read().spaceId, name: identity.read().name || 'draft' });
  const showOutput = () => go(`outputs/${identity.read().spaceId}/${identity.read().name}`, {});

  const discard = make('input', { type: 'checkbox' });
  const discarding = make('label.check', { hidden: true }, discard, t('persistent.discard'));
  const save = async () => {
    await checkUnchanged(identity.read(), stored);
    await change('PUT', path(), { ...(await settings.read()), ...(discard.checked && { discard: true }) }, {});
    draft.release();
    showOutput();
  };
  const preview = async () => {
    // An edit removes this place, so that a late result for the earlier settings is not shown.
    const place = make('div.stack');
    fill(previewed, place);
    const output = await settings.readForPreview();
    fill(place, previewResult(await requestPreview(path(), { ...sample.read(), output }, 'alarm' in output)));
  };
  const test = async () => {
    const tried = await settings.read();
    fill(tested, make('p.waiting', make('span.pulse'), t('editor.testing')));
    const { nodes } = await trial(`${path()}:testDraft`, tried).finally(() => fill(tested));
    fill(tested, make('ul.rows', nodes.map(nodeRow)));
  };

  // All three actions submit the form, which shows their errors beside the inputs.
  let action = save;
  /** @param {() => Promise<void>} other */
  const submitting = (other) => () => {
    action = other;
    node.requestSubmit();
    action = save;
  };
  const act = () =>
    action().catch((error) => {
      if (error.reason === 'DISCARDS_MESSAGES') discarding.hidden = false;
      if (error instanceof ApiError)
        error.fields = error.fields.flatMap((/** @type {any} */ each) => settings.locate(each, error.message));
      throw error;
    });

  const source = () => {
    const { spaceId } = identity.read();
    const filters = settings.filters();
    return { spaceId, filters: filters.length > 0 ? filters : everything(spaceId) };
  };
  const sample = outputSample(source, submitting(preview), signal);
  const previewHint = make('p.hint', t('output.preview_text'));
  const testButton = make('button.button', { onclick: submitting(test) }, t('editor.test'));
  const headings = [make('h2'), make('h2')];
  const settings = outputForm(settingsOf(stored ?? {}), preferredKind, (isAlarm) => {
    if (identity.title) fill(identity.title, t(isAlarm ? 'alarms.new_rule' : 'editor.new'));
    fill(headings[0], t(isAlarm ? 'alarm.condition' : 'editor.messages'));
    fill(headings[1], t(isAlarm ? 'alarm.options' : 'output.target'));
    testButton.hidden = isAlarm;
    sample.sequenceNode.hidden = !isAlarm;
  });
  // A result is removed as soon as the settings that it is about change.
  const oninput = () => [previewed, tested].forEach((result) => fill(result));
  const [messages, target] = [make('section.card', { oninput }), make('section.card', { oninput })];
  const trying = make('section.card', { oninput: () => fill(previewed) });
  const columns = make(
    'div.columns.output.editor',
    fill(messages, headings[0], identity.nodes, settings.messages),
    fill(trying, make('h2', t('output.preview')), previewHint, sample.nodes, previewed),
    fill(target, headings[1], settings.target, testButton, tested),
  );
  const cancel = () => {
    draft.release();
    if (stored) showOutput();
    else go('outputs', {});
  };
  const node = form({ action: t(stored ? 'save' : 'create'), act, cancel }, columns, discarding);
  const draft = guardDraft(node, signal);
  return node;
}
