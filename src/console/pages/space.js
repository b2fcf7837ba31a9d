// One registry or broker: the back end's login, topic rules, log, and the switch that turns it off.

import { change, get } from '../api.js';
import { mayEdit, mayReadMessages, setPageFolder } from '../caller.js';
import { fill, make } from '../dom.js';
import { exact } from '../format.js';
import { isOutdated, setPageError } from '../freshness.js';
import { t } from '../i18n.js';
import { countFolders, nameOf, pathOf } from '../kinds.js';
import { performing } from '../parts/action.js';
import { authoritiesCard, expiredCertificatesCard } from '../parts/authorities.js';
import { idText } from '../parts/copy.js';
import { credentials } from '../parts/credentials.js';
import { ask } from '../parts/dialog.js';
import { edit, remove } from '../parts/entity_actions.js';
import { folderLine } from '../parts/folders.js';
import { historyCharts } from '../parts/history.js';
import { connectionLog } from '../parts/log.js';
import { errorText, section } from '../parts/notice.js';
import { labels } from '../parts/pairs.js';
import { keepingFocus, live, poll } from '../parts/poll.js';
import { publish } from '../parts/publish.js';
import { recentSettingCard } from '../parts/recent.js';
import { rules } from '../parts/rules.js';
import { sessionsCard } from '../parts/session_rows.js';
import { mailboxSettings, sessionSettings } from '../parts/session_settings.js';
import { silentAfterCard } from '../parts/silent_after.js';
import { supportCommandsCard } from '../parts/support_commands.js';
import { facts } from '../parts/table.js';
import { topicSettingsCard } from '../parts/topic_settings.js';
import { link, show } from '../router.js';

const EVERY_S = 10;

export async function spacePage(kind, { id, signal }) {
  const [heading, actions, disabled, details] = [make('h1'), make('div.actions'), make('div'), make('div')];
  let entity;
  const read = () => get(pathOf(kind, id), {}, signal);
  await live(EVERY_S, signal, read, (latest) => {
    entity = latest;
    setPageFolder(entity.folderId, signal);
    fill(heading, nameOf(entity));
    fill(actions, mayEdit() && buttons(kind, entity));
    fill(disabled, entity.status === 'DISABLED' && make('p.failure', t('registry.disabled_text')));
    fill(details, about(kind, entity));
  });
  const isRegistry = kind === 'registry';
  const ofRegistry = [silentAfterCard, mailboxSettings, refusedPublish, topicSettingsCard, expiredCertificatesCard];
  ofRegistry.push(recentSettingCard, supportCommandsCard);
  const cards = (path, builders) => section(settingCards(path, builders, id, signal));
  const settingsPath = `/rookery/v1/spaces/${encodeURIComponent(id)}/settings`;
  const [access, log, special, persistent, settings, counts, authorities, clients] = await Promise.all([
    section(credentials(kind, entity, signal)),
    section(connectionLog(id, signal)),
    isRegistry ? section(rules(id, signal)) : cards(retainedPath(id), [retained]),
    cards(settingsPath, [() => sessionSettings(kind, id, signal)]),
    cards(settingsPath, isRegistry ? ofRegistry : [refusedPublish]),
    isRegistry && section(deviceCounts(id, signal)),
    isRegistry && section(authoritiesCard(id, signal)),
    section(sessionsCard(id, t(isRegistry ? 'space.backends' : 'space.clients'), signal)),
    countFolders(signal),
  ]);
  return make(
    'section',
    folderLine(),
    make('div.head', heading, actions),
    disabled,
    counts,
    historyCharts({ spaceId: id, hasDevices: isRegistry }, signal),
    make(
      'div.columns.main',
      make('div', special, authorities, persistent, log),
      make('div', details, clients, access, settings),
    ),
  );
}

/**
 * @param {'registry' | 'broker'} kind
 * @param {{id: string, status: string}} entity
 */
function buttons(kind, entity) {
  const enabling = performing(() => enable(entity), (error) => setPageError(errorText(error)));
  const [turn, text] = entity.status === 'DISABLED' ? [enabling, t('enable')] : [() => disable(entity), t('disable')];
  return [
    make('button.button', { onclick: () => publish(kind, entity) }, t('publish')),
    make('button.button', { onclick: () => edit(kind, entity) }, t('edit')),
    kind === 'registry' && make('button.button', { onclick: turn }, text),
    make('button.button', { onclick: () => remove(kind, entity) }, t('delete')),
  ];
}

/**
 * Cards that are built again whenever the settings at `path` change.
 * @param {string} path
 * @param {((id: string, signal: AbortSignal) => Promise<HTMLElement>)[]} builders
 * @param {string} id
 * @param {AbortSignal} signal
 */
async function settingCards(path, builders, id, signal) {
  const place = make('div.stack');
  let shown;
  const update = async () => {
    const settings = JSON.stringify(await get(path, {}, signal));
    if (settings === shown) return;
    const cards = await Promise.all(builders.map((build) => build(id, signal)));
    shown = settings;
    keepingFocus(() => fill(place, cards));
  };
  await update();
  poll(EVERY_S, signal, update);
  return place;
}

/** How many devices a registry has, and how many are online; each number leads to them. */
async function deviceCounts(registryId, signal) {
  const place = make('div.links.counts');
  const read = () => get('/rookery/v1/deviceCounts', { registryId }, signal);
  await live(EVERY_S, signal, read, ({ total, online, silent, applications }) => {
    const to = (query, ...content) => make('a', { href: link('devices', { registryId, ...query }) }, content);
    const where = applications > 0 && 'device.type == "device"';
    fill(
      place,
      to({ where }, t('devices.count', { n: total })),
      Number.isInteger(online) &&
        !isOutdated && [
          to({ where, presence: 'ONLINE' }, make('span.dot.good'), t('registry.online', { n: online })),
          to({ where, presence: 'OFFLINE' }, make('span.dot.off'), t('registry.offline', { n: total - online })),
        ],
      silent > 0 && to({ silent: 'true' }, make('span.dot.warn'), t('overview.show_silent', { n: silent })),
      applications > 0 && to({ where: 'device.type != "device"' }, t('registry.applications', { n: applications })),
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
    make('a', { href: link('routes', { space: entity.id }) }, t('nav.routes')),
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

/** @param {string} id */
const retainedPath = (id) => `/rookery/v1/brokers/${encodeURIComponent(id)}/retained`;

/** Whether a broker keeps the last message of a topic for later subscribers. */
async function retained(id, signal) {
  const path = retainedPath(id);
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
    if (box.checked) performing(() => set(true), trouble)(event);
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
  };
  box.addEventListener('click', (event) => {
    event.preventDefault();
    performing(() => set(box.checked), trouble)(event);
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
