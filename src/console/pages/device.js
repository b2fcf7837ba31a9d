// One device. First of all: why it is online or offline, as the server says it.

import { get, staleSince } from '../api.js';
import { mayEndSessions, mayEdit } from '../caller.js';
import { fill, make } from '../dom.js';
import { exact, when } from '../format.js';
import { language, t } from '../i18n.js';
import { nameOf, pageOf, pathOf } from '../kinds.js';
import { idText } from '../parts/copy.js';
import { credentials } from '../parts/credentials.js';
import { edit, remove } from '../parts/entity_actions.js';
import { feed } from '../parts/feed.js';
import { connectionLog, silent } from '../parts/log.js';
import { failure, say, section } from '../parts/notice.js';
import { labels } from '../parts/pairs.js';
import { live } from '../parts/poll.js';
import { publish } from '../parts/publish.js';
import { waitingFor } from '../parts/queues.js';
import { rights } from '../parts/rights.js';
import { addRule, ruleText } from '../parts/rules.js';
import { sessionRows } from '../parts/session_rows.js';
import { facts } from '../parts/table.js';
import { show } from '../router.js';

const STATUS_EVERY_S = 5;
// Of one live view.
const FILTERS_MAX = 32;

export async function devicePage({ id, signal }) {
  const device = await get(pathOf('device', id), { deviceView: 'FULL' }, signal);
  const [status, registry, access, log, allowed, sessions, waiting] = await Promise.all([
    section(statusOf(device, signal)),
    get(pathOf('registry', device.registryId), {}, signal).catch(() => ({ id: device.registryId })),
    section(credentials('device', device, signal)),
    section(connectionLog(id, signal)),
    section(rights(device, signal)),
    section(sessionsOf(device, signal)),
    section(waitingFor(id, signal)),
  ]);
  const actions =
    mayEdit() &&
    make(
      'div.actions',
      make('button.button', { onclick: () => publish('device', device, registry) }, t('publish')),
      make('button.button', { onclick: () => edit('device', device) }, t('edit')),
      make('button.button', { onclick: () => remove('device', device) }, t('delete')),
    );
  return make(
    'section',
    make('div.head', make('h1', nameOf(device)), actions),
    status,
    make(
      'div.columns.main',
      make('div', waiting, mayEdit() && messages(device, signal), log, allowed),
      make('div', about(device, registry), access, sessions),
    ),
  );
}

async function statusOf(device, signal) {
  const place = make('section.status.card', { 'aria-live': 'polite', 'aria-atomic': 'false' });
  const read = () => get(`/rookery/v1/devices/${encodeURIComponent(device.id)}/status`, { language }, signal);
  await live(STATUS_EVERY_S, signal, read, (status) => {
    const isOnline = status.reason === 'ONLINE';
    const isUnknown = status.reason === 'NO_MAJORITY';
    fill(
      place,
      make(
        `p.presence${isOnline ? '.good' : ''}`,
        make(`span.dot.${isOnline ? 'good' : isUnknown ? 'off' : 'bad'}`),
        t(isOnline ? 'online' : isUnknown ? 'unknown' : 'offline'),
      ),
      make('h2.sentence', status.sentence),
      status.advice && make('p.advice', status.advice),
      status.missingRule && missingRule(status),
      status.evidence.length > 0 &&
        make(
          'ul.log',
          { 'aria-label': t('device.evidence') },
          status.evidence.map(({ at, text, node }) =>
            make('li', make('span.soft', when(at)), make('span', { title: node }, text)),
          ),
          silent(status.silentNodes),
        ),
    );
  });
  return place;
}

function missingRule({ registryId, missingRule: rule }) {
  const trouble = make('div');
  const add = async (event) => {
    event.target.disabled = true;
    try {
      await addRule(registryId, rule);
      say(t('device.rule_added'));
      await show();
    } catch (error) {
      event.target.disabled = false;
      fill(trouble, failure(error));
    }
  };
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
  const body = make('div');
  const follow = async () => {
    const { publish: allowed } = await get(`/rookery/v1/devices/${encodeURIComponent(device.id)}/rights`, {}, signal);
    const free = [...new Set(allowed.map(({ pattern }) => pattern))];
    const filters = [`$devices/${device.id}/#`, `$registries/${device.registryId}/#`, ...free];
    const [filter, ...moreFilters] = filters.slice(0, FILTERS_MAX);
    fill(
      body,
      make('p.hint', t('device.feed_shared')),
      filters.length > FILTERS_MAX &&
        make('p.warning', t('device.feed_cut', { topics: filters.slice(FILTERS_MAX).join(', ') })),
      feed({ spaceId: device.registryId, filter, moreFilters, signal }),
    );
  };
  const start = () => follow().catch((error) => signal.aborted || fill(body, failure(error)));
  fill(body, make('p.soft', t('device.feed_text')), make('button.button', { onclick: start }, t('device.feed_start')));
  return make('section.card', make('h2', t('feed')), body);
}

async function sessionsOf(device, signal) {
  const place = make('div');
  const read = async () => ({ ...(await get('/rookery/v1/sessions', { entityId: device.id }, signal)), staleSince });
  await live(STATUS_EVERY_S, signal, read, ({ sessions }) =>
    fill(place, staleSince ? make('p.soft', t('unknown')) : sessionRows(sessions, mayEndSessions())),
  );
  return make('section.card', make('h2', t('nav.sessions')), place);
}
