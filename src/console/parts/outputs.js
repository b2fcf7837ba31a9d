// What the pages of outputs and the overview share: addresses, the state in a word, and what needs attention.

import { get, staleSince } from '../api.js';
import { folderOf } from '../caller.js';
import { make } from '../dom.js';
import { duration, number } from '../format.js';
import { isOutdated } from '../freshness.js';
import { knows, t } from '../i18n.js';
import { link } from '../router.js';
import { nameWithFolder } from './folders.js';
import { pause, poll } from './poll.js';
import { silence } from './queues.js';

/**
 * @typedef {object} Status
 * @property {string} state
 * @property {number} waiting
 * @property {number} waitingBytes
 * @property {number} oldestAgeS
 * @property {number} sent
 * @property {number} skipped
 * @property {number} ignoredRows
 * @property {number} discarded
 * @property {number} dead
 * @property {number} dropped
 * @property {number} [accepted]
 * @property {number} [processed]
 * @property {Record<string, number>} [drops]
 * @property {Record<string, number>} [deadLetterDrops]
 * @property {string} [lastDroppedAt]
 * @property {string} problem
 * @property {string[]} complaints
 * @property {string[]} topicWarnings
 * @property {string[]} [settingWarnings]
 * @property {{name: string, reason: string, publisherId: string, time: string}[]} [ignoredNames]
 * @property {number} [unroutable]
 * @property {number} [activeAlarms]
 * @property {{kind: string, message: string}[]} [problems]
 * @property {number[]} silentPartitions
 * @property {string[]} silentNodes
 */

/**
 * @typedef {object} Output beside these it has the keys of a fleet file
 * @property {string} id
 * @property {string} name
 * @property {string} spaceId
 * @property {string} spaceName
 * @property {string} createdAt
 * @property {string[]} topics
 * @property {Status} status
 * @property {{url: string}} [http]
 * @property {{url: string, table: string}} [postgres]
 * @property {{url: string}} [influx]
 * @property {{brokers: string[], topic: string}} [kafka]
 * @property {{url: string}} [mqtt]
 * @property {{topic: string, via: string}} [child]
 * @property {{topic: string}} [republish]
 * @property {{raise: string}} [alarm]
 */

/** @typedef {{registryId: string, registryName: string, stream: string}} UnservedExport */
/** @typedef {{outputs: Output[], unservedExports: UnservedExport[]}} Listed */
/** @typedef {{text: string, href: string}} Trouble */

export const OUTPUTS_PATH = '/rookery/v1/outputs';

const TROUBLES_EVERY_S = 5;
const FIRST_WAIT_S = 1;

/** @type {Record<string, string>} */
const COLOURS = { ok: 'good', retrying: 'bad', paused: 'off' };

/** The complaints as `src/api/output_reports.rs` words them, by their texts here. */
const COMPLAINTS = {
  'complaint.behind': /^is (\d+) minutes behind$/,
  'complaint.dead': /^has (\d+) dead letters?$/,
  'complaint.dropped': /^has dropped messages in the last hour$/,
};

/** @param {{spaceId: string, name: string}} output */
export const outputPath = ({ spaceId, name }) =>
  `/rookery/v1/spaces/${encodeURIComponent(spaceId)}/outputs/${encodeURIComponent(name)}`;

/** @param {{spaceId: string, name: string}} output */
export const outputLink = ({ spaceId, name }) => link(`outputs/${spaceId}/${name}`);

/** @param {Output} output */
export const spaceOf = ({ spaceId, spaceName }) => spaceName || spaceId;

/** @param {Output} output */
const ownerOf = ({ spaceId: id, spaceName: name }) => nameWithFolder({ id, name, folderId: folderOf(id) });

/**
 * Whether the figures of the queue cover all partitions.
 * @param {Status} status
 */
export const isComplete = ({ silentPartitions }) => silentPartitions.length === 0;

/**
 * A count from the partitions. It is only a lower bound if some did not respond.
 * @param {Status} status
 * @param {number} count
 */
export function queueFigure(status, count) {
  if (isComplete(status)) return number(count);
  return count > 0 ? `≥ ${number(count)}` : t('unknown');
}

/**
 * An output that sends may still need a look, so complaints take its green away.
 * @param {Status} status
 */
export function stateOf(status) {
  const { state, complaints } = status;
  // The state `ok` only means that no node has reported a problem.
  const isUnknown = state === 'ok' && (Boolean(staleSince) || !isComplete(status));
  if (isOutdated || isUnknown) return make('span', make('span.dot.off'), t('unknown'));
  const colour = state === 'ok' && complaints.length > 0 ? 'warn' : (COLOURS[state] ?? 'off');
  const key = `output.state.${state}`;
  return make('span', make(`span.dot.${colour}`), knows(key) ? t(key) : state);
}

/** @param {Status} status */
export const oldestOf = ({ waiting, oldestAgeS }) => (waiting > 0 ? duration(oldestAgeS) : '–');

/**
 * Says who did not answer, and so is missing from the figures.
 * @param {Status[]} statuses
 */
export function unanswered(statuses) {
  const nodes = [...new Set(statuses.flatMap(({ silentNodes }) => silentNodes))];
  return [
    silence([...new Set(statuses.flatMap(({ silentPartitions }) => silentPartitions))]),
    nodes.length > 0 && make('p.warning', t('silent_nodes', { n: nodes.length, nodes: nodes.join(', ') })),
  ];
}

/**
 * A complaint in the language of the page. One that this page does not know stays as the server has said it.
 * @param {string} complaint
 */
export function complaintText(complaint) {
  const known = Object.entries(COMPLAINTS).find(([, pattern]) => pattern.test(complaint));
  return known ? t(known[0], { n: Number(known[1].exec(complaint)[1]) }) : complaint;
}

/**
 * What `rookery status` says of outputs, and the outputs that are failing now.
 * @param {Listed} listed
 * @returns {Trouble[]}
 */
export function outputTroubles({ outputs, unservedExports }) {
  /** @param {Status} status */
  const textsOf = ({ state, problem, complaints }) => [
    ...(state === 'retrying' ? [t('output.failing', { problem: problem.replace(/\.$/, '') })] : []),
    ...complaints.map(complaintText),
  ];
  const complaints = outputs.flatMap((output) =>
    textsOf(output.status).map((complaint) => ({
      text: t('output.complaint', { name: output.name, space: ownerOf(output), complaint }),
      href: outputLink(output),
    })),
  );
  const unserved = unservedExports.map(({ registryId, registryName, stream }) => ({
    text: t('outputs.unserved', { registry: registryName || registryId, stream }),
    href: link('outputs', { space: registryId }),
  }));
  return [...complaints, ...unserved];
}

/**
 * Answers with a function that tells the latest troubles. The list waits for every node and partition, so it is read
 * on its own: the overview must not be held up by the very node that it has to report.
 * @param {AbortSignal} signal
 */
export async function watchOutputTroubles(signal) {
  /** @type {Trouble[]} */
  let found = [];
  const read = async () => {
    try {
      found = outputTroubles(await get(OUTPUTS_PATH, {}, signal));
    } catch (error) {
      // The page already says if the node does not serve.
      if (signal.aborted || staleSince) return;
      // The banner reports a lost connection, if the loss lasts.
      if (error.status === 0) throw error;
      found = [{ text: t('outputs.unknown', { error: error.message }), href: link('outputs') }];
    }
  };
  // The poll repeats a failed first request, and reports its failure.
  const first = read().catch(() => {});
  first.then(() => poll(TROUBLES_EVERY_S, signal, read));
  await Promise.race([first, pause(FIRST_WAIT_S, signal)]);
  return () => found;
}
