// Who would receive a message on a topic, as `rookery space routes` shows. Nothing is published.

import { get } from '../api.js';
import { fill, make } from '../dom.js';
import { t } from '../i18n.js';
import { allSpaces, pageOf } from '../kinds.js';
import { ageNote } from '../parts/age.js';
import { findEntity, withDeviceId } from '../parts/entity_lookup.js';
import { nameWithFolder } from '../parts/folders.js';
import { choice, field, form, mistake } from '../parts/form.js';
import { namedTopic } from '../parts/names.js';
import { failure } from '../parts/notice.js';
import { outputLink } from '../parts/outputs.js';
import { empty, table } from '../parts/table.js';
import { link, note } from '../router.js';

/** @typedef {Record<string, string>} Target */
/** @typedef {{canonicalTopic: string, permanent: boolean, targets: Target[], total: number}} Subscribers */
/** @typedef {Subscribers & {outputs?: string[]}} Routes */

/** Only the device itself can publish on these topics. */
const DEVICE_TOPIC = /^\$devices\/([^/]+)\/(?:events|state)(?:\/|$)/;
/** Any device of the registry can publish on these topics, but its backend cannot. */
const SHARED_TOPIC = /^\$registries\/[^/]+\/(?:events|state)(?:\/|$)/;

/** @type {{title: string, kind?: string, cell: (target: Target) => unknown}[]} */
const COLUMNS = [
  {
    title: t('sessions.client'),
    kind: 'main',
    cell: ({ entityType, entityId, entityName, sessionId }) =>
      entityType ? make('a', { href: pageOf(entityType, entityId) }, entityName || entityId) : entityId || sessionId,
  },
  {
    title: t('routes.session'),
    cell: ({ group, sessionId, clientId, node, liveView }) => {
      if (liveView) return make('span.label', { title: clientId }, t('routes.live_view'));
      if (group) return make('a.link', { href: link(`groups/${sessionId}`) }, `${t('group')} ${group}`);
      const href = link('sessions', { client: clientId, view: !node && 'offline' });
      return clientId && make('a.link', { href }, clientId);
    },
  },
  { title: t('routes.delivered_as'), cell: ({ topic }) => namedTopic(topic) },
  { title: 'QoS', kind: 'number', cell: ({ qos }) => String(qos) },
  { title: t('node'), cell: ({ node, group }) => node || (group ? '–' : t('offline')) },
];

/**
 * @param {string[]} names
 * @param {string} spaceId
 */
function outputCard(names, spaceId) {
  const rows = names.map((name) => make('li', make('a.link', { href: outputLink({ spaceId, name }) }, name)));
  return make('section.card', make('h2', t('nav.outputs')), make('ul.rows', rows), make('p.hint', t('routes.outputs')));
}

/**
 * @param {Routes} routes
 * @param {string} spaceId
 */
function recipients({ canonicalTopic, permanent, targets, total, outputs = [] }, spaceId) {
  const n = total - targets.filter(({ liveView }) => liveView).length + outputs.length;
  return [
    make(
      'p',
      { role: 'status' },
      make('span.strong', t('routes.count', { n })),
      [' · ', namedTopic(canonicalTopic)],
      permanent && ` · ${t('routes.stored')}`,
    ),
    n === 0 && empty(t('routes.none'), ''),
    total > 0 && table(t('nav.routes'), COLUMNS, targets),
    total > targets.length && make('p.hint', t('sessions.more', { n: targets.length })),
    outputs.length > 0 && outputCard(outputs, spaceId),
  ];
}

/**
 * @param {string} registryId
 * @param {AbortSignal} signal
 */
async function anyDevice(registryId, signal) {
  const query = { registryId, type: 'device', skipTotal: true, pageSize: 1 };
  const { devices } = await get('/rookery/v1/devices', query, signal);
  if (!devices.length) throw mistake('topic', t('routes.no_device'));
  return devices[0];
}

/** @param {{query: URLSearchParams, signal: AbortSignal}} page */
export async function routes({ query, signal }) {
  const all = await allSpaces(signal);
  const [heading, place] = [make('h1', t('routes.title')), make('div.stack.output')];
  if (!all.length) return make('section', heading, empty(t('messages.no_space'), t('messages.no_space_text')));
  /** @param {Record<string, string>} values */
  const act = async ({ space, topic: typed, publisher }) => {
    fill(place);
    if (!typed) throw mistake('topic', t('editor.required'));
    note('routes', { space, topic: typed, publisher });
    const topic = await withDeviceId(typed, space, signal);
    const named = await findEntity(publisher || topic.match(DEVICE_TOPIC)?.[1] || '', 'publisher', signal, space);
    const isShared = SHARED_TOPIC.test(topic) && all.some(({ id, kind }) => id === space && kind === 'registry');
    const sender = named ?? (isShared ? await anyDevice(space, signal) : undefined);
    const found = await get('/rookery/v1/routes', { entityId: sender?.id ?? space, topic }, signal);
    const age = ageNote(() => controls.requestSubmit());
    fill(place, recipients(found, space), age);
  };
  const space = (all.find(({ id }) => id === query.get('space')) ?? all[0]).id;
  const [topic, publisher] = [query.get('topic') ?? '', query.get('publisher') ?? ''];
  const options = all.map((each) => [each.id, nameWithFolder(each)]);
  /** @type {HTMLFormElement} */
  const controls = form(
    { action: t('routes.find'), inline: true, act },
    field({ label: t('messages.space'), name: 'space', control: choice(options, space) }),
    field({ label: t('topic'), name: 'topic', value: topic, placeholder: '$devices/pump-1/events' }),
    field({ label: t('publisher'), name: 'publisher', value: publisher, hint: t('routes.publisher_hint') }),
  );
  controls.classList.add('three');
  if (topic) await act({ space, topic, publisher }).catch((error) => fill(place, failure(error)));
  return make('section', heading, make('p.lead', t('routes.lead')), controls, place);
}
