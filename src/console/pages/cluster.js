// The nodes: how they are, what happens, and taking one out of service.

import { change, get, staleSince } from '../api.js';
import { mayAdminister } from '../caller.js';
import { fill, make } from '../dom.js';
import { bytes, day, duration, number, rate, when } from '../format.js';
import { isOutdated } from '../freshness.js';
import { POLLED_STATUS, byName, isServing, spare, stateText, troubles } from '../health.js';
import { knows, pieces, t } from '../i18n.js';
import { consequenceList } from '../parts/consequences.js';
import { ask } from '../parts/dialog.js';
import { failure } from '../parts/notice.js';
import { partitionCard, partitionsOf } from '../parts/partitions.js';
import { live } from '../parts/poll.js';
import { rebalanceHint } from '../parts/rebalance.js';
import { keepFollowing } from '../parts/stream.js';
import { facts } from '../parts/table.js';

const EVERY_S = 3;
const EVENTS_SHOWN = 50;

export async function cluster({ signal }) {
  const [summary, nodes] = [make('div', { 'aria-live': 'polite' }), make('div.nodes')];
  const queues = partitionCard();
  const read = async () => {
    const status = await get('/rookery/v1/cluster', POLLED_STATUS, signal);
    const used = await Promise.all(status.nodes.map((node) => resourcesOf(node, signal)));
    // What only counts up would have everything drawn anew each time.
    return {
      ...status,
      partitions: await partitionsOf(status, signal),
      nodes: status.nodes.map((node, at) => ({
        ...node,
        resources: used[at],
        uptimeS: node.uptimeS - (node.uptimeS % 60),
        stateHash: node.stateHash,
      })),
    };
  };
  await live(EVERY_S, signal, read, (status) => {
    fill(
      summary,
      sentence(status),
      make(
        'ul.troubles',
        troubles(status).map(({ text, isBad, consequences }) =>
          make(`li.${isBad ? 'bad' : 'warn'}`, text, consequenceList(consequences)),
        ),
      ),
      !isOutdated && !staleSince && rebalanceHint(status.nodes),
    );
    fill(
      nodes,
      byName(status.nodes).map((node) => card(node, status)),
    );
    queues.draw(status.queues, status.partitions);
  });
  return make('section', make('h1', t('nav.cluster')), summary, nodes, queues.place, events(signal));
}

/** What a node uses, in words, or why it does not say. */
async function resourcesOf({ name, state }, signal) {
  if (state === 'unreachable' || staleSince) return [];
  const path = `/rookery/v1/nodes/${encodeURIComponent(name)}`;
  const details = await get(path, POLLED_STATUS, signal).catch((error) => error);
  if (details instanceof Error) return [[t('nav.usage'), details.message]];
  const { cpuCoresUsed, cpuCores, memoryBytes, diskFreeBytes: free, diskSizeBytes: size } = details;
  const percent = (part) => Math.round(100 * part);
  const busy = cpuCoresUsed / cpuCores;
  return [
    cpuCores > 0 && [t('cluster.cpu'), t('cluster.cores', { used: rate(100 * busy), n: cpuCores }), percent(busy)],
    memoryBytes > 0 && [t('cluster.memory'), bytes(memoryBytes)],
    size > 0 && [
      t('cluster.disk'),
      t('cluster.free', { free: bytes(free), size: bytes(size) }),
      percent(1 - free / size),
    ],
  ].filter(Boolean);
}

const resource = ([name, text, percent]) => [
  name,
  [
    text,
    percent !== undefined &&
      make(`progress${percent >= 90 ? '.high' : ''}`, { max: 100, value: percent, 'aria-label': name }),
  ],
];

function sentence(status) {
  if (isOutdated) return make('p.lead', t('fresh.unknown'));
  const serving = status.nodes.filter(isServing).length;
  if (status.nodes.length === 1 && serving) return make('p.lead', t('cluster.single'));
  // A drained node still votes, but takes no clients.
  const mayLose = Math.min(spare(status), serving - 1);
  return make(
    'p.lead',
    t('cluster.serving', { serving, n: status.nodes.length }),
    mayLose > 0 && ` ${t('cluster.spare', { n: mayLose })}`,
  );
}

function card(node, { leader, nodes }) {
  const { name, state, role } = node;
  const isDrained = state === 'draining';
  const answers = state !== 'unreachable';
  const turn = () => (isDrained ? undrain(node) : drain(node, nodes));
  return make(
    'article.card',
    { 'aria-label': name },
    make(
      'h2',
      make(`span.dot.${isServing(node) ? 'good' : isDrained ? 'warn' : 'bad'}`),
      name,
      name === leader && nodes.length > 1 && make('span.label', t('cluster.leader')),
    ),
    make('p.soft.sentence-case', isOutdated ? t('unknown') : stateText(state), node.reason && `: ${node.reason}`),
    facts(
      [
        [t('cluster.connections'), answers && number(node.connections)],
        [t('nav.sessions'), answers && (state === 'fenced' ? t('unknown') : number(node.sessions))],
        ...node.resources.map(resource),
        [t('cluster.behind'), node.lag > 0 && t('cluster.entries', { n: node.lag })],
        [t('cluster.role'), role === 'voter' ? t('cluster.voter') : t('cluster.learner')],
        [t('cluster.uptime'), node.uptimeS > 0 && duration(node.uptimeS)],
        [t('version'), node.version],
        [t('address'), node.address],
        [t('cluster.certificate'), node.certificateExpiresAt && day(node.certificateExpiresAt)],
      ].filter(([, value]) => value),
    ),
    mayAdminister() &&
      answers &&
      (nodes.length > 1 || isDrained) &&
      make('button.button.small', { onclick: turn }, t(isDrained ? 'cluster.undrain' : 'cluster.drain')),
  );
}

const pathOf = ({ name }, verb) => `/rookery/v1/nodes/${encodeURIComponent(name)}:${verb}`;

const hasSuccessor = (node, nodes) => nodes.some((other) => other !== node && isServing(other));

function drainText(node, nodes) {
  if (!isServing(node)) return t('cluster.drain_fenced');
  return t(hasSuccessor(node, nodes) ? 'cluster.drain_text' : 'cluster.drain_last', { n: node.sessions });
}

const drain = (node, nodes) =>
  ask({
    title: t('cluster.drain_title', { node: node.name }),
    text: drainText(node, nodes),
    action: t('cluster.drain'),
    act: () => change('POST', pathOf(node, 'drain'), {}),
  });

const undrain = (node) =>
  ask({
    title: t('cluster.undrain_title', { node: node.name }),
    text: t('cluster.undrain_text'),
    action: t('cluster.undrain'),
    danger: false,
    act: () => change('POST', pathOf(node, 'undrain')),
  });

/** An event in words; one that this page does not know in those of the server. */
function said({ kind, node, text }) {
  const key = kind === 'leader-changed' && !node ? 'event.no-leader' : `event.${kind}`;
  return knows(key) ? t(key, { node }) : text;
}

function events(signal) {
  const list = make('ul.log');
  const trouble = make('div');
  // One change of members is several steps, which would all read the same.
  const add = ({ at, kind, node, text, learnedLate }) => {
    const [words, last] = [said({ kind, node, text }), list.firstElementChild];
    const times = last?.dataset.words === words ? Number(last.dataset.times) + 1 : 1;
    if (times > 1) last.remove();
    const what = make('span', { title: text }, words, times > 1 && make('span.soft', ` × ${times}`));
    const time = learnedLate ? pieces('cluster.event_by', { time: when(at) }) : when(at);
    list.prepend(make('li', { 'data-words': words, 'data-times': times }, make('span.soft', time), what));
  };
  keepFollowing('/rookery/v1/cluster/events', {}, signal, {
    // It begins with what happened lately.
    begin: () => list.replaceChildren(),
    take: (happened) => {
      trouble.replaceChildren();
      happened.forEach(add);
      while (list.childElementCount > EVENTS_SHOWN) list.lastElementChild.remove();
    },
    fail: (error) => fill(trouble, failure(error)),
  });
  return make('section.card', make('h2', t('cluster.events')), trouble, list);
}
