// The partitions in which queues are kept: what they survive, and where their replicas are.

import { get } from '../api.js';
import { fill, make } from '../dom.js';
import { isOutdated } from '../freshness.js';
import { knows, t } from '../i18n.js';
import { table } from './table.js';

/** @typedef {{partitions: number, leaderless: number, survivesNodeLosses: number, offlineSessions: number}} Health */

/**
 * @typedef {object} Partition
 * @property {number} number
 * @property {string} state
 * @property {boolean} full
 * @property {string} leader
 * @property {string[]} replicas
 * @property {string[]} missing
 * @property {string[]} wanted
 */

/**
 * The partitions of a cluster that has any.
 * @param {{queues?: Health}} status
 * @param {AbortSignal} signal
 * @returns {Promise<Partition[]>}
 */
export const partitionsOf = async ({ queues }, signal) =>
  queues ? (await get('/rookery/v1/partitions', {}, signal)).partitions : [];

/** A card that is there while there are partitions, and the function that draws it. Its list stays open or closed. */
export function partitionCard() {
  const [place, sentence, list] = [make('div'), make('p'), make('div')];
  const details = make('details', make('summary', t('partitions.list')), list);
  const card = make('section.card', make('h2', t('sessions.view.queues')), sentence, details);
  /** @type {(health: Health | undefined, partitions: Partition[]) => void} */
  const draw = (health, partitions) => {
    if (!health) return void place.replaceChildren();
    const n = health.survivesNodeLosses;
    const survives = n > 0 ? t('partitions.survive', { n }) : t('partitions.no_spare');
    const stopped = health.leaderless > 0 && t('partitions.stopped', { n: health.leaderless, all: health.partitions });
    fill(sentence, !isOutdated && (stopped || survives), ' ', t('partitions.offline', { n: health.offlineSessions }));
    fill(list, table(t('partitions.list'), columns(partitions), partitions));
    if (!card.isConnected) {
      details.open = partitions.some(({ state }) => state !== 'ok');
      place.replaceChildren(card);
    }
  };
  return { place, draw };
}

/** @param {Partition[]} partitions */
function columns(partitions) {
  /** @param {Partition} partition */
  const target = ({ replicas, wanted }) => (wanted.join() === replicas.join() ? '' : wanted.join(', '));
  /** @type {{title: string, kind?: string, cell: (partition: Partition) => unknown}[]} */
  const found = [
    { title: t('partitions.number'), cell: ({ number }) => String(number) },
    { title: t('partitions.condition'), cell: condition },
    { title: t('partitions.leader'), cell: ({ leader }) => leader || '–' },
    { title: t('partitions.replicas'), cell: ({ replicas }) => replicas.join(', ') },
  ];
  if (partitions.some(({ missing }) => missing.length > 0))
    found.push({ title: t('partitions.missing'), cell: ({ missing }) => missing.join(', ') });
  if (partitions.some(target)) found.push({ title: t('partitions.wanted'), cell: target });
  return found;
}

/** @param {Partition} partition */
function condition({ state, full }) {
  if (isOutdated) return t('unknown');
  const key = `partition.${state}`;
  const colour = full || state === 'leaderless' ? 'bad' : state === 'ok' ? 'good' : 'warn';
  return [make(`span.dot.${colour}`), ' ', knows(key) ? t(key) : state, full && `, ${t('partition.full')}`];
}
