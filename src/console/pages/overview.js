// What an owner wants to know first: is everything well, who is online, how much flows.

import { get, staleSince } from '../api.js';
import { mayEdit, maySeeCluster } from '../caller.js';
import { fill, make } from '../dom.js';
import { clock, number, rate, when } from '../format.js';
import { freshness, isOutdated } from '../freshness.js';
import { POLLED_STATUS, byName, flow, isServing, troubles } from '../health.js';
import { language, pieces, t } from '../i18n.js';
import { loadSpaceFolders, pageOf } from '../kinds.js';
import { ageNote } from '../parts/age.js';
import { activeAlarms } from '../parts/alarms.js';
import { SOON_S } from '../parts/certificate_facts.js';
import { sparkline } from '../parts/chart.js';
import { consequenceList } from '../parts/consequences.js';
import { queryIfSmall } from '../parts/device_lookup.js';
import { firstSteps } from '../parts/first_steps.js';
import { folderRemark } from '../parts/folders.js';
import { historyCharts } from '../parts/history.js';
import { section } from '../parts/notice.js';
import { watchOutputTroubles } from '../parts/outputs.js';
import { keepingFocus, live, pause, poll } from '../parts/poll.js';
import { watchWarnings } from '../parts/warnings.js';
import { link, show } from '../router.js';

const FIGURES_EVERY_S = 5;
const LISTS_EVERY_S = 30;
const HISTORY = 60;
const RECENT_MS = 24 * 3600 * 1000;
const SHOWN = 8;

// Goes on when somebody comes back to the page.
let history = [];

export async function overview({ signal }) {
  const { devices, brokers, registries, applications } = await counts(signal);
  const isUnused = !devices.total && !brokers.total && !registries?.online && !applications?.online;
  if (isUnused && mayEdit() && !staleSince) return firstSteps(signal, show);
  await loadSpaceFolders(signal);
  const [heading, lead] = [make('h1'), make('p.lead')];
  const [figures, attention] = [make('div.figures'), make('div')];
  const watching = watchOutputTroubles(signal);
  const warnings = make('div');
  const watchingWarnings = watchWarnings(warnings, signal);
  let before;
  let draw;
  const look = async () => {
    const [now, outputTroubles, warningCount] = await Promise.all([state(signal), watching, watchingWarnings]);
    if (before?.status && now.status) {
      history = [...history, flow(before.status, now.status, (now.at - before.at) / 1000)].slice(-HISTORY);
    }
    before = now;
    const found = [...(now.status ? troubles(now.status) : []), ...outputTroubles()];
    draw = () => {
      say(heading, summary(now, found.length + warningCount()));
      const connections = now.status?.nodes.reduce((sum, node) => sum + node.connections, 0);
      const { fleet } = now;
      say(lead, fleet.staleSince || isOutdated ? t('overview.unknown') : presence(fleet.devices, connections));
      fill(
        figures,
        (fleet.devices.total > 0 || !now.status) && devicesFigure(fleet),
        now.status && [connectionsFigure(connections), messagesFigure(), nodesFigure(now.status)],
      );
      fill(attention, list(t('overview.attention'), found.map(trouble)));
    };
    keepingFocus(draw);
  };
  const [alarms, lost, refused, ends] = await Promise.all([
    section(activeAlarms(signal)),
    section(recentlyLost(signal)),
    maySeeCluster() && section(lastRefused(signal)),
    section(endingSoon(signal)),
    look(),
  ]);
  // The second look gives the first rate, and should not be long in coming. The poll reports a lasting failure.
  pause(1, signal)
    .then(() => signal.aborted || look())
    .catch(() => {});
  poll(FIGURES_EVERY_S, signal, look);
  freshness.addEventListener('outdated', () => keepingFocus(draw), { signal });
  const charts = historyCharts({}, signal);
  const lists = make('div.columns', ends, lost, refused);
  return make('section', heading, lead, attention, warnings, alarms, figures, charts, lists);
}

/** How many there are and how many are online; with a role in some folders only, of the devices there. */
async function counts(signal) {
  if (maySeeCluster()) return get('/rookery/v1/fleet', {}, signal);
  const { total, online, silent } = await get('/rookery/v1/deviceCounts', {}, signal);
  return { devices: { total, online }, silentDevices: silent, brokers: { total: 0 }, staleSince };
}

async function state(signal) {
  const cluster = maySeeCluster() ? get('/rookery/v1/cluster', POLLED_STATUS, signal) : undefined;
  const [fleet, status] = await Promise.all([counts(signal), cluster]);
  return { fleet, status, at: performance.now() };
}

function summary({ fleet, status }, found) {
  if (isOutdated) return t('fresh.unknown');
  if (fleet.staleSince) return t('overview.stopped');
  if (found) return t('overview.troubles', { n: found });
  if (fleet.devices.total && !fleet.devices.online) return t('overview.nobody');
  // With a role in some folders only, nothing is known of the nodes.
  return t(status ? 'overview.well' : 'overview.yours');
}

/** Only what has changed is read out. */
function say(node, text) {
  if (node.textContent !== text) node.textContent = text;
}

function presence({ online, total }, connections) {
  if (!total) return connections ? t('overview.connected', { n: connections }) : t('devices.none');
  return online === total ? t('overview.all_online', { n: total }) : t('overview.online', { online, n: total });
}

const figure = (title, value, unit, ...more) =>
  make('div.card.figure', make('h2', title), make('p.value', value, ' ', make('span', unit)), more);

function devicesFigure({ devices: { online, total, lastOnline }, silentDevices, staleSince: since }) {
  if (since) {
    const last = lastOnline !== undefined && t('overview.last_known', { online: lastOnline, time: clock(since) });
    const all = t('overview.of', { total: number(total) });
    return figure(t('overview.devices'), '–', all, last && make('p.soft', last));
  }
  const offline = link('devices', { presence: 'OFFLINE' });
  return figure(
    t('overview.devices'),
    isOutdated ? '–' : number(online),
    t('overview.of', { total: number(total) }),
    make('progress', { max: Math.max(total, 1), value: online, 'aria-label': t('overview.devices') }),
    total > online && make('a', { href: offline }, t('overview.show_offline', { n: total - online })),
    silentDevices > 0 &&
      make('a', { href: link('devices', { silent: 'true' }) }, t('overview.show_silent', { n: silentDevices })),
  );
}

/** @param {number} count */
function connectionsFigure(count) {
  return figure(t('cluster.connections'), number(count), '', make('a', { href: '#/sessions' }, t('nav.sessions')));
}

function messagesFigure() {
  const last = history.at(-1);
  return figure(
    t('overview.messages'),
    last ? rate(last.received) : '–',
    t('per_second'),
    sparkline([history.map(({ received }) => received), history.map(({ sent }) => sent)]),
    make(
      'p.legend',
      make('span.key-1', t('overview.received')),
      make('span.key-2', t('overview.sent', { rate: last ? rate(last.sent) : '–' })),
    ),
  );
}

function nodesFigure({ nodes }) {
  const dots = byName(nodes).map((node) =>
    make('li', make(`span.dot.${isServing(node) ? 'good' : 'bad'}`), node.name),
  );
  return figure(
    t('overview.nodes'),
    isOutdated ? '–' : number(nodes.filter(isServing).length),
    t('overview.of', { total: number(nodes.length) }),
    make('ul.dots', dots),
    make('a', { href: '#/cluster' }, t('nav.cluster')),
  );
}

/** A section with rows; nothing if there are none. */
const list = (title, rows, more) =>
  rows.length > 0 && make('section.card', make('h2', title), make('ul.rows', rows), more);

const trouble = ({ text, isBad, consequences, href = '#/cluster' }) =>
  make(
    'li',
    make(
      'div',
      make(`span.dot.${isBad ? 'bad' : 'warn'}`),
      make('a.link', { href }, text),
      consequenceList(consequences),
    ),
  );

/** Devices that were online today and are not now, the last one first. */
async function recentlyLost(signal) {
  const place = make('div');
  const query = { presence: 'OFFLINE', type: 'device', order: 'LATEST', pageSize: SHOWN };
  const draw = ({ devices, total }, age) => {
    const lost = devices.filter(({ since }) => since && Date.now() - new Date(since) < RECENT_MS);
    const rows = lost.map(({ id, name, since, registryId }) => {
      const device = make('a', { href: pageOf('device', id) }, name || id);
      return make('li', device, make('span.soft', when(since), folderRemark(registryId)));
    });
    const all = make('a', { href: link('devices', { presence: 'OFFLINE' }) }, t('overview.all_offline', { n: total }));
    if (age && !rows.length) rows.push(make('li.soft', t('overview.none_lost')));
    keepingFocus(() => fill(place, list(t('overview.recent'), rows, [total > lost.length && make('p', all), age])));
  };
  // In a large fleet this list takes a scan, which only the user repeats.
  const scan = async () => draw(await get('/rookery/v1/devices', query, signal), ageNote(scan));
  const small = new AbortController();
  const read = async () => {
    const found = await queryIfSmall(query, signal);
    if (found) return draw(found);
    await scan();
    return small.abort();
  };
  await read();
  poll(LISTS_EVERY_S, AbortSignal.any([signal, small.signal]), read);
  return place;
}

/** Certificates that end within 30 days, or have ended. */
async function endingSoon(signal) {
  const place = make('div');
  const read = () => get('/rookery/v1/certificates', { endsWithinS: SOON_S, pageSize: SHOWN }, signal);
  await live(LISTS_EVERY_S, signal, read, ({ certificates, total }) => {
    const rows = certificates.map(({ entityType, entityId, entityName, spaceId, details: { endsTime } }) => {
      const isOver = new Date(endsTime) < Date.now();
      const owner = make('a', { href: pageOf(entityType, entityId) }, entityName || entityId);
      const end = pieces(isOver ? 'certificate.ended' : 'certificate.ends_soon', { time: when(endsTime) });
      const dot = make(`span.dot.${isOver ? 'bad' : 'warn'}`);
      return make('li', make('div', dot, owner), make('span.soft', end, folderRemark(spaceId)));
    });
    const all = make('a', { href: link('certificates', { view: 'soon' }) }, t('certificates.count', { n: total }));
    fill(place, list(t('overview.ending'), rows, make('p', all)));
  });
  return place;
}

async function lastRefused(signal) {
  const place = make('div');
  const read = () => get('/rookery/v1/refusedClients', { limit: SHOWN, language }, signal);
  await live(LISTS_EVERY_S, signal, read, ({ clients }) => {
    const rows = clients.map(({ problem, at, entityName, commonName, clientId, login, address }) => {
      const names = new Set([entityName, commonName, clientId, !entityName && login, address]);
      const who = [...names].filter(Boolean).join(' · ');
      const href = link('refused', { filter: entityName || commonName || login || address });
      const title = make('a.strong.cut', { href, title: who }, who);
      const about = make('div', title, make('p.soft.sentence-case', problem));
      return make('li', about, make('span.soft', when(at)));
    });
    const all = make('p', make('a', { href: '#/refused' }, t('overview.all_refused')));
    fill(place, list(t('overview.refused'), rows, all));
  });
  return place;
}
