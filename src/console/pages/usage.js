// Who uses the resources that all folders share, and the quotas of folders.

import { change, get } from '../api.js';
import { mayAdminister } from '../caller.js';
import { fill, make } from '../dom.js';
import { bytes, number } from '../format.js';
import { t } from '../i18n.js';
import { nameOf, pageOf } from '../kinds.js';
import { openDialog } from '../parts/dialog.js';
import { form } from '../parts/form.js';
import { live } from '../parts/poll.js';
import { amount, COUNT, SIZE } from '../parts/session_settings.js';
import { empty, table } from '../parts/table.js';
import { show } from '../router.js';

/** @typedef {Record<string, number | undefined>} Amounts */
/** @typedef {{id: string, name: string, kind: string, used: Amounts, atFairShare: string[]}} Space */
/** @typedef {{folderId: string, used: Amounts, quotas: Amounts, spaces: Space[], omittedSpaces: number}} Folder */
/** @typedef {{name: string, bytes: number}} MemoryPart */
/** @typedef {{name: string, usedBytes: number, limitBytes?: number, parts?: MemoryPart[]}} NodeMemory */
/** @typedef {{used?: Amounts, limits: Amounts, folders: Folder[], nodes: NodeMemory[], silentNodes: string[]}} Usage */
/** @typedef {{title: string, used: number, limit?: number, format: (value: number) => string}} Gauge */

const EVERY_S = 5;
const FOLDERS_SHOWN = 100;
const NEARLY_FULL = 0.75;
// The value of an empty quota field, because 0 is a valid quota.
const NO_QUOTA = -1;

const RESOURCES = [
  ['stored_bytes', 'storedBytes'],
  ['queue_bytes', 'queueBytes'],
  ['command_bytes', 'commandBytes'],
  ['outputs', 'outputs'],
  ['connections', 'connections'],
  ['persistent_sessions', 'persistentSessions'],
].map(([name, key]) => ({
  name,
  key,
  title: t(`usage.resource.${name}`),
  ...(name.endsWith('_bytes') ? { format: bytes, measure: SIZE } : { format: number, measure: COUNT }),
}));

const MEMORY_PARTS = [
  'devices',
  'credentials',
  'sessions',
  'stored_messages',
  'commands',
  'rollouts',
  'operation_history',
  'connections',
  'queues',
  'recent_messages',
  'caches',
  'other',
];

/** @param {{signal: AbortSignal}} page */
export async function usage({ signal }) {
  const place = make('div.stack');
  const read = () => get('/rookery/v1/usage', {}, signal);
  await live(EVERY_S, signal, read, (/** @type {Usage} */ found) => fill(place, cards(found)));
  return make('section', make('h1', t('nav.usage')), make('p.lead', t('usage.lead')), place);
}

/** @param {Usage} found */
function cards({ used, limits, folders, nodes, silentNodes }) {
  const memory = nodes.map(({ name, usedBytes, limitBytes }) => ({
    title: t('usage.memory', { name }),
    used: usedBytes,
    limit: limitBytes,
    format: bytes,
  }));
  const cluster = used && gaugeTable(t('usage.limit'), [...gauges(used, limits), ...memory]);
  return [
    silentNodes.length > 0 && make('p.warning', t('usage.silent', { names: silentNodes.join(', ') })),
    cluster && make('section.card', make('h2', t('nav.cluster')), cluster),
    memoryCard(nodes.filter(({ parts }) => parts?.length > 0)),
    folders.length > 0 && make('p.hint', t('usage.order')),
    ...folders.slice(0, FOLDERS_SHOWN).map(folderCard),
    folders.length === 0 && empty(t('usage.none'), ''),
    folders.length > FOLDERS_SHOWN && make('p.hint', t('usage.omitted', { n: folders.length - FOLDERS_SHOWN })),
  ];
}

/**
 * @param {Amounts} used
 * @param {Amounts} limits
 * @returns {Gauge[]}
 */
const gauges = (used, limits) =>
  RESOURCES.map(({ key, title, format }) => ({ title, format, used: used[key] ?? 0, limit: limits[key] ?? undefined }));

/**
 * @param {string} limitTitle
 * @param {Gauge[]} rows
 */
function gaugeTable(limitTitle, rows) {
  /** @param {Gauge} row */
  const meter = ({ title, used, limit }) =>
    limit ? make('meter', { value: used / limit, high: NEARLY_FULL, 'aria-label': title }) : '–';
  /** @param {Gauge} row */
  const limitText = ({ limit, format }) => (limit === undefined ? t('persistent.unlimited') : format(limit));
  const columns = [
    { title: t('usage.resource'), kind: 'main', cell: (/** @type {Gauge} */ row) => row.title },
    { title: t('usage.used'), kind: 'number', cell: (/** @type {Gauge} */ row) => row.format(row.used) },
    { title: limitTitle, kind: 'number', cell: limitText },
    { title: t('usage.level'), kind: 'wide', cell: meter },
  ];
  return table(limitTitle, columns, rows);
}

/**
 * One row for each part of the memory, and one column for each node.
 * @param {NodeMemory[]} nodes
 */
function memoryCard(nodes) {
  if (nodes.length === 0) return false;
  const title = t('usage.parts');
  const names = { title: t('usage.part'), kind: 'main', cell: (/** @type {string} */ part) => t(`usage.part.${part}`) };
  const sizes = nodes.map((node) => ({
    title: node.name,
    kind: 'number',
    cell: (/** @type {string} */ part) => bytes(node.parts.find(({ name }) => name === part)?.bytes ?? 0),
  }));
  const hint = make('p.hint', t('usage.parts_hint'));
  return make('section.card', make('h2', title), table(title, [names, ...sizes], MEMORY_PARTS), hint);
}

/** @param {Folder} folder */
function folderCard(folder) {
  const title = t('usage.folder', { name: folder.folderId });
  const quotas = gauges(folder.used, folder.quotas).filter(({ limit }) => limit !== undefined);
  /** @param {Space} space */
  const link = (space) => (space.id ? make('a', { href: pageOf(space.kind, space.id) }, nameOf(space)) : space.name);
  const hasTotal = folder.spaces.length > 1 || folder.omittedSpaces > 0;
  const rows = [...(hasTotal ? [{ name: t('usage.total'), used: folder.used }] : []), ...folder.spaces];
  const amounts = RESOURCES.map(({ key, title: heading, format }) => ({
    title: heading,
    kind: 'number',
    cell: (/** @type {Space} */ space) => format(space.used[key] ?? 0),
  }));
  const columns = [{ title: t('name'), kind: 'main', cell: link }, ...amounts];
  const onclick = () => editQuotas(folder);
  const edit = make('button.button', { 'data-key': folder.folderId, onclick }, t('usage.edit'));
  return make(
    'section.card',
    make('h2', title),
    folder.spaces.filter((space) => space.atFairShare.length > 0).map(fairShareWarning),
    folder.spaces.length > 0 && table(title, columns, rows),
    folder.omittedSpaces > 0 && make('p.hint', t('usage.omitted', { n: folder.omittedSpaces })),
    quotas.length > 0 && gaugeTable(t('usage.quota'), quotas),
    mayAdminister() && make('div.actions.start', edit),
  );
}

/** @param {Space} space */
function fairShareWarning(space) {
  const titles = RESOURCES.filter(({ name }) => space.atFairShare.includes(name)).map(({ title }) => title);
  return make('p.warning', t('usage.at_share', { name: nameOf(space), resources: titles.join(', ') }));
}

/**
 * Sends only the edited quotas, because another admin may have changed the others.
 * @param {Folder} folder
 */
function editQuotas({ folderId, quotas }) {
  const fields = RESOURCES.map(({ name, key, title, measure }) => ({
    name,
    key,
    ...amount(key, title, quotas[key] ?? NO_QUOTA, { ...measure, unlimited: NO_QUOTA }, 0),
  }));
  /** @param {() => void} close */
  const build = (close) => {
    const act = async () => {
      const edited = fields.filter((it) => it.changed() !== undefined);
      const set = edited.filter((it) => it.changed() !== NO_QUOTA).map((it) => [it.key, it.changed()]);
      const remove = edited.filter((it) => it.changed() === NO_QUOTA).map((it) => it.name);
      const path = `/rookery/v1/folders/${encodeURIComponent(folderId)}/quotas`;
      if (edited.length) await change('PATCH', path, { quotas: Object.fromEntries(set), remove });
      close();
      await show();
    };
    const nodes = fields.map(({ node }) => node);
    return form({ action: t('save'), cancel: close, act }, ...nodes, make('p.hint', t('usage.hint')));
  };
  openDialog(t('usage.quotas_of', { name: folderId }), build);
}
