// The dialog that rolls a rollout back: a dry run that shows what the devices will get, and then the rollback itself.

import { change, exchange } from '../api.js';
import { fill, make } from '../dom.js';
import { number } from '../format.js';
import { t } from '../i18n.js';
import { leaves, parse, written } from '../json.js';
import { openDialog } from './dialog.js';
import { field, form } from './form.js';
import { obstacles, rolloutLink, rolloutLinks, rolloutNames, rolloutPath, rolloutWarning } from './rollouts.js';
import { table } from './table.js';
import { typedObject } from './twin.js';

/** @typedef {{config: Map<string, unknown>, devices: number}} Restore */
/**
 * @typedef {object} Preview
 * @property {import('./rollouts.js').Rollout & {uncovered: string[]}} plan
 * @property {Restore[]} restores with the digits that the devices will get
 * @property {Map<string, unknown>} request the body that starts this rollback
 */

/** @type {{title: string, kind: string, cell: (restore: Restore) => unknown}[]} */
const COLUMNS = [
  { title: t('rollout.kind.config'), kind: 'plain', cell: ({ config }) => make('code', written(config)) },
  { title: t('nav.devices'), kind: 'number', cell: ({ devices }) => number(devices) },
];

/**
 * @param {string} path of the rollback
 * @param {Map<string, unknown>} request
 * @returns {Promise<Preview>}
 */
async function dryRun(path, request) {
  const text = await exchange('POST', path, { body: written(new Map(request).set('dryRun', true)) });
  const [plan, exact] = [JSON.parse(text), parse(text).get('restores')];
  /** @type {Restore[]} */
  const restores = plan.restores.map((/** @type {Restore} */ { devices }, /** @type {number} */ at) => ({
    config: exact[at].get('config'),
    devices,
  }));
  return { plan, restores, request };
}

/**
 * @param {Preview} preview
 * @param {() => Promise<void>} act
 * @param {() => void} edit
 */
function confirmation({ plan, restores, request }, act, edit) {
  const skipped = plan.overriddenBy.reduce((total, { devices }) => total + devices, 0);
  const n = plan.counts.pending - skipped;
  const unlisted = restores.reduce((rest, { devices }) => rest - devices, n);
  const removesKey = restores.some(({ config }) => [...leaves(config).values()].includes(null));
  const node = form(
    { action: t('rollout.roll_back'), act },
    make('p.sentence.strong', { tabindex: '-1' }, t('rollback.devices', { n })),
    make('p', t('rollback.family'), ' ', rolloutLinks(plan.registryId, plan.family)),
    restores.length > 0 && table(t('rollback.restores'), COLUMNS, restores),
    unlisted > 0 && make('p.soft', t('rollback.unlisted', { n: unlisted })),
    removesKey && !request.has('config') && make('p.warning', t('rollback.removes_key')),
    obstacles(plan),
    rolloutWarning('rollback.uncovered', plan.registryId, plan.uncovered),
  );
  const other = t(request.has('config') ? 'rollout.back' : 'rollback.other_values');
  node.querySelector('.actions').prepend(make('button.button', { onclick: edit }, other));
  return node;
}

/**
 * Opens the dialog, which asks for the old values if the server lacks them.
 * @param {string} registryId
 * @param {string} name of the rollout
 */
export async function rollBack(registryId, name) {
  const [path, place] = [`${rolloutPath(registryId, name)}:rollback`, make('div.rollout')];
  const first = await dryRun(path, new Map()).catch((error) => {
    if (error.reason !== 'NO_PREVIOUS_VALUES') throw error;
    return /** @type {Preview | undefined} */ (undefined);
  });
  // Somebody else was faster.
  if (first && (await rolloutNames(registryId)).includes(first.plan.name)) {
    location.hash = rolloutLink(registryId, first.plan.name);
    return;
  }
  /** @param {Preview} preview */
  const show = (preview) => {
    const start = async () => {
      const rollback = await change('POST', path, written(preview.request), undefined, { isRepeatable: true });
      location.hash = rolloutLink(registryId, rollback.name);
    };
    const edit = () => fill(place, editor).querySelector('textarea').focus();
    fill(place, confirmation(preview, start, edit));
    place.querySelector('p').focus();
  };
  /** @param {Record<string, string>} values */
  const act = async ({ config }) => show(await dryRun(path, new Map().set('config', typedObject(config))));
  const control = make('textarea', { rows: '3', spellcheck: 'false', placeholder: '{"firmware": "2.0"}' });
  /** @type {HTMLElement} */
  const editor = form(
    { action: t('rollout.count'), act },
    !first && make('p.warning', t('rollback.no_values')),
    field({ label: t('twin.patch'), name: 'config', hint: t('rollback.values_hint'), control }),
  );
  if (first) {
    editor.querySelector('.actions').prepend(make('button.button', { onclick: () => show(first) }, t('rollout.back')));
    show(first);
  } else fill(place, editor);
  openDialog(t('rollback.title', { name }), () => place, { wide: true });
}
