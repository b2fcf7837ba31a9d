// Spreads clients evenly over the nodes, as `rookery cluster rebalance` does with its defaults.

import { change } from '../api.js';
import { mayAdminister } from '../caller.js';
import { make } from '../dom.js';
import { byName, isServing } from '../health.js';
import { t } from '../i18n.js';
import { ask } from './dialog.js';
import { say } from './notice.js';

const TOLERANCE_PERCENT = 5;
const SESSIONS_PER_SECOND = 50;

/** @typedef {{name: string, state: string, sessions: number}} ClusterNode */
/** @typedef {{name: string, excess: number}} Surplus */

/**
 * The serving nodes that have more than their share of the sessions.
 * @param {ClusterNode[]} nodes
 * @returns {Surplus[]}
 */
function surpluses(nodes) {
  /** @type {ClusterNode[]} */
  const serving = byName(nodes).filter(isServing);
  const share = Math.ceil(serving.reduce((sum, { sessions }) => sum + sessions, 0) / serving.length);
  const limit = share + Math.floor((share * TOLERANCE_PERCENT) / 100);
  const crowded = serving.filter(({ sessions }) => sessions > limit);
  return crowded.map(({ name, sessions }) => ({ name, excess: sessions - share }));
}

/** @param {Surplus[]} plan */
function rebalance(plan) {
  const pending = [...plan];
  const act = async () => {
    // After a failure, another press continues with the node that failed.
    for (; pending.length; pending.shift()) {
      const body = { sessions: pending[0].excess, sessionsPerSecond: SESSIONS_PER_SECOND };
      await change('POST', `/rookery/v1/nodes/${encodeURIComponent(pending[0].name)}:shed`, body);
    }
    say(t('rebalance.started'));
  };
  const nodes = plan.map(({ name, excess }) => t('rebalance.of_node', { name, count: excess })).join(', ');
  const text = t('rebalance.text', { nodes, rate: SESSIONS_PER_SECOND });
  ask({ title: t('rebalance.title'), text, action: t('rebalance'), act });
}

/**
 * A hint with a button, if the clients are spread unevenly.
 * @param {ClusterNode[]} nodes
 */
export function rebalanceHint(nodes) {
  const plan = surpluses(nodes);
  const onclick = () => rebalance(plan);
  const button = mayAdminister() && make('button.button.small', { onclick, 'data-key': 'rebalance' }, t('rebalance'));
  return plan.length > 0 && make('div.bar.uneven', make('span.soft', t('rebalance.uneven')), button);
}
