// The traffic of a connection, as table columns and as facts.

import { make } from '../dom.js';
import { bytes, number, rate } from '../format.js';
import { t } from '../i18n.js';

/** @typedef {Record<string, number>} Traffic */

/** The API's sort orders, each with its field in a session's traffic. */
const FIELDS = {
  MESSAGES_RECEIVED: 'messagesReceived',
  MESSAGES_SENT: 'messagesSent',
  BYTES_RECEIVED: 'bytesReceived',
  BYTES_SENT: 'bytesSent',
};

export const MEASURES = Object.entries(FIELDS).map(([order, field]) => ({
  order,
  field,
  title: t(`traffic.measure.${order}`),
}));

/**
 * The current rate and the total.
 * @param {Traffic} traffic
 * @param {string} field
 */
function measured(traffic, field) {
  const [perSecond, total] = [traffic[`${field}PerSecond`], traffic[field]];
  const isSize = field.startsWith('bytes');
  return [
    t('traffic.rate', { rate: isSize ? bytes(Math.round(perSecond)) : rate(perSecond) }),
    make('span.soft.total', t('traffic.total', { total: isSize ? bytes(total) : number(total) })),
  ];
}

/** @param {string} sortedBy */
export const trafficColumns = (sortedBy) =>
  MEASURES.map(({ order, field, title }) => ({
    title,
    kind: 'number',
    sorted: order === sortedBy ? 'descending' : undefined,
    cell: (/** @type {{session: {traffic: Traffic}}} */ { session }) => measured(session.traffic, field),
  }));

/** @param {Traffic | undefined} traffic */
export const trafficFacts = (traffic) =>
  traffic ? MEASURES.map(({ field, title }) => [title, measured(traffic, field)]) : [];
