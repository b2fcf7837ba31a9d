// The list of rollouts, newest first.

import { ApiError, exchange } from '../api.js';
import { mayEdit, mayReadMessagesInAnyFolder, setPageSpaces } from '../caller.js';
import { fill, make } from '../dom.js';
import { number, when } from '../format.js';
import { t } from '../i18n.js';
import { parse, written } from '../json.js';
import { nameOf, pageOf, spaces } from '../kinds.js';
import { folderNote, nameWithFolder } from '../parts/folders.js';
import { choice } from '../parts/form.js';
import { live } from '../parts/poll.js';
import { newRollout } from '../parts/rollout_form.js';
import { progressBar, restoresOwnValues, rolloutLink, rolloutPath, stateLabel, sum } from '../parts/rollouts.js';
import { empty, table } from '../parts/table.js';
import { go } from '../router.js';

/** @typedef {import('../parts/rollouts.js').Rollout & {change: string}} Rollout */
/** @typedef {{id: string, name: string, folderId: string}} Registry */

const EVERY_S = 5;
// Each registry takes one request. With more registries than this, the page shows one at a time.
const REGISTRIES_MAX = 20;
const CHANGE_CHARACTERS_MAX = 40;

/**
 * Adds the start of each rollout's patch or command to a list. A patch keeps the digits of its numbers.
 * @param {string} text the response
 * @returns {Rollout[]}
 */
function withChanges(text) {
  const exact = parse(text).get('rollouts');
  return JSON.parse(text).rollouts.map((/** @type {Rollout} */ rollout, /** @type {number} */ index) => {
    if (restoresOwnValues(rollout)) return { ...rollout, change: t('rollback.previous_values') };
    const { command } = rollout.spec;
    const whole = command ? command.payload || command.binaryPayload : written(exact[index].get('spec').get('config'));
    const isLong = whole.length > CHANGE_CHARACTERS_MAX;
    return { ...rollout, change: isLong ? `${whole.slice(0, CHANGE_CHARACTERS_MAX)}…` : whole };
  });
}

/**
 * Omits the registries in which the caller may not read rollouts.
 * @param {Registry[]} registries
 * @param {AbortSignal} signal
 * @returns {Promise<Rollout[]>}
 */
async function readAll(registries, signal) {
  /** @param {Registry} registry */
  const read = ({ id }) =>
    exchange('GET', rolloutPath(id), { signal }).then(withChanges, (error) => {
      if (registries.length === 1 || ![403, 404].includes(error.status)) throw error;
      return /** @type {Rollout[]} */ ([]);
    });
  const found = (await Promise.all(registries.map(read))).flat();
  return found.sort((one, other) => Date.parse(other.createdTime) - Date.parse(one.createdTime));
}

/**
 * @param {Map<string, string>} names of the registries, by ID
 * @returns {{title: string, kind?: string, cell: (rollout: Rollout) => unknown}[]}
 */
const columns = (names) => [
  {
    title: t('name'),
    kind: 'main',
    cell: ({ registryId, name }) => [
      make('a', { href: rolloutLink(registryId, name), title: name }, name),
      folderNote(registryId),
    ],
  },
  { title: t('status'), kind: 'plain', cell: stateLabel },
  { title: t('rollout.wave'), kind: 'whole', cell: ({ wave, waves }) => `${wave} / ${waves.length}` },
  { title: t('rollout.progress'), kind: 'plain.meter', cell: ({ counts }) => progressBar(counts) },
  {
    title: t('rollout.status.succeeded'),
    kind: 'number.whole',
    cell: ({ counts }) => `${number(counts.succeeded)} / ${number(sum(counts))}`,
  },
  { title: t('rollout.status.failed'), kind: 'number', cell: ({ counts }) => number(counts.failed) },
  {
    title: t('registry'),
    kind: 'plain.wide',
    cell: ({ registryId }) => make('a', { href: pageOf('registry', registryId) }, names.get(registryId)),
  },
  { title: t('rollout.content'), kind: 'plain.wide', cell: ({ change }) => make('code', change) },
  { title: t('created'), kind: 'wide', cell: ({ createdTime }) => when(createdTime) },
];

/** @param {{query: URLSearchParams, signal: AbortSignal}} page */
export async function rollouts({ query, signal }) {
  if (!mayReadMessagesInAnyFolder()) throw new ApiError(403, { message: t('rollouts.forbidden') });
  /** @type {Registry[]} */
  const registries = await spaces('registry', signal);
  setPageSpaces(registries, signal);
  const names = new Map(registries.map((registry) => [registry.id, nameOf(registry)]));
  const offersAll = registries.length <= REGISTRIES_MAX;
  const registryId = names.has(query.get('registryId')) ? query.get('registryId') : offersAll ? '' : registries[0].id;
  const shown = registries.filter(({ id }) => !registryId || id === registryId);
  const place = make('div');
  const none = empty(t('rollouts.none'), t('rollouts.none_text'));
  /** @param {Rollout[]} found */
  const draw = (found) => fill(place, found.length ? table(t('nav.rollouts'), columns(names), found) : none);
  await live(EVERY_S, signal, () => readAll(shown, signal), draw);
  const options = registries.map((registry) => [registry.id, nameWithFolder(registry)]);
  const filter = choice([...(offersAll ? [['', t('devices.every_registry')]] : []), ...options], registryId, {
    'aria-label': t('registry'),
    onchange: () => go('rollouts', { registryId: filter.value }),
  });
  const editable = registries.filter(({ id }) => mayEdit(id));
  const onclick = () => newRollout(editable, { registryId });
  return make(
    'section',
    make(
      'div.head',
      make('h1', t('nav.rollouts')),
      editable.length > 0 && make('button.button.primary', { onclick }, t('rollout.new')),
    ),
    make('p.lead', t('rollouts.lead')),
    registries.length > 1 && make('div.bar', filter),
    place,
  );
}
