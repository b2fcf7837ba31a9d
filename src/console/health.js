// What is wrong with a cluster, or will be soon, in words. As `src/cli/commands/health.rs` and `status.rs`.

import { day } from './format.js';
import { knows, t } from './i18n.js';

const SERVING = ['leader', 'follower', 'learner'];
const CERTIFICATE_SOON_MS = 30 * 24 * 3600 * 1000;

/** The query of a periodic status request. A current hash would make every node hash its catalog each time. */
export const POLLED_STATUS = { stateHashMaxAgeS: 60 };

export const isServing = (node) => SERVING.includes(node.state);

/** The state of a node in a word. */
export const stateText = (state) => (knows(`state.${state}`) ? t(`state.${state}`) : state);

/** Nodes that may still be lost before the catalog or a partition stops. */
export function spare({ nodes, survivesNodeLosses = Infinity }) {
  const voters = nodes.filter((node) => node.role === 'voter');
  // One that is out of service still votes.
  const votes = (node) => isServing(node) || node.state === 'draining';
  return Math.min(survivesNodeLosses, voters.filter(votes).length - (Math.floor(voters.length / 2) + 1));
}

/** What to do if too few voters answer; nothing if enough do. */
function lostMajority({ nodes }) {
  const voters = nodes.filter((node) => node.role === 'voter');
  const silent = voters.filter((node) => node.state === 'unreachable').map((node) => node.name);
  const missing = Math.floor(voters.length / 2) + 1 - (voters.length - silent.length);
  if (!silent.length || missing <= 0) return undefined;
  return t('trouble.no_majority', { n: missing, nodes: silent.sort().join(', ') });
}

/**
 * Sorts a copy of the nodes, with n2 before n10.
 * @template {{name: string}} T
 * @param {T[]} nodes
 */
export const byName = (nodes) => [...nodes].sort((a, b) => a.name.localeCompare(b.name, 'en', { numeric: true }));

/**
 * Whether a node's warning only repeats that other nodes are down. The API has their names only in the message, so a
 * message of another form stays a problem of its own.
 * @param {{kind: string, message: string}} problem
 * @param {string[]} down
 */
function isCausedBy({ kind, message }, down) {
  const peers = message.replace('cannot reach ', '').split(', ');
  return kind === 'peer_unreachable' && peers.every((name) => down.includes(name));
}

/** Everything, the worst first: `{text, isBad, consequences}`. */
export function troubles(status) {
  const [nodes, leader] = [byName(status.nodes), status.leader];
  const found = [];
  const stopped = lostMajority(status);
  const down = nodes.filter(({ state }) => state === 'unreachable').map(({ name }) => name);
  // What follows from unreachable nodes is listed once, below the last of them.
  const consequences = down.length ? [] : found;
  if (stopped) found.push({ text: stopped, isBad: true });
  else if (!leader) consequences.push({ text: t('trouble.no_leader'), isBad: true });
  if (!nodes.some(isServing) && nodes.some(({ state }) => state === 'draining'))
    found.push({ text: t('trouble.all_drained'), isBad: true });
  for (const { name, state, reason } of nodes) {
    const text = t('trouble.node', { node: name, state: stateText(state) }) + (reason ? `: ${reason}` : '');
    if (state === 'draining' && !reason) found.push({ text: t('trouble.draining', { node: name }) });
    else if (name === down.at(-1)) found.push({ text, isBad: true, consequences });
    else if (!isServing({ state }) || reason) found.push({ text, isBad: true });
  }
  for (const { name, problems = [] } of nodes) {
    // Critical problems are part of the node's reason.
    for (const problem of problems.filter(({ critical }) => !critical))
      (isCausedBy(problem, down) ? consequences : found).push({ text: `${name}: ${problem.message}` });
  }
  const losses = status.queues?.losses ?? [];
  const total = losses.filter((loss) => loss.total).length;
  if (total) found.unshift({ text: t('trouble.data_lost', { n: total }), isBad: true });
  if (losses.length > total) found.push({ text: t('trouble.data_partly_lost', { n: losses.length - total }) });
  found.push(...contradictions(nodes));
  const { leaderless, full, underReplicated } = status.queues ?? {};
  if (leaderless) consequences.push({ text: t('trouble.leaderless', { n: leaderless }), isBad: true });
  if (full) found.push({ text: t('trouble.partitions_full', { n: full }), isBad: true });
  if (underReplicated) consequences.push({ text: t('trouble.under_replicated', { n: underReplicated }) });
  if (nodes.length > 1 && spare(status) === 0) consequences.push({ text: t('trouble.no_spare') });
  for (const { name, certificateExpiresAt, certificateChainExpiresAt, firstExpiringCa: ca } of nodes) {
    const end = certificateChainExpiresAt ?? certificateExpiresAt;
    if (!end || new Date(end) - Date.now() > CERTIFICATE_SOON_MS) continue;
    const isOver = new Date(end) < Date.now();
    const values = { node: name, time: day(end), ca };
    const text = ca
      ? t(isOver ? 'trouble.chain_over' : 'trouble.chain', values)
      : t(isOver ? 'trouble.certificate_over' : 'trouble.certificate', values);
    found.push({ text, isBad: isOver });
  }
  return found;
}

/** Nodes that have applied equally much must hold the same. */
function contradictions(nodes) {
  const seen = new Map();
  const found = [];
  for (const { name, stateHash } of nodes) {
    if (!stateHash?.hash) continue;
    const other = seen.get(stateHash.index);
    if (other && other.hash !== stateHash.hash)
      found.push({ text: t('trouble.states', { node: name, other: other.name }), isBad: true });
    else seen.set(stateHash.index, { name, hash: stateHash.hash });
  }
  return found;
}

/**
 * Messages per second between two looks. Only nodes count that answered both times: they count since they were started,
 * so one that comes back would bring all that it ever had.
 */
export function flow(before, now, seconds) {
  const total = { received: 0, sent: 0 };
  for (const node of now.nodes) {
    const was = before.nodes.find(({ id }) => id === node.id);
    if (!was || was.state === 'unreachable' || node.state === 'unreachable') continue;
    total.received += Math.max(0, node.messagesReceived - was.messagesReceived) / seconds;
    total.sent += Math.max(0, node.messagesSent - was.messagesSent) / seconds;
  }
  return total;
}
