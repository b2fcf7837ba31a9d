// Traces a client: its packets in both directions, and the outcome of each publish.

import { follow } from '../api.js';
import { fill, make } from '../dom.js';
import { clock, duration, zone } from '../format.js';
import { t } from '../i18n.js';
import { pageOf } from '../kinds.js';
import { findEntity } from '../parts/entity_lookup.js';
import { choice, field, form, mistake } from '../parts/form.js';
import { deviceName, namedTopic } from '../parts/names.js';
import { failure } from '../parts/notice.js';
import { preview } from '../parts/payload.js';
import { table } from '../parts/table.js';
import { isPressing } from '../press.js';
import { link, note } from '../router.js';

/** @typedef {{kind: string, reason: string, sessions: number, outputs: string[], stored: boolean}} Outcome */
/**
 * @typedef {object} TraceEvent
 * @property {string} at
 * @property {string} node
 * @property {string} entityId
 * @property {string} entityName
 * @property {string} clientId
 * @property {string} ipAddress
 * @property {string} direction
 * @property {string} type
 * @property {string} details
 * @property {string} topic
 * @property {string} payload in Base64
 * @property {number} payloadBytes
 * @property {Outcome} [outcome]
 */

// Older events are dropped from the page.
const ROWS_MAX = 200;
const DRAWN_EVERY_MS = 500;
const DURATIONS_S = [300, 900, 3600];
/** @type {Record<string, string>} */
const TONES = { REJECTED: '.bad', UNMATCHED: '.warn', ROUTED: '.good' };

/** @param {Outcome} outcome */
const outcomeLabels = ({ kind, reason, sessions, outputs, stored }) => [
  make(`span.label${TONES[kind] ?? ''}`, t(`trace.outcome.${kind}`, { n: sessions })),
  outputs.map((name) => make('span.label.good', t('trace.output', { name }))),
  stored && make('span.label', t('trace.stored')),
  reason && make('p.soft', reason),
];

/**
 * Events do not say what kind of entity a client is. A named device links to its page, and the rest to a search.
 * @param {string} id
 * @param {string} name
 */
function entityLink(id, name) {
  const node = make('a', { href: link('search', { q: id }) }, name || id);
  deviceName(id).then((found) => found && node.setAttribute('href', pageOf('device', id)));
  return node;
}

/** @type {{title: string, kind: string, cell: (event: TraceEvent) => unknown}[]} */
const COLUMNS = [
  {
    title: t('trace.time'),
    kind: 'plain.unbroken',
    cell: ({ at }) => make('span.soft', clock(at), new Date(at).toISOString().slice(-5, -1)),
  },
  {
    title: t('trace.packet'),
    kind: 'plain.unbroken',
    cell: ({ direction, type }) => [
      ['IN', 'OUT'].includes(direction) && make('span.label', t(`trace.direction.${direction}`)),
      make('span.strong', type),
    ],
  },
  {
    title: t('sessions.client'),
    kind: 'plain',
    cell: ({ entityName, entityId, clientId, ipAddress, node }) => [
      entityId && entityLink(entityId, entityName),
      make('p.soft', [clientId, ipAddress, node].filter(Boolean).join(' · ')),
    ],
  },
  {
    title: t('trace.details'),
    kind: 'plain',
    cell: (event) => [
      event.type === 'PUBLISH' && make('p', namedTopic(event.topic), ' ', preview(event)),
      event.details && make('p.soft', event.details),
    ],
  },
  { title: t('trace.result'), kind: 'plain', cell: ({ outcome }) => outcome && outcomeLabels(outcome) },
];

/**
 * Existing rows stay, so that text in them can be selected while the trace runs.
 * @param {HTMLElement} list
 * @param {TraceEvent[]} events newest first
 */
function prependRows(list, events) {
  const [added, body] = [table(t('nav.trace'), COLUMNS, events), list.querySelector('tbody')];
  if (body) body.prepend(...added.querySelectorAll('tbody tr'));
  else list.append(added);
  while (body?.childElementCount > ROWS_MAX) body.lastElementChild.remove();
}

/**
 * Runs a trace until it ends, is stopped, or the signal aborts. Unlike a live view, a trace is never restarted.
 * @param {Record<string, string>} request
 * @param {AbortSignal} signal
 */
function traceView(request, signal) {
  const stopping = new AbortController();
  const stop = make('button.button.small', { onclick: () => stopping.abort() }, t('trace.stop'));
  const [status, warnings, list] = [make('span.soft'), make('div'), make('div.trace')];
  /** @type {TraceEvent[]} */
  let undrawn = [];
  let [state, seen, skipped] = ['starting', 0, 0];
  const draw = () => {
    const counts = [t('trace.events', { n: seen }), skipped > 0 && t('trace.skipped', { n: skipped })];
    fill(status, [t(`trace.state.${state}`), ...counts].filter(Boolean).join(' · '));
    if (undrawn.length) prependRows(list, undrawn.splice(0));
  };
  const read = async () => {
    const either = AbortSignal.any([signal, stopping.signal]);
    for await (const responses of follow('/rookery/v1/messages:trace', request, either)) {
      for (const { events, skipped: omitted, silentNodes: nodes } of responses) {
        [state, seen, skipped] = ['running', seen + events.length, skipped + omitted];
        undrawn = [...events.reverse(), ...undrawn].slice(0, ROWS_MAX);
        const n = nodes.length;
        fill(warnings, n > 0 && make('p.warning', t('silent_nodes', { nodes: nodes.join(', '), n })));
      }
    }
  };
  const drawing = setInterval(() => document.hidden || isPressing() || draw(), DRAWN_EVERY_MS);
  read()
    .catch((error) => error.name === 'AbortError' || fill(warnings, failure(error)))
    .finally(() => {
      clearInterval(drawing);
      [state, stop.hidden] = ['ended', true];
      draw();
    });
  draw();
  return { status, stop, content: [warnings, list] };
}

/** @param {{query: URLSearchParams, signal: AbortSignal}} page */
export function trace({ query, signal }) {
  const place = make('div.stack');
  let running = new AbortController();
  /** @param {Record<string, string>} values */
  const act = async ({ entity: text, client, address, durationS }) => {
    const entity = await findEntity(text, 'entity', signal);
    if (!entity && !client && !address.trim()) throw mistake('entity', t('trace.nothing_selected'));
    running.abort();
    running = new AbortController();
    note('trace', { entity: text, client, address });
    const request = { entityId: entity?.id, clientId: client, ipAddress: address.trim(), durationS };
    const { status, stop, content } = traceView(request, AbortSignal.any([signal, running.signal]));
    const owner = entity && make('a', { href: pageOf(entity.kind, entity.id) }, entity.name || entity.id);
    const times = make('span.hint', t('time.zone', { zone: zone() }));
    fill(place, make('div.bar.firm', status, owner, times, stop), content);
  };
  const labels = { entity: t('trace.entity'), client: 'Client ID', address: t('trace.address') };
  const durations = DURATIONS_S.map((seconds) => [String(seconds), duration(seconds)]);
  const controls = form(
    { action: t('trace.start'), inline: true, act },
    Object.entries(labels).map(([name, label]) => field({ label, name, value: query.get(name) })),
    field({ label: t('trace.duration'), name: 'durationS', control: choice(durations, durations[0][0]) }),
  );
  controls.classList.add('four');
  if (Object.keys(labels).some((name) => query.get(name))) {
    controls.dispatchEvent(new Event('submit', { cancelable: true }));
  }
  return make('section', make('h1', t('nav.trace')), make('p.lead', t('trace.lead')), controls, place);
}
