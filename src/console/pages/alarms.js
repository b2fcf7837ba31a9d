// The alarms of all registries, page by page.

import { mayEdit, setPageSpaces } from '../caller.js';
import { fill, make } from '../dom.js';
import { t } from '../i18n.js';
import { pageOf, spaces } from '../kinds.js';
import {
  ALARMS_EVERY_S, alarmButtons, alarmSince, alarmState, readAlarms, ruleLink, severityLabel,
} from '../parts/alarms.js';
import { folderNote, nameWithFolder } from '../parts/folders.js';
import { choice, segments } from '../parts/form.js';
import { failure } from '../parts/notice.js';
import { pager } from '../parts/pager.js';
import { live } from '../parts/poll.js';
import { empty, table } from '../parts/table.js';
import { go, link, note } from '../router.js';

/** @typedef {import('../parts/alarms.js').Alarm} Alarm */
/** @typedef {import('../parts/alarms.js').AlarmPage & {trail: string[]}} Shown */

const PAGE_SIZE = 100;

/** @type {{title: string, kind?: string, cell: (alarm: Alarm) => unknown}[]} */
const COLUMNS = [
  {
    title: t('alarm.device'),
    kind: 'main',
    cell: ({ deviceId, deviceName, registryId }) => [
      make('a', { href: pageOf('device', deviceId) }, deviceName || deviceId),
      folderNote(registryId),
    ],
  },
  { title: t('alarm'), kind: 'plain', cell: (alarm) => [ruleLink(alarm), make('p', severityLabel(alarm))] },
  { title: t('status'), kind: 'plain', cell: (alarm) => [alarmState(alarm), make('p.hint', alarmSince(alarm))] },
];

/**
 * Omits the columns for fields and buttons if no row has any.
 * @param {Alarm[]} found
 * @param {(alarm: Alarm) => unknown} buttons
 */
function alarmTable(found, buttons) {
  /** @param {Alarm} alarm */
  const values = (alarm) => alarm.values && make('code.brief', { title: alarm.values }, alarm.values);
  const optional = [
    { title: t('editor.fields'), kind: 'plain.fields', cell: values },
    { title: t('alarm.actions'), kind: 'act', head: make('span.silent', t('alarm.actions')), cell: buttons },
  ];
  return table(t('nav.alarms'), [...COLUMNS, ...optional.filter(({ cell }) => found.some(cell))], found);
}

/** @param {{query: URLSearchParams, signal: AbortSignal, kept: {trail?: string[]}}} page */
export async function alarms({ query, signal, kept }) {
  const registries = await spaces('registry', signal);
  setPageSpaces(registries, signal);
  const registryId = registries.find(({ id }) => id === query.get('registryId'))?.id ?? '';
  const name = query.get('name');
  let view = query.get('view') === 'all' ? 'all' : 'active';
  kept.trail ??= [''];
  const [list, trouble, count] = [make('div'), make('div'), make('p.soft', { role: 'status' })];

  /** @returns {Promise<Shown>} */
  const read = async () => {
    const { trail } = kept;
    const asked = { registryId, name, includePending: view === 'all', pageSize: PAGE_SIZE, pageToken: trail.at(-1) };
    const page = await readAlarms(asked, signal);
    if (page.alarms.length > 0 || page.nextPageToken || trail.length === 1) return { ...page, trail };
    // The alarms of the last page have cleared.
    kept.trail = trail.slice(0, -1);
    return read();
  };
  /** @param {string[]} trail */
  const turn = (trail) => {
    kept.trail = trail;
    fill(trouble);
    refresh().then(() => scrollTo(0, 0), (error) => fill(trouble, failure(error)));
  };
  /** @param {Shown} shown */
  const draw = ({ alarms: found, nextPageToken, active, trail }) => {
    const counted = t('alarms.active', { n: active });
    if (count.textContent !== counted) count.textContent = counted;
    /** @param {Alarm} alarm */
    const buttons = (alarm) => alarmButtons(alarm, () => refresh(), trouble);
    const none = empty(t('alarms.none'), t('alarms.none_text'));
    fill(list, found.length ? alarmTable(found, buttons) : none, pager(trail, nextPageToken, turn));
  };
  /** @type {import('../parts/alarms.js').Refresh} */
  const refresh = await live(ALARMS_EVERY_S, signal, read, draw);

  /** @param {string} chosen */
  const onchange = (chosen) => {
    view = chosen;
    note('alarms', { registryId, name, view });
    turn(['']);
  };
  const views = ['active', 'all'].map((key) => [key, t(`alarms.view.${key}`)]);
  const options = [['', t('devices.every_registry')], ...registries.map((it) => [it.id, nameWithFolder(it)])];
  const filter = choice(options, registryId, {
    'aria-label': t('registry'),
    onchange: () => go('alarms', { registryId: filter.value, name, view }),
  });
  const newRule = link('outputs', { space: registryId, edit: '1', target: 'alarm' });
  return make(
    'section.alarms',
    make(
      'div.head',
      make('h1', t('nav.alarms')),
      registries.some(({ id }) => mayEdit(id)) && make('a.button.primary', { href: newRule }, t('alarms.new_rule')),
    ),
    make('p.lead', t('alarms.lead')),
    make(
      'div.bar',
      registries.length > 1 && filter,
      segments({ label: t('status'), options: views, value: view, onchange }),
      name && make('p', t('alarms.of_rule', { name }), ' ', make('a', { href: link('alarms') }, t('alarms.all_rules'))),
      make('span.gap'),
      count,
    ),
    trouble,
    list,
  );
}
