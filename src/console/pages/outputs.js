// The outputs: where each sends, how it is doing, and what waits for it.

import { get, staleSince } from '../api.js';
import { mayEdit } from '../caller.js';
import { fill, make } from '../dom.js';
import { t } from '../i18n.js';
import { loadSpaceFolders } from '../kinds.js';
import { command } from '../parts/copy.js';
import { folderNote } from '../parts/folders.js';
import {
  OUTPUTS_PATH, oldestOf, outputLink, outputTroubles, queueFigure, spaceOf, stateOf, unanswered,
} from '../parts/outputs.js';
import { live } from '../parts/poll.js';
import { empty, table } from '../parts/table.js';
import { link } from '../router.js';

/** @typedef {import('../parts/outputs.js').Output} Output */
/** @typedef {import('../parts/outputs.js').Listed & {isStale: boolean}} Found */

const EVERY_S = 5;
const EXAMPLE = `rookery output create events --registry-name plant-7 \\
  --topics '$devices/+/events/#' --http https://hooks.example.com/iot`;

/** @param {{query: URLSearchParams, signal: AbortSignal}} page */
export async function outputs({ query, signal }) {
  const place = make('div.stack');
  const spaceId = query.get('space');
  const read = async () => ({ ...(await get(OUTPUTS_PATH, { spaceId }, signal)), isStale: Boolean(staleSince) });
  await loadSpaceFolders(signal);
  await live(EVERY_S, signal, read, (/** @type {Found} */ found) => fill(place, rows(found, Boolean(spaceId))));
  return make(
    'section',
    make(
      'div.head',
      make('h1', t('nav.outputs')),
      spaceId && make('a', { href: link('outputs') }, t('outputs.all')),
      mayEdit() && make('a.button.primary', { href: link('outputs', { space: spaceId, edit: '1' }) }, t('editor.new')),
    ),
    make('p.lead', t('outputs.lead')),
    place,
  );
}

/**
 * @param {Found} found
 * @param {boolean} isOneSpace
 */
function rows(found, isOneSpace) {
  const troubles = outputTroubles(found).map(({ text, href }) =>
    make('li', make('div', make('span.dot.warn'), make('a.link', { href }, text))),
  );
  return [
    found.isStale && make('p.warning', t('outputs.stale')),
    troubles.length > 0 && make('section.card', make('h2', t('overview.attention')), make('ul.rows', troubles)),
    found.outputs.length > 0 ? outputTable(found.outputs) : nothing(isOneSpace),
    unanswered(found.outputs.map(({ status }) => status)),
  ];
}

/** @param {boolean} isOneSpace */
function nothing(isOneSpace) {
  return empty(t(isOneSpace ? 'outputs.none_here' : 'outputs.none'), t('outputs.none_text'), command(EXAMPLE));
}

/**
 * The kind of the target, and what tells it from others of its kind.
 * @param {Output} output
 * @returns {[string, string]}
 */
function targetOf({ http, postgres, influx, kafka, mqtt, child, republish, alarm }) {
  /** @param {string} url */
  const short = (url) => url.replace(/^\w+:\/\//, '');
  if (http) return ['HTTP', short(http.url)];
  if (postgres) return ['PostgreSQL', postgres.table];
  if (influx) return ['InfluxDB', short(influx.url)];
  if (kafka) return ['Kafka', kafka.topic];
  if (republish) return [t('output.republish'), republish.topic];
  if (alarm) return [t('alarm'), alarm.raise];
  if (child) return [t('output.child'), `${child.topic} · ${child.via}`];
  return mqtt ? ['MQTT', short(mqtt.url)] : ['–', ''];
}

/**
 * A cell with a second line. As columns of their own, these would leave no room to read a problem.
 * @param {string | Node} first
 * @param {string} second
 */
const twoLines = (first, second) => make('div', first, second && make('p.hint.brief', { title: second }, second));

/** @param {Output[]} found */
function outputTable(found) {
  /** @param {Output} output */
  const name = (output) => [
    twoLines(make('a', { href: outputLink(output) }, output.name), spaceOf(output)),
    folderNote(output.spaceId),
  ];
  /** @param {Output} output */
  const state = ({ status }) => twoLines(stateOf(status), status.problem);
  /** @type {{title: string, kind?: string, cell: (output: Output) => unknown}[]} */
  const columns = [
    { title: t('name'), kind: 'main', cell: name },
    { title: t('output.target'), kind: 'wide', cell: (output) => twoLines(...targetOf(output)) },
    { title: t('partitions.condition'), kind: 'plain', cell: state },
    { title: t('output.waiting'), kind: 'number', cell: ({ status }) => queueFigure(status, status.waiting) },
    { title: t('queue.oldest'), kind: 'wide', cell: ({ status }) => make('span.whole', oldestOf(status)) },
    { title: t('dead'), kind: 'number', cell: ({ status }) => queueFigure(status, status.dead) },
  ];
  return make('div.outputs', table(t('nav.outputs'), columns, found));
}
