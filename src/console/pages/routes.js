// Who would receive a message on a topic, as `rookery space routes` shows. Nothing is published.

import { get } from '../api.js';
import { fill, make } from '../dom.js';
import { t } from '../i18n.js';
import { pageOf, spaces } from '../kinds.js';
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
    cell: ({ group, sessionId, clientId, node }) => {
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
const recipients = ({ canonicalTopic, permanent, targets, total, outputs = [] }, spaceId) => [
  make(
    'p',
    { role: 'status' },
    make('span.strong', t('routes.count', { n: total + outputs.length })),
    [' · ', namedTopic(canonicalTopic)],
    permanent && ` · ${t('routes.stored')}`,
  ),
  total > 0 && table(t('nav.routes'), COLUMNS, targets),
  total + outputs.length === 0 && empty(t('routes.none'), ''),
  total > targets.length && make('p.hint', t('sessions.more', { n: targets.length })),
  outputs.length > 0 && outputCard(outputs, spaceId),
];

/** @param {{query: URLSearchParams, signal: AbortSignal}} page */
export async function routes({ query, signal }) {
  const all = (await Promise.all([spaces('registry', signal), spaces('broker', signal)])).flat();
  const [heading, place] = [make('h1', t('routes.title')), make('div.stack.output')];
  if (!all.length) return make('section', heading, empty(t('messages.no_space'), t('messages.no_space_text')));
  /** @param {Record<string, string>} values */
  const act = async ({ space, topic: typed, publisher }) => {
    fill(place);
    if (!typed) throw mistake('topic', t('editor.required'));
    note('routes', { space, topic: typed, publisher });
    const topic = await withDeviceId(typed, space, signal);
    const sender = await findEntity(publisher || topic.match(DEVICE_TOPIC)?.[1] || '', 'publisher', signal, space);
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
