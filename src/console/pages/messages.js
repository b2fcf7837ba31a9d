// Live messages of a registry or broker, by topic filter.

import { get } from '../api.js';
import { mayEdit, setPageFolder } from '../caller.js';
import { fill, make } from '../dom.js';
import { setPageError } from '../freshness.js';
import { t } from '../i18n.js';
import { pathOf, spaces } from '../kinds.js';
import { findEntity } from '../parts/entity_lookup.js';
import { feed } from '../parts/feed.js';
import { nameWithFolder } from '../parts/folders.js';
import { choice, field, form } from '../parts/form.js';
import { failure } from '../parts/notice.js';
import { publish } from '../parts/publish.js';
import { empty } from '../parts/table.js';
import { note } from '../router.js';

const ALIASES_MAX = 1000;

/**
 * Everything that a backend can read. `#` selects the custom topics, but also repeats messages under their aliases.
 * @param {string} registryId
 * @param {AbortSignal} signal
 */
async function allTopics(registryId, signal) {
  const path = pathOf('registry', registryId, ':listDeviceTopicAliases');
  const { aliases = [] } = await get(path, { pageSize: ALIASES_MAX }, signal).catch((error) => {
    // The messages can still be shown, some of them twice.
    if (!signal.aborted) setPageError(error.message);
    return {};
  });
  return {
    filter: '$devices/#',
    moreFilters: [`$registries/${registryId}/#`, '#'],
    hiddenPrefixes: aliases.map(({ alias }) => alias),
  };
}

export async function messages({ query, signal }) {
  const [registries, brokers] = await Promise.all([spaces('registry', signal), spaces('broker', signal)]);
  const all = new Map([...registries, ...brokers].map((each) => [each.id, each]));
  const isRegistry = (id) => registries.some((each) => each.id === id);
  const head = (...more) => make('div.head', make('h1', t('nav.messages')), more);
  if (!all.size) return make('section', head(), empty(t('messages.no_space'), t('messages.no_space_text')));
  const first = all.has(query.get('space')) ? query.get('space') : all.keys().next().value;
  const [list, actions] = [make('div'), make('div.actions')];
  let watching = new AbortController();
  const watch = async ({ space, filter, publisher = '', client }) => {
    setPageFolder(all.get(space).folderId, signal);
    fill(actions, mayEdit() && make('button.button', { onclick: send }, t('publish')));
    const publisherId = (await findEntity(publisher, 'publisher', signal, space))?.id;
    watching.abort();
    watching = new AbortController();
    const both = AbortSignal.any([signal, watching.signal]);
    note('messages', { space, filter, publisher, client });
    list.replaceChildren();
    const topics = filter || !isRegistry(space) ? { filter: filter || '#' } : await allTopics(space, both);
    const hint = !filter && isRegistry(space) && make('p.hint', t('messages.backend_only'));
    if (both.aborted) return;
    fill(list, hint, feed({ spaceId: space, ...topics, publisherId, clientId: client, signal: both }));
  };
  const topic = make('input', {
    type: 'text',
    value: query.get('filter') ?? '',
    placeholder: t('messages.all_topics'),
    autocomplete: 'off',
    spellcheck: 'false',
  });
  const select = choice(
    [...all.values()].map((each) => [each.id, nameWithFolder(each)]),
    first,
    {
      onchange: () => {
        for (const input of controls.querySelectorAll('input')) input.value = '';
        watch({ space: select.value, filter: topic.value });
      },
    },
  );
  const send = () => publish(isRegistry(select.value) ? 'registry' : 'broker', all.get(select.value));
  const controls = form(
    { action: t('messages.watch'), inline: true, act: async (values) => watch(values) },
    field({ label: t('messages.space'), name: 'space', control: select }),
    field({ label: t('messages.filter'), name: 'filter', control: topic }),
    field({ label: t('publisher'), name: 'publisher', value: query.get('publisher'), placeholder: t('publisher.any') }),
    field({ label: 'Client ID', name: 'client', value: query.get('client'), placeholder: t('publisher.any') }),
  );
  controls.classList.add('four');
  await watch(Object.fromEntries(new FormData(controls))).catch((error) => fill(list, failure(error)));
  return make('section', head(actions), make('p.lead', t('messages.lead')), controls, list);
}
