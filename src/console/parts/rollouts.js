// What the rollout pages share: the API's types and paths, state labels, and progress bars.

import { get } from '../api.js';
import { drawing, make } from '../dom.js';
import { number } from '../format.js';
import { knows, pieces, t } from '../i18n.js';
import { link } from '../router.js';

/** @typedef {Record<string, number>} Counts The number of devices with each status. */
/** @typedef {{size: number, needsApproval: boolean, counts: Counts}} Wave */
/**
 * @typedef {object} Rollout
 * @property {string} name
 * @property {string} registryId
 * @property {string} state
 * @property {string} reason
 * @property {number} wave
 * @property {Wave[]} waves
 * @property {Counts} counts
 * @property {string[]} waitingFor
 * @property {{name: string, devices: number, partly: number}[]} [overriddenBy]
 * @property {string[]} [overtakes]
 * @property {string} [rolledBackBy]
 * @property {string[]} [family] the rollouts that a rollback undoes
 * @property {number} [devicesViaGateway]
 * @property {number} errors
 * @property {string} error
 * @property {boolean} failuresExceeded
 * @property {boolean} archived
 * @property {string} createdTime
 * @property {string} expiresTime
 * @property {string} [finishedTime]
 * @property {Record<string, any>} spec
 */

/** The statuses of devices that have a record, in the order in which a bar shows them. */
export const STATUSES = ['failed', 'succeeded', 'watching', 'started', 'skipped'];
// A single failure in a large wave must stay visible.
const SHARE_MIN = 0.01;

/** @type {(registryId: string, name?: string) => string} */
export const rolloutPath = (registryId, name) =>
  `/rookery/v1/registries/${encodeURIComponent(registryId)}/rollouts${name ? `/${encodeURIComponent(name)}` : ''}`;

/** @type {(registryId: string, name: string) => string} */
export const rolloutLink = (registryId, name) => link(`rollouts/${registryId}/${name}`);

/** @type {(registryId: string) => Promise<string[]>} */
export const rolloutNames = async (registryId) =>
  (await get(rolloutPath(registryId))).rollouts.map((/** @type {Rollout} */ { name }) => name);

/** @type {(registryId: string, names: string[]) => unknown[]} */
export const rolloutLinks = (registryId, names) =>
  names.map((name, at) => [at > 0 && ', ', make('a', { href: rolloutLink(registryId, name) }, name)]);

/** @param {Rollout} rollout */
export const isRollback = ({ family = [] }) => family.length > 0;

/**
 * Whether this is a rollback that gives each device its own previous values, instead of one patch.
 * @param {Rollout} rollout
 */
export const restoresOwnValues = (rollout) => isRollback(rollout) && Object.keys(rollout.spec.config).length === 0;

/**
 * A warning that links to the rollouts that it names. Nothing if there are none.
 * @param {string} key of a text with the placeholder `names`
 * @param {string} registryId
 * @param {string[]} [rollouts]
 */
export function rolloutWarning(key, registryId, rollouts = []) {
  const names = rolloutLinks(registryId, rollouts);
  return names.length > 0 && make('p.warning', pieces(key, { names }));
}

/**
 * The translation of a value from the API, or the value itself if a newer server has added it.
 * @param {string} group
 * @param {string} value
 */
export const term = (group, value) => (knows(`rollout.${group}.${value}`) ? t(`rollout.${group}.${value}`) : value);

/** @param {Rollout} rollout */
export const needsAttention = ({ reason }) => ['failures', 'quota'].includes(reason);

/** @param {Rollout} rollout */
export function stateLabel(rollout) {
  const { state, reason, counts } = rollout;
  const isIncomplete = rollout.overriddenBy?.some(({ partly }) => partly > 0);
  const hasErrors = state === 'done' && (rollout.errors > 0 || isIncomplete);
  const isClean = state === 'done' && !counts.failed && sum(counts) > 0 && !rollout.rolledBackBy;
  const tone = needsAttention(rollout) || hasErrors ? '.bad' : state === 'paused' ? '.warn' : isClean ? '.good' : '';
  const detail = hasErrors ? ` ${t('rollout.with_errors')}` : reason && `: ${term('pause', reason)}`;
  return make(`span.label${tone}`, term('state', state), detail);
}

/** @param {Counts} counts */
export const sum = (counts) => Object.values(counts).reduce((total, count) => total + count, 0);

/**
 * A bar with one section for each status. The rest of the bar stands for `counts.pending`.
 * @param {Counts} counts
 */
export function progressBar(counts) {
  const total = sum(counts);
  /** @param {string} status */
  const widthOf = (status) => (counts[status] ? Math.max(counts[status], total * SHARE_MIN) : 0);
  let end = 0;
  const sections = STATUSES.filter(widthOf).map((status) => {
    const [x, width] = [end, widthOf(status)];
    end += width;
    return drawing('rect', { class: status, x, width, height: 1 });
  });
  const viewBox = `0 0 ${end + widthOf('pending') || 1} 1`;
  const attributes = { class: 'progress', viewBox, preserveAspectRatio: 'none', 'aria-hidden': 'true' };
  return drawing('svg', attributes, ...sections);
}

/**
 * The counts as text, which is also the legend of their bar.
 * @param {Counts} counts
 * @param {(status: string) => string | false} [hrefOf] the page that lists the devices with a status
 */
export const countList = (counts, hrefOf) =>
  make(
    'span.dots',
    [...STATUSES, 'pending']
      .filter((status) => counts[status] > 0)
      .map((status) => {
        const [href, text] = [hrefOf?.(status), `${term('status', status)}: ${number(counts[status])}`];
        return make('span.whole', make(`span.dot.${status}`), href ? make('a', { href }, text) : text);
      }),
  );

/**
 * One row for each wave.
 * @param {Rollout} rollout
 * @param {number} [current] the wave to mark, starting at 1
 */
export function waveList({ waves, counts: total }, current) {
  let unassigned = total.pending;
  const rows = waves.map(({ size, needsApproval, counts }, index) => {
    // Skipped devices do not fill a wave, and the last wave takes all remaining devices.
    const room = index === waves.length - 1 ? unassigned : Math.max(size - sum(counts) + counts.skipped, 0);
    const shown = { ...counts, pending: Math.min(room, unassigned) };
    unassigned -= shown.pending;
    return make(
      'li',
      { 'aria-current': index + 1 === current && 'step' },
      make(
        'p',
        make('span.strong', t('rollout.wave_number', { n: index + 1 })),
        make('span.soft', ` · ${t('devices.count', { n: sum(shown) })} `),
        needsApproval && make('span.label', t('rollout.needs_approval')),
      ),
      progressBar(shown),
      countList(shown),
    );
  });
  return make('ol.waves', rows);
}

/**
 * Warnings about devices that a rollout cannot start.
 * @param {Rollout} rollout
 */
export const obstacles = ({
  registryId, waitingFor, errors, error, counts, overriddenBy = [], overtakes = [], devicesViaGateway = 0,
  family = [],
}) => [
  overriddenBy.map(({ name, devices, partly }) => {
    const change = name ? make('a', { href: rolloutLink(registryId, name) }, name) : t('rollout.single_commands');
    if (family.length > 0)
      return [
        partly > 0 && make('p.failure', t('rollback.partly_overridden', { n: partly }), ' ', change),
        devices > partly && make('p.soft', t('rollback.overridden', { n: devices - partly }), ' ', change),
      ];
    return partly > 0
      ? make('p.failure', t('rollout.partly_overridden', { n: partly }), ' ', change)
      : make('p.soft', t('rollout.overridden', { n: devices }), ' ', change);
  }),
  rolloutWarning('rollout.overtakes', registryId, overtakes),
  devicesViaGateway > 0 && make('p.warning', t('rollout.via_gateway', { n: Number(devicesViaGateway) })),
  sum(counts) === 0 && family.length === 0 && make('p.warning', t('rollout.no_matches')),
  errors > 0 && make('p.warning', t('devices.errors', { n: errors, error })),
  waitingFor.length > 0 &&
    make('p.warning', t('rollout.waiting_for'), ' ', rolloutLinks(registryId, waitingFor)),
];

/**
 * The unfinished and failed rollouts of one device. Omits the obstacles that the diagnosis already gives.
 * @param {{registryId: string, sentence: string, rollouts?: {name: string, status: string, reason: string}[]}} status
 */
export const deviceRollouts = ({ registryId, sentence, rollouts = [] }) =>
  rollouts.length > 0 &&
  make(
    'ul.log',
    { 'aria-label': t('nav.rollouts') },
    rollouts.map(({ name, status, reason }) =>
      make(
        'li',
        make('span', make('a', { href: rolloutLink(registryId, name) }, name)),
        make(
          'span',
          term('status', status),
          reason && status !== 'pending' && `: ${term('reason', reason)}`,
          reason && status === 'pending' && !sentence.includes(` ${name}`) && `: ${term('obstacle', reason)}`,
        ),
      ),
    ),
  );
