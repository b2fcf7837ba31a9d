// The charts of the last hour, day or week, from what the server has kept.

import { get } from '../api.js';
import { fill, make } from '../dom.js';
import { language, t } from '../i18n.js';
import { link } from '../router.js';
import { segments } from './form.js';
import { failure } from './notice.js';
import { Plot } from './plot.js';
import { poll } from './poll.js';

/** @typedef {'devices' | 'devicesOnline' | 'backlog' | 'messagesPerSecond' | 'refusalsPerSecond'} Figure */
/** @typedef {{stepS: number, points: ({time: string} & Record<Figure, number>)[], silentNodes: string[]}} History */
/** @typedef {{key: string, lines: [string, Figure][], factor?: number, isCount?: boolean}} Chart */

const EVERY_S = 10;
const SPAN_MS_MIN = 120000;
const CHOICE = 'rookery.range';
const RANGES_S = new Map([
  ['HOUR', 3600],
  ['DAY', 86400],
  ['WEEK', 7 * 86400],
]);

/** @type {Chart[]} */
const CHARTS = [
  {
    key: 'devices',
    lines: [
      ['online', 'devicesOnline'],
      ['all', 'devices'],
    ],
    isCount: true,
  },
  { key: 'messages', lines: [['per_second', 'messagesPerSecond']] },
  // They are rare: per second they would be hundredths.
  { key: 'refusals', lines: [['history.per_minute', 'refusalsPerSecond']], factor: 60 },
  { key: 'backlog', lines: [['history.waiting', 'backlog']], isCount: true },
];

const small = new Intl.NumberFormat(language, { maximumSignificantDigits: 3 });
const large = new Intl.NumberFormat(language, { maximumFractionDigits: 0 });
/** @param {number} value */
const average = (value) => (value < 100 ? small : large).format(value);

/**
 * The section. It fills when the figures come, so that a node that is slow to answer holds up no page.
 * @param {{spaceId?: string, hasDevices?: boolean}} subject
 * @param {AbortSignal} signal
 */
export function historyCharts({ spaceId, hasDevices = true }, signal) {
  let range = RANGES_S.has(sessionStorage.getItem(CHOICE)) ? sessionStorage.getItem(CHOICE) : 'HOUR';
  const trouble = make('div');
  const charts = CHARTS.slice(hasDevices ? 0 : 1).map((chart) => ({
    ...chart,
    plot: new Plot(t(`history.${chart.key}`), average),
  }));
  const read = async () => {
    const asked = range;
    /** @type {History} */
    const { stepS, points, silentNodes: nodes } = await get('/rookery/v1/history', { spaceId, range }, signal);
    if (asked !== range) return;
    fill(
      trouble,
      nodes.length > 0 && make('p.warning', t('silent_nodes', { nodes: nodes.join(', '), n: nodes.length })),
    );
    const to = Math.max(Date.now(), Date.parse(points.at(-1)?.time) || 0);
    const whole = to - RANGES_S.get(range) * 1000;
    // The first minutes of a new server would be a scribble at the right edge.
    const young = range === 'HOUR' && Math.min(Date.parse(points[0]?.time), to - SPAN_MS_MIN);
    const span = { from: Math.max(whole, young || whole), to, gapMs: stepS * 1500, fromZero: true };
    for (const { plot, lines, factor = 1, isCount } of charts) {
      const values = points.map((point) => [Date.parse(point.time), ...lines.map(([, key]) => point[key] * factor)]);
      plot.show({ ...span, isCount, names: lines.map(([name]) => t(name).toLowerCase()), points: values });
    }
  };
  const update = () => read().catch((error) => signal.aborted || fill(trouble, failure(error)));
  /** @param {string} chosen */
  const onchange = (chosen) => {
    range = chosen;
    sessionStorage.setItem(CHOICE, range);
    update();
  };
  update();
  poll(EVERY_S, signal, read);
  const options = [...RANGES_S.keys()].map((key) => [key, t(`range.${key}`)]);
  const queues = make(
    'div.links.hint',
    make('a', { href: link('sessions', { view: 'queues' }) }, t('sessions.view.queues')),
    make('a', { href: link('groups') }, t('nav.groups')),
    make('a', { href: link('outputs', { space: spaceId }) }, t('nav.outputs')),
  );
  const cards = charts.map(({ key, plot }) =>
    make('section.card', make('header.head', make('h2', t(`history.${key}`)), key === 'backlog' && queues), plot.node),
  );
  return make(
    'section.history',
    make(
      'div.head',
      make('h2', t('history')),
      segments({ label: t('history.range'), options, value: range, onchange }),
    ),
    trouble,
    make('div.charts', cards),
  );
}
