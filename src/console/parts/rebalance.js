// Spreads clients evenly over the nodes, as `rookery cluster rebalance` does with its defaults.

import { change, get } from '../api.js';
import { mayAdminister } from '../caller.js';
import { make } from '../dom.js';
import { byName, isServing } from '../health.js';
import { t } from '../i18n.js';
import { performing } from './action.js';
import { ask, openDialog } from './dialog.js';
import { errorText, say } from './notice.js';

const TOLERANCE_PERCENT = 5;
const SESSIONS_PER_SECOND = 50;

/** @typedef {{name: string, state: string, sessions: number}} ClusterNode */
/** @typedef {{name: string, toMove: number}} Share */

/**
 * Whether a serving node has more than its share of the sessions. The plan itself takes a scan of all sessions.
 * @param {ClusterNode[]} nodes
 */
function isUneven(nodes) {
  const counts = nodes.filter(isServing).map(({ sessions }) => sessions);
  const share = Math.ceil(counts.reduce((sum, count) => sum + count, 0) / counts.length);
  return counts.some((count) => count > share + Math.floor((share * TOLERANCE_PERCENT) / 100));
}

/** @returns {Promise<Share[]>} the nodes that have clients to disconnect */
async function readPlan() {
  /** @type {{nodes: Share[]}} */
  const { nodes } = await get('/rookery/v1/rebalancePlan', { tolerancePercent: TOLERANCE_PERCENT });
  return byName(nodes).filter(({ toMove }) => toMove > 0);
}

/**
 * The dialog may be old, so this follows a fresh plan, but disconnects no more clients than the user has confirmed.
 * @param {Share[]} confirmed
 */
async function shed(confirmed) {
  let n = 0;
  for (const { name, toMove } of await readPlan()) {
    const sessions = Math.min(toMove, confirmed.find((each) => each.name === name)?.toMove ?? 0);
    if (!sessions) continue;
    const body = { sessions, sessionsPerSecond: SESSIONS_PER_SECOND };
    n += (await change('POST', `/rookery/v1/nodes/${encodeURIComponent(name)}:shed`, body)).sessions;
  }
  say(n > 0 ? t('rebalance.started', { n }) : t('rebalance.even'));
}

async function rebalance() {
  const plan = await readPlan();
  if (!plan.length) return openDialog(t('rebalance'), () => make('p', t('rebalance.nothing')));
  const nodes = plan.map(({ name, toMove }) => t('rebalance.of_node', { name, count: toMove })).join(', ');
  const text = t('rebalance.text', { nodes, rate: SESSIONS_PER_SECOND });
  return ask({ title: t('rebalance.title'), text, action: t('rebalance'), act: () => shed(plan) });
}

/**
 * A hint with a button, if the clients are spread unevenly.
 * @param {ClusterNode[]} nodes
 */
export function rebalanceHint(nodes) {
  const onclick = performing(rebalance, (error) => say(errorText(error)));
  const button = mayAdminister() && make('button.button.small', { onclick, 'data-key': 'rebalance' }, t('rebalance'));
  return isUneven(nodes) && make('div.bar.uneven', make('span.soft', t('rebalance.uneven')), button);
}
