// All devices: found by a part of their name, id or label, or by an expression; sorted, counted and selected.

import { events } from '../api.js';
import { mayEdit, mayReadMessages } from '../caller.js';
import { fill, make } from '../dom.js';
import { howLong, number } from '../format.js';
import { freshness, isOutdated } from '../freshness.js';
import { t } from '../i18n.js';
import { loadSpaceFolders, nameOf, pageOf } from '../kinds.js';
import { ageNote } from '../parts/age.js';
import { copyButton } from '../parts/copy.js';
import { allMatching, exportDevices } from '../parts/device_export.js';
import { importDevices } from '../parts/device_import.js';
import { devicesById, queryIfSmall, textSearch } from '../parts/device_lookup.js';
import { countDevices, findDevices } from '../parts/device_search.js';
import { folderNote, nameWithFolder } from '../parts/folders.js';
import { choice, field, form, segments } from '../parts/form.js';
import { newDevice } from '../parts/new_device.js';
import { failure, say } from '../parts/notice.js';
import { labels } from '../parts/pairs.js';
import { keepingFocus, poll } from '../parts/poll.js';
import { typeLabel } from '../parts/rights.js';
import { newRollout } from '../parts/rollout_form.js';
import { DeviceSelection } from '../parts/selection.js';
import { silentLabel } from '../parts/silent_label.js';
import { empty, table } from '../parts/table.js';
import { link, note } from '../router.js';

const PAGE_SIZE = 100;
const TYPING_MS = 150;
const REFRESH_S = 15;
// The API truncates counted values to this length.
const COUNTED_CHARACTERS_MAX = 256;
const ORDERS = { NATURAL: 'name', PRESENCE: 'status', REGISTRY: 'registry' };

// Tokens of the pages that were seen, by what was asked for: the API leads forward only.
const seen = new Map();

export async function devices({ query, signal }) {
  const wanted = {
    search: query.get('search') ?? '',
    presence: query.get('presence') ?? '',
    silent: query.get('silent') ? 'true' : '',
    registryId: query.get('registryId') ?? '',
    where: query.get('where') ?? '',
    countBy: query.get('countBy') ?? '',
    order: Object.keys(ORDERS).find((order) => order === query.get('order')) ?? '',
    descending: query.get('descending') ? 'true' : '',
    page: Number(query.get('page')) || 1,
    after: query.get('after') ?? '',
  };
  const list = make('div');
  const count = make('p.soft', { role: 'status' });
  const view = new List(wanted, list, count, signal);
  const registries = (await loadSpaceFolders(signal)).filter(({ kind }) => kind === 'registry');
  await view.read();
  const editable = registries.filter(({ id }) => mayEdit(id));
  const preselected = () => (mayEdit(wanted.registryId) ? wanted.registryId : '');
  const create = () => newDevice({ registryId: preselected(), created: view.refresh });
  const rollOut = () => newRollout(editable, view.rolloutScope());
  poll(REFRESH_S, signal, () => view.update());
  freshness.addEventListener('outdated', () => view.redraw(), { signal });
  events.addEventListener('stale', () => view.update(), { signal });
  let typing;
  const search = make('input', {
    type: 'search',
    value: wanted.search,
    placeholder: t('devices.search'),
    'aria-label': t('devices.search'),
    'aria-keyshortcuts': '/',
    autocomplete: 'off',
    spellcheck: 'false',
    oninput: () => {
      clearTimeout(typing);
      typing = setTimeout(() => view.change({ search: search.value.trim() }), TYPING_MS);
    },
  });
  if (query.get('find')) queueMicrotask(() => setTimeout(() => search.focus()));
  const options = [
    ['', t('all')],
    ['ONLINE', t('online')],
    ['OFFLINE', t('offline')],
  ];
  const ofRegistry =
    registries.length > 1 &&
    choice(
      [['', t('devices.every_registry')], ...registries.map((each) => [each.id, nameWithFolder(each)])],
      wanted.registryId,
      { 'aria-label': t('registry'), onchange: (event) => view.change({ registryId: event.target.value }) },
    );
  return make(
    'section',
    make(
      'div.head',
      make('h1', t('nav.devices')),
      make(
        'div.actions',
        exportButton(view),
        editable.length > 0 &&
          make('button.button', { onclick: () => importDevices(editable, preselected(), view.refresh) }, t('import')),
        editable.length > 0 &&
          make('button.button', { onclick: view.selection.verifiedFor(rollOut) }, t('rollout.new')),
        mayEdit() && make('button.button.primary', { onclick: create }, t('new_device')),
      ),
    ),
    make(
      'div.bar',
      search,
      segments({
        label: t('devices.presence'),
        options,
        value: wanted.presence,
        onchange: (presence) => view.change({ presence }),
      }),
      silentFilter(view),
      ofRegistry,
      view.sorting,
      make('span.gap'),
      count,
    ),
    expressions(view),
    view.age,
    view.trouble,
    view.counts,
    view.selection?.node,
    list,
  );
}

/** @param {List} view */
function silentFilter(view) {
  const onchange = (event) => view.change({ silent: event.target.checked ? 'true' : '' });
  const box = make('input', { type: 'checkbox', checked: Boolean(view.wanted.silent), onchange });
  return make('label.check', box, t('devices.only_silent'));
}

function exportButton(view) {
  let isBusy = false;
  const onclick = async () => {
    if (isBusy) return;
    isBusy = true;
    try {
      exportDevices(await view.all((n) => fill(button, t('devices.reading', { n }))));
    } catch (error) {
      if (error.name !== 'AbortError') say(error.message);
    }
    isBusy = false;
    fill(button, t('export'));
  };
  const button = make('button.button', { onclick, title: t('export.hint') }, t('export'));
  return button;
}

/** They are sent when asked to: half of an expression is a mistake, and each is a scan of all devices. */
function expressions(view) {
  const { where, countBy } = view.wanted;
  const act = (values) => view.change({ where: values.where.trim(), countBy: values.countBy.trim() });
  const example = `device.labels.site == "riga" && ${mayReadMessages() ? '!in_sync' : '!online'}`;
  return make(
    'details.expressions',
    { open: Boolean(where || countBy) },
    make('summary', t('devices.by_expression')),
    form(
      { action: t('audit.find'), inline: true, isPrimary: false, act },
      field({ label: t('devices.where'), name: 'where', value: where, placeholder: example }),
      field({ label: t('devices.count_by'), name: 'countBy', value: countBy, placeholder: 'device.labels.site' }),
    ),
    make('p.hint', t('devices.variables')),
  );
}

/**
 * The condition that selects the devices of one bar. The API returns each value as text, whatever its type.
 * @param {string} countBy
 * @param {string} value
 */
function barCondition(countBy, value) {
  const [subject, text] = [/^[\w.]+$/.test(countBy) ? countBy : `(${countBy})`, JSON.stringify(value)];
  if ([...value].length >= COUNTED_CHARACTERS_MAX) return `${subject}.startsWith(${text})`;
  try {
    // Longer integers, such as a SIM's ICCID, can only be text.
    const isOtherType = typeof JSON.parse(value) !== 'string' && !/^-?\d{19,}$/.test(value);
    if (isOtherType) return `${subject} in [${text}, ${value}]`;
  } catch {
    // The value is ordinary text.
  }
  return `${subject} == ${text}`;
}

function countsCard({ counts, others, withoutValue }, { countBy, where, search, presence, silent, registryId }) {
  const rows = counts.map(({ value, devices: n }) => {
    const condition = (where && `(${where}) && `) + barCondition(countBy, value);
    const href = link('devices', { search, presence, silent, registryId, where: condition });
    return [make('code.cut', { title: value }, value || '""'), n, href];
  });
  if (others > 0) rows.push([make('span.soft', t('devices.other_values')), others]);
  if (withoutValue > 0) rows.push([make('span.soft', t('devices.without_value')), withoutValue]);
  const max = Math.max(...rows.map(([, n]) => n));
  return make(
    'section.card',
    make('h2', t('devices.counted', { expression: countBy })),
    make(
      'ul.tally',
      { tabindex: '0', 'aria-label': t('devices.count_by') },
      rows.map(([value, n, href]) => {
        const bar = make('progress', { max, value: n, 'aria-hidden': 'true' });
        return make('li', make(href ? 'a' : 'div', { href }, value, bar, number(n)));
      }),
      !rows.length && make('li.soft', t('devices.none_found')),
    ),
  );
}

class List {
  trouble = make('div');
  counts = make('div');
  age = make('div');
  refresh = () =>
    this.read().catch((error) => {
      this.shown = this.drawn = undefined;
      fill(this.age);
      fill(this.place, failure(error), make('p', make('button.link', { onclick: this.refresh }, t('again'))));
    });

  constructor(wanted, place, count, signal) {
    Object.assign(this, { wanted, place, count, signal, reading: new AbortController() });
    const findAll = (progress) => this.all(progress);
    const findAmong = (ids) => devicesById(ids, signal, this.conditions());
    this.selection = mayEdit() ? new DeviceSelection(findAll, findAmong, this.refresh) : undefined;
    // For narrow screens, where a table has no head.
    const options = Object.entries(ORDERS).flatMap(([order, key]) => [
      [`${order} `, `${t(key)} ↑`],
      [`${order} true`, `${t(key)} ↓`],
    ]);
    const onchange = () => {
      const [order, descending] = this.sorting.value.split(' ');
      this.change({ order, descending });
    };
    this.sorting = choice(options, '', { class: 'narrow', 'aria-label': t('devices.order'), onchange });
  }

  conditions() {
    const { search, presence, registryId, where, silent } = this.wanted;
    const common = { ...textSearch(search), presence, registryId };
    if (!silent) return { ...common, where };
    return { ...common, where: where ? `(${where}) && silent` : 'silent' };
  }

  /** The ticked devices if there are any, and otherwise the search. */
  rolloutScope() {
    const chosen = [...(this.selection?.chosen.values() ?? [])];
    if (!chosen.length) return this.conditions();
    const isOneRegistry = chosen.every(({ registryId }) => registryId === chosen[0].registryId);
    // A whole large result is too long for one condition, and the search selects the same.
    if (chosen.length > PAGE_SIZE && chosen.length === this.selection.total) return this.conditions();
    const where = `device.id in ${JSON.stringify(chosen.map(({ id }) => id))}`;
    return { registryId: isOneRegistry ? chosen[0].registryId : '', where };
  }

  all(progress) {
    return allMatching(this.conditions(), this.signal, progress);
  }

  change(part) {
    // A pause in typing can end after the user has left the page.
    if (this.signal.aborted) return undefined;
    const before = JSON.stringify(this.conditions());
    Object.assign(this.wanted, part, { page: part.page ?? 1, after: part.after ?? '' });
    // Nobody should delete what a search has hidden.
    if (JSON.stringify(this.conditions()) !== before) this.selection?.clear();
    const { page, ...rest } = this.wanted;
    note('devices', { ...rest, page: page > 1 ? page : '' });
    return this.refresh();
  }

  async read() {
    this.reading.abort();
    const { signal } = (this.reading = new AbortController());
    const { after, page, countBy, descending } = this.wanted;
    const order = this.wanted.order || 'NATURAL';
    this.sorting.value = `${order} ${descending}`;
    const asked = { ...this.conditions(), order, descending, pageSize: PAGE_SIZE };
    const either = AbortSignal.any([signal, this.signal]);
    let [answer, counted] = [];
    try {
      [answer, counted] = await Promise.all([
        findDevices({ ...asked, pageToken: after }, either),
        countBy && countDevices({ ...this.conditions(), countBy }, either),
      ]);
    } catch (error) {
      // Something newer was asked for, or the page was left.
      if (signal.aborted || this.signal.aborted) return;
      if (!(asked.where || countBy) || ![400, 403, 504].includes(error.status)) throw error;
      // The page stays, so that the expression can be mended.
      this.shown = undefined;
      if (this.drawn === error.message) return;
      [this.drawn, this.counted] = [error.message];
      for (const node of [this.place, this.count, this.counts, this.age]) node.replaceChildren();
      this.selection?.offer([], 0);
      fill(this.trouble, failure(error));
      return;
    }
    this.drawCounts(answer, counted);
    const key = JSON.stringify(asked);
    const tokens = seen.get(key) ?? [''];
    [tokens[page - 1], tokens[page]] = [after, answer.nextPageToken];
    seen.set(key, tokens);
    const isPlain = !asked.search && !asked.where && !countBy && !after;
    this.shown = { answer, tokens, query: isPlain && !answer.nextPageToken ? asked : undefined };
    this.showAge();
    this.redraw();
    // Here and not at the button: a refresh may have taken the place of the button's request.
    if (!this.isTurning) return;
    this.isTurning = false;
    this.place.querySelector('a')?.focus({ preventScroll: true });
    scrollTo(0, 0);
  }

  /** Refreshes without a scan: a small fleet's plain list as a whole, and any other list row by row. */
  async update() {
    const { shown } = this;
    if (!shown) return;
    const whole = shown.query && (await queryIfSmall(shown.query, this.signal));
    const ids = shown.answer.devices.map(({ id }) => id);
    const found = !whole && (await devicesById(ids, this.signal));
    if (shown !== this.shown) return;
    if (whole) {
      shown.answer = whole;
      this.showAge();
    } else {
      const remaining = ids.filter((id) => found.has(id)).map((id) => found.get(id));
      shown.answer = { ...shown.answer, devices: remaining, total: shown.answer.total - ids.length + remaining.length };
      shown.query = undefined;
    }
    this.redraw();
  }

  showAge() {
    keepingFocus(() => fill(this.age, ageNote(this.refresh, 'devices.listed')));
  }

  redraw() {
    if (this.shown) keepingFocus(() => this.draw(this.shown.answer, this.shown.tokens));
  }

  drawCounts(answer, counted) {
    const { errors: n, error } = counted?.errors ? counted : answer;
    const drawn = JSON.stringify([n, error, counted, this.wanted.countBy, this.conditions()]);
    if (drawn === this.counted) return;
    this.counted = drawn;
    fill(this.trouble, n > 0 && make('p.warning', t('devices.errors', { n, error })));
    fill(this.counts, counted && countsCard(counted, this.wanted));
  }

  /** What makes a column one that the list can be sorted by. */
  sortable(order) {
    const isSorted = (this.wanted.order || 'NATURAL') === order;
    const { descending } = this.wanted;
    const onclick = () => this.change({ order, descending: isSorted && !descending ? 'true' : '' });
    const title = t(ORDERS[order]);
    const sorted = isSorted && (descending ? 'descending' : 'ascending');
    return { title, head: make('button.sort', { onclick }, title), sorted };
  }

  draw({ devices: found, total: counted, totalUnknown, nextPageToken }, tokens) {
    const { page, order, descending } = this.wanted;
    const total = totalUnknown ? (page - 1) * PAGE_SIZE + found.length : counted;
    const isOpenEnded = totalUnknown && Boolean(nextPageToken);
    const text = t(isOpenEnded ? 'devices.at_least' : 'devices.count', { n: total });
    if (this.count.textContent !== text) this.count.textContent = text;
    const drawn = JSON.stringify([found, page, total, nextPageToken, order, descending, isOutdated]);
    if (drawn === this.drawn) return;
    this.drawn = drawn;
    this.selection?.offer(found, isOpenEnded ? Infinity : total);
    if (!found.length) {
      fill(
        this.place,
        Object.values(this.conditions()).some(Boolean)
          ? empty(t('devices.none_found'), t('devices.none_found_text'))
          : empty(t('devices.none'), t('devices.none_text')),
      );
      return;
    }
    const turn = (to) => {
      this.isTurning = true;
      return this.change({ page: to, after: tokens[to - 1] ?? '' });
    };
    // Devices may have entered or left the earlier pages, so only the token shows whether a page follows.
    const pages = nextPageToken ? Math.max(Math.ceil(total / PAGE_SIZE), page + 1) : page;
    fill(
      this.place,
      deviceTable(found, this),
      pages > 1 &&
        make(
          'nav.pages',
          { 'aria-label': t('pages') },
          make(
            'button.button',
            { disabled: page === 1, onclick: () => turn(tokens[page - 2] === undefined ? 1 : page - 1) },
            t('pages.previous'),
          ),
          make('span', t('pages.here', { page, pages: isOpenEnded ? '…' : pages })),
          make('button.button', { disabled: !nextPageToken, onclick: () => turn(page + 1) }, t('pages.next')),
        ),
    );
  }
}

const deviceTable = (found, view) =>
  table(
    t('nav.devices'),
    [
      {
        ...view.sortable('NATURAL'),
        kind: 'main',
        cell: (each) => [
          view.selection?.boxes.get(each),
          make(`span.dot.${each.online ? 'good' : 'off'}`),
          make('a.device-name', { href: pageOf('device', each.id), title: nameOf(each) }, nameOf(each)),
          typeLabel(each.type),
          each.disabled && make('span.label.bad', t('device.disabled')),
        ],
      },
      {
        ...view.sortable('PRESENCE'),
        kind: 'plain.whole',
        cell: ({ online, since, presenceUnknown, silent, lastReportTime, viaGateway }) => [
          presenceUnknown || isOutdated
            ? t('unknown')
            : [
                t(online ? 'online' : viaGateway ? 'via_gateway' : since ? 'offline' : 'never'),
                (viaGateway || since) && make('span.soft', ' · ', howLong(viaGateway ? lastReportTime : since)),
              ],
          silent && make('div', silentLabel({ silent, lastReportTime })),
        ],
      },
      {
        ...view.sortable('REGISTRY'),
        kind: 'plain',
        cell: ({ registryId, registryName }) => [
          make('a', { href: pageOf('registry', registryId) }, registryName || registryId),
          folderNote(registryId),
        ],
      },
      { title: t('labels'), kind: 'wide', cell: (each) => labels(each.labels) },
      {
        title: 'ID',
        kind: 'wide',
        cell: ({ id }) => make('span.id', make('code.cut', { title: id }, id), copyButton(id, t('copy_id', { id }))),
      },
    ],
    found,
  );
