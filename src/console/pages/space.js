// One registry or broker: the back end's login, topic rules, log, and the switch that turns it off.

import { change, get, staleSince } from '../api.js';
import { mayEdit, mayReadMessages, setPageFolder } from '../caller.js';
import { fill, make } from '../dom.js';
import { exact } from '../format.js';
import { t } from '../i18n.js';
import { nameOf, pathOf } from '../kinds.js';
import { authoritiesCard, expiredCertificatesCard } from '../parts/authorities.js';
import { idText } from '../parts/copy.js';
import { credentials } from '../parts/credentials.js';
import { ask } from '../parts/dialog.js';
import { edit, remove } from '../parts/entity_actions.js';
import { historyCharts } from '../parts/history.js';
import { connectionLog } from '../parts/log.js';
import { failure, section } from '../parts/notice.js';
import { labels } from '../parts/pairs.js';
import { live } from '../parts/poll.js';
import { publish } from '../parts/publish.js';
import { rules } from '../parts/rules.js';
import { mailboxSettings, sessionSettings } from '../parts/session_settings.js';
import { silentAfterCard } from '../parts/silent_after.js';
import { facts } from '../parts/table.js';
import { topicSettingsCard } from '../parts/topic_settings.js';
import { link, show } from '../router.js';

const COUNTS_EVERY_S = 10;

export async function spacePage(kind, { id, signal }) {
  const entity = await get(pathOf(kind, id), {}, signal);
  setPageFolder(entity.folderId, signal);
  const isRegistry = kind === 'registry';
  const sections = await Promise.all([
    section(credentials(kind, entity, signal)),
    section(connectionLog(id, signal)),
    section(isRegistry ? rules(id, signal) : retained(id, signal)),
    section(refusedPublish(id, signal)),
    section(sessionSettings(kind, id, signal)),
    isRegistry && section(deviceCounts(id, signal)),
    isRegistry && section(authoritiesCard(id, signal)),
    isRegistry && section(mailboxSettings(id, signal)),
    isRegistry && section(expiredCertificatesCard(id, signal)),
    isRegistry && section(topicSettingsCard(id, signal)),
    isRegistry && section(silentAfterCard(id, signal)),
  ]);
  const [access, log, special, refusals, persistent, counts, authorities, mailbox, expired, topics, silence] =
    sections;
  const isDisabled = entity.status === 'DISABLED';
  return make(
    'section',
    make(
      'div.head',
      make('h1', nameOf(entity)),
      mayEdit() &&
        make(
          'div.actions',
          make('button.button', { onclick: () => publish(kind, entity) }, t('publish')),
          make('button.button', { onclick: () => edit(kind, entity) }, t('edit')),
          isRegistry &&
            make(
              'button.button',
              { onclick: () => (isDisabled ? enable(entity) : disable(entity)) },
              t(isDisabled ? 'enable' : 'disable'),
            ),
          make('button.button', { onclick: () => remove(kind, entity) }, t('delete')),
        ),
    ),
    isDisabled && make('p.failure', t('registry.disabled_text')),
    counts,
    historyCharts({ spaceId: id, hasDevices: isRegistry }, signal),
    make(
      'div.columns.main',
      make('div', special, authorities, persistent, log),
      make('div', about(kind, entity), access, silence, mailbox, refusals, topics, expired),
    ),
  );
}

/** How many devices a registry has, and how many are online; each number leads to them. */
async function deviceCounts(registryId, signal) {
  const place = make('div.links.counts');
  const count = async (presence) =>
    (await get('/rookery/v1/devices', { registryId, presence, pageSize: 1 }, signal)).total;
  const read = async () => [...(await Promise.all(['', 'ONLINE'].map(count))), staleSince];
  await live(COUNTS_EVERY_S, signal, read, ([total, online]) => {
    const to = (presence, ...content) => make('a', { href: link('devices', { registryId, presence }) }, content);
    fill(
      place,
      to('', t('devices.count', { n: total })),
      !staleSince && to('ONLINE', make('span.dot.good'), t('registry.online', { n: online })),
      !staleSince && to('OFFLINE', make('span.dot.off'), t('registry.offline', { n: Math.max(total - online, 0) })),
    );
  });
  return place;
}

function about(kind, entity) {
  const links = [
    kind === 'registry' && make('a', { href: link('devices', { registryId: entity.id }) }, t('registry.devices')),
    kind === 'registry' &&
      mayReadMessages() &&
      make('a', { href: link('rollouts', { registryId: entity.id }) }, t('nav.rollouts')),
    mayReadMessages() && make('a', { href: link('messages', { space: entity.id }) }, t('space.messages')),
    mayReadMessages() && make('a', { href: link('topics', { space: entity.id }) }, t('nav.topics')),
    make('a', { href: link('outputs', { space: entity.id }) }, t('outputs.of_space')),
  ];
  return make(
    'section.card',
    make('h2', t('about')),
    facts([
      [t('login'), idText(entity.id)],
      [t('description'), entity.description],
      [t('labels'), entity.labels && labels(entity.labels)],
      [t('folder'), entity.folderId],
      [t('created'), exact(entity.createdAt)],
    ]),
    make('div.links', links),
  );
}

/** Whether a broker keeps the last message of a topic for later subscribers. */
async function retained(id, signal) {
  const path = `/rookery/v1/brokers/${encodeURIComponent(id)}/retained`;
  const { enabled } = await get(path, {}, signal);
  const trouble = make('div');
  const box = make('input', { type: 'checkbox', checked: enabled, disabled: !mayEdit() });
  const set = async (wanted) => {
    await change('PUT', path, { enabled: wanted });
    box.checked = wanted;
  };
  const stop = () =>
    ask({
      title: t('retained.off_title'),
      text: t('retained.off_text'),
      action: t('retained.off'),
      act: () => set(false),
    });
  box.addEventListener('click', (event) => {
    // It shows what the server does, and changes when that has changed.
    event.preventDefault();
    if (box.checked) set(true).catch((error) => fill(trouble, failure(error)));
    else stop();
  });
  return make('section.card', make('h2', t('retained')), make('label.check', box, t('retained.text')), trouble);
}

/** What becomes of a refused message of a client that cannot be told the reason. */
async function refusedPublish(id, signal) {
  const path = `/rookery/v1/spaces/${encodeURIComponent(id)}/settings`;
  const drops = (settings) => settings.refusedPublish === 'DROP';
  const checked = drops(await get(path, {}, signal));
  const trouble = make('div');
  const box = make('input', { type: 'checkbox', name: 'refusedPublish', checked, disabled: !mayEdit() });
  const set = async (wanted) => {
    await change('PATCH', path, { refusedPublish: wanted ? 'DROP' : 'DISCONNECT' });
    box.checked = wanted;
    trouble.replaceChildren();
  };
  box.addEventListener('click', (event) => {
    event.preventDefault();
    set(box.checked).catch((error) => fill(trouble, failure(error)));
  });
  const choice = make('label.check', box, t('refused_publish.drop'));
  return make(
    'section.card',
    make('h2', t('refused_publish')),
    choice,
    make('p.hint', t('refused_publish.hint')),
    trouble,
  );
}

async function enable(registry) {
  await change('POST', pathOf('registry', registry.id, ':enable'));
  await show();
}

const disable = (registry) =>
  ask({
    title: t('disable.title', { name: nameOf(registry) }),
    text: t('disable.text'),
    action: t('disable'),
    act: async () => {
      await change('POST', pathOf('registry', registry.id, ':disable'));
      await show();
    },
  });
