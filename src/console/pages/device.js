// One device. First of all: why it is online or offline, as the server says it.

import { get } from '../api.js';
import { mayEdit, mayReadMessages, setPageFolder } from '../caller.js';
import { fill, make } from '../dom.js';
import { exact, when } from '../format.js';
import { isOutdated, setPageError } from '../freshness.js';
import { language, t } from '../i18n.js';
import { countFolders, nameOf, pageOf, pathOf } from '../kinds.js';
import { performing } from '../parts/action.js';
import { advice } from '../parts/advice.js';
import { deviceAlarms } from '../parts/alarms.js';
import { commandsCard } from '../parts/commands.js';
import { idText } from '../parts/copy.js';
import { credentials } from '../parts/credentials.js';
import { devicesById } from '../parts/device_lookup.js';
import { ask } from '../parts/dialog.js';
import { edit, remove } from '../parts/entity_actions.js';
import { feed } from '../parts/feed.js';
import { folderLine } from '../parts/folders.js';
import { segments } from '../parts/form.js';
import { gatewayCard } from '../parts/gateway_links.js';
import { lastValues } from '../parts/last_values.js';
import { connectionLog, silent } from '../parts/log.js';
import { errorText, failure, say, section } from '../parts/notice.js';
import { labels } from '../parts/pairs.js';
import { live } from '../parts/poll.js';
import { publish } from '../parts/publish.js';
import { waitingFor } from '../parts/queues.js';
import { RecentList } from '../parts/recent.js';
import { pathOfRights, rights, typeLabel } from '../parts/rights.js';
import { deviceRollouts } from '../parts/rollouts.js';
import { proposeRule, ruleText } from '../parts/rules.js';
import { setAccess } from '../parts/selection.js';
import { sessionsCard } from '../parts/session_rows.js';
import { silentLabel } from '../parts/silent_label.js';
import { facts } from '../parts/table.js';
import { twinCard } from '../parts/twin.js';
import { link, show } from '../router.js';

const STATUS_EVERY_S = 5;
// Of one live view.
const FILTERS_MAX = 32;

export async function devicePage({ id, signal }) {
  const read = () => get(pathOf('device', id), { deviceView: 'FULL' }, signal);
  const [stored, granted] = await Promise.all([
    read(),
    // The section with the permissions reports a failure.
    get(pathOfRights(id), {}, signal).catch(() => ({ deviceType: 'device' })),
    countFolders(signal),
  ]);
  let device = { ...stored, type: granted.deviceType };
  const { registryId } = device;
  const registry = await get(pathOf('registry', registryId), {}, signal);
  setPageFolder(registry.folderId, signal);
  const recent = mayReadMessages() && !typeLabel(device.type) ? new RecentList(device, signal) : undefined;
  const contentCards = recent ? [() => lastValues(device, recent, signal), async () => recent.node] : [];
  if (recent) contentCards.push(...[twinCard, commandsCard].map((card) => () => card(device, signal)));
  const turn = accessSwitch(device);
  const unlogged = make('ul.log', { 'aria-label': t('device.evidence') });
  const [title, details, gateways] = [new Text(), make('div'), gatewayCard(signal)];
  const noCredentials = make('li.strong', t('credentials.none'));
  const send = make('button.button.primary', { onclick: () => sendOfCard.click() }, t('command.send'));
  let isChild = false;
  const onStatus = (latest) => {
    const { reason, isDisabled, missingRule: rule } = latest;
    recent?.follow(latest);
    turn.set(isDisabled);
    isChild = reason === 'VIA_GATEWAY';
    // A child receives no commands, and needs no credentials.
    send.hidden = isChild;
    noCredentials.className = isChild ? 'soft' : 'strong';
    noCredentials.textContent = t(isChild ? 'gateway.no_credentials' : 'credentials.none');
    // The button that fixes a problem is the primary one.
    send.classList.toggle('primary', !isDisabled && !rule);
    turn.button.classList.toggle('primary', isDisabled && !rule);
    gateways.update(device, isChild);
  };
  const [status, alarms, access, log, allowed, sessions, waiting, ...contents] = await Promise.all([
    section(statusOf(device, onStatus, unlogged, signal)),
    section(deviceAlarms(device, signal)),
    section(credentials('device', device, signal, noCredentials)),
    section(connectionLog(id, signal, unlogged)),
    section(rights(device, signal)),
    section(sessionsCard(id, t('nav.sessions'), signal)),
    section(waitingFor(id, signal)),
    ...contentCards.map((card) => section(card())),
  ]);
  await live(STATUS_EVERY_S, signal, read, (latest) => {
    device = { ...latest, type: device.type };
    if (title.data !== nameOf(device)) title.data = nameOf(device);
    fill(details, about(device, registry));
    gateways.update(device, isChild);
  });
  const openEditor = () => edit('device', device, isChild ? t('gateway.rename_hint') : undefined);
  const sendOfCard = contents.at(-1)?.querySelector('button[name=send]');
  const actions =
    mayReadMessages() &&
    make(
      'div.actions',
      sendOfCard && send,
      mayEdit() && make('button.button', { onclick: () => publish('device', device, registry) }, t('publish')),
      make('a.button', { href: link('trace', { entity: device.id }) }, t('nav.trace')),
      mayEdit() && make('button.button', { onclick: openEditor }, t('edit')),
      mayEdit() && turn.button,
      mayEdit() && make('button.button', { onclick: () => remove('device', device) }, t('delete')),
    );
  return make(
    'section',
    folderLine(),
    make('div.head', make('h1', title, typeLabel(device.type)), actions),
    status,
    alarms,
    make(
      'div.columns.main',
      make('div', contents, waiting, mayReadMessages() && messages(device, signal), log, allowed),
      make('div', gateways.node, details, access, sessions),
    ),
  );
}

/** The button that switches a device off or on, and the function that tells it which. */
function accessSwitch(device) {
  let isDisabled = false;
  // The verb is that of the button's label. Somebody else may disable the device while the question is open.
  const act = (verb) => setAccess(device.id, verb).then(show);
  const question = { title: t('disable.title', { name: nameOf(device) }), text: t('device.disable_text') };
  const turn = () =>
    isDisabled ? act('enable') : ask({ ...question, action: t('disable'), act: () => act('disable') });
  const onclick = performing(turn, (error) => setPageError(errorText(error)));
  const button = make('button.button', { onclick }, t('disable'));
  const set = (value) => {
    isDisabled = value;
    button.textContent = t(isDisabled ? 'enable' : 'disable');
  };
  return { button, set };
}

async function statusOf(device, onStatus, unlogged, signal) {
  const place = make('section.status.card', { 'aria-live': 'polite', 'aria-atomic': 'false' });
  const read = async () => {
    const status = await get(`/rookery/v1/devices/${encodeURIComponent(device.id)}/status`, { language }, signal);
    if (status.reason !== 'REGISTRY_DISABLED') return { ...status, isDisabled: status.reason === 'DEVICE_DISABLED' };
    // That reason hides the device's own.
    return { ...status, isDisabled: Boolean((await devicesById([device.id], signal)).get(device.id)?.disabled) };
  };
  await live(STATUS_EVERY_S, signal, read, (status) => {
    onStatus(status);
    if (isOutdated) {
      fill(place, make('p.presence.neutral', make('span.dot.off'), t('unknown')), make('h2', t('fresh.unknown')));
      return;
    }
    const isOnline = status.reason === 'ONLINE';
    const isUnknown = status.reason === 'NO_MAJORITY';
    const isViaGateway = status.reason === 'VIA_GATEWAY';
    fill(
      place,
      make(
        `p.presence${isOnline ? '.good' : isViaGateway ? '.neutral' : ''}`,
        make(`span.dot.${isOnline ? 'good' : isUnknown || isViaGateway ? 'off' : 'bad'}`),
        t(isOnline ? 'online' : isUnknown ? 'unknown' : isViaGateway ? 'via_gateway' : 'offline'),
        status.isDisabled && make('span.label.bad', t('device.disabled')),
        silentLabel(status),
      ),
      diagnosis(status.sentence),
      status.advice && make('p.advice', advice(status.advice, status)),
      status.missingRule && missingRule(status),
      deviceRollouts(status),
      status.silentNodes.length > 0 && make('ul.log', silent(status.silentNodes)),
    );
    // Clients that were rejected before they were identified are not in the device's log.
    const rejected = status.evidence.filter(({ text }) => text.startsWith('client refused: '));
    fill(
      unlogged,
      rejected.map(({ at, text, node }) =>
        make('li.warn', make('span.soft', when(at)), make('span', { title: node }, text)),
      ),
    );
  });
  return place;
}

/**
 * Emphasizes the first sentence, which has the state and its cause.
 * @param {string} text
 */
function diagnosis(text) {
  const [first, ...details] = text.split(/(?<=\.) (?=\p{Lu})/u);
  return make('h2.sentence', first, details.length > 0 && [' ', make('span', details.join(' '))]);
}

function missingRule({ registryId, missingRule: rule }) {
  const trouble = make('div');
  const added = () => {
    say(t('device.rule_added'));
    show();
  };
  const add = performing(() => proposeRule(registryId, rule, added), trouble);
  return make(
    'div.missing',
    make('p.strong', t('device.missing_rule')),
    ruleText(rule),
    trouble,
    mayEdit() && make('button.button.primary', { onclick: add }, t('device.add_rule')),
  );
}

function about(device, registry) {
  const { lastAuthIp, lastOnlineTime, lastPubActivityTime } = device.monitoringData ?? {};
  const aliases = Object.entries(device.topicAliases ?? {});
  return make(
    'section.card',
    make('h2', t('about')),
    facts(
      [
        [t('login'), idText(device.id)],
        [t('registry'), make('a', { href: pageOf('registry', registry.id) }, nameOf(registry))],
        [t('description'), device.description],
        [t('labels'), device.labels && labels(device.labels)],
        [
          t('aliases'),
          aliases.length > 0 &&
            aliases.map(([alias, topic]) => make('p', make('code', alias), ' → ', make('code', topic))),
        ],
        [t('device.last_address'), lastAuthIp],
        [t('device.last_message'), lastPubActivityTime && when(lastPubActivityTime)],
        [t('device.last_online'), lastOnlineTime && when(lastOnlineTime)],
        [t('created'), exact(device.createdAt)],
      ].filter(([, value]) => value),
    ),
  );
}

function messages(device, signal) {
  const [head, body] = [make('header.head', make('h2', t('feed'))), make('div')];
  let watching = new AbortController();
  const follow = async (direction) => {
    watching.abort();
    watching = new AbortController();
    const both = AbortSignal.any([signal, watching.signal]);
    const allowed = await get(pathOfRights(device.id), {}, both);
    const widened = (pattern) => pattern.replace(/^(\$\w+\/)\[[^/]*\]/, '$1+');
    const free = [...new Set(allowed[direction].map(({ pattern }) => widened(pattern)))];
    const own = typeLabel(device.type) ? [] : [`$devices/${device.id}/#`, `$registries/${device.registryId}/#`];
    // Publishes with a client ID are found only through `#`, because the permissions here have no client ID.
    const usesClientId = direction === 'publish' && allowed.missingValues.includes('{client_id}');
    const filters = [...own, ...free, ...(usesClientId ? ['#'] : [])];
    if (!filters.length) {
      fill(body, make('p.soft', t('rights.application')));
      return;
    }
    const [filter, ...moreFilters] = filters.slice(0, FILTERS_MAX);
    const deviceId = direction === 'subscribe' ? device.id : undefined;
    const publisherId = deviceId ? undefined : device.id;
    fill(
      body,
      deviceId && make('p.hint', t('device.feed_sent')),
      filters.length > FILTERS_MAX &&
        make('p.warning', t('device.feed_cut', { topics: filters.slice(FILTERS_MAX).join(', ') })),
      feed({ spaceId: device.registryId, filter, moreFilters, deviceId, publisherId, signal: both }),
    );
  };
  const watch = (direction) =>
    follow(direction).catch((error) => error.name === 'AbortError' || fill(body, failure(error)));
  const start = (value) => {
    const options = ['publish', 'subscribe'].map((key) => [key, t(`device.direction.${key}`)]);
    head.append(segments({ label: t('feed'), options, value, onchange: watch }));
    head.querySelector(':checked').focus();
    body.replaceChildren();
    watch(value);
  };
  fill(
    body,
    make('p.soft', t('device.feed_text')),
    make(
      'div.actions.start',
      make('button.button', { onclick: () => start('publish') }, t('device.feed_start')),
      make('button.button', { onclick: () => start('subscribe') }, t('device.feed_start_sent')),
    ),
  );
  return make('section.card', head, body);
}
