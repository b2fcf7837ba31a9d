// All devices, found by a part of their name, id or label.

import { events, get } from '../api.js';
import { mayEdit } from '../caller.js';
import { fill, make } from '../dom.js';
import { howLong } from '../format.js';
import { t } from '../i18n.js';
import { nameOf, pageOf, spaces } from '../kinds.js';
import { copyButton } from '../parts/copy.js';
import { choice, segments } from '../parts/form.js';
import { newDevice } from '../parts/new_device.js';
import { failure } from '../parts/notice.js';
import { labels } from '../parts/pairs.js';
import { keepingFocus, poll } from '../parts/poll.js';
import { empty, table } from '../parts/table.js';
import { note } from '../router.js';

const PAGE_SIZE = 100;
const TYPING_MS = 150;
const REFRESH_S = 15;

// Tokens of the pages that were seen, by what was asked for: the API leads forward only.
const seen = new Map();

export async function devices({ query, signal }) {
  const wanted = {
    search: query.get('search') ?? '',
    presence: query.get('presence') ?? '',
    registryId: query.get('registryId') ?? '',
    page: Number(query.get('page')) || 1,
    after: query.get('after') ?? '',
  };
  const list = make('div');
  const count = make('p.soft', { role: 'status' });
  const view = new List(wanted, list, count, signal);
  const registries = await spaces('registry', signal);
  await view.read();
  poll(REFRESH_S, signal, () => view.read());
  events.addEventListener('stale', () => view.read().catch((error) => fill(list, failure(error))), { signal });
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
      [['', t('devices.every_registry')], ...registries.map((each) => [each.id, nameOf(each)])],
      wanted.registryId,
      { 'aria-label': t('registry'), onchange: (event) => view.change({ registryId: event.target.value }) },
    );
  return make(
    'section',
    make(
      'div.head',
      make('h1', t('nav.devices')),
      mayEdit() &&
        make('button.button.primary', { onclick: () => newDevice({ registryId: wanted.registryId }) }, t('new_device')),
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
      ofRegistry,
      make('span.gap'),
      count,
    ),
    list,
  );
}

class List {
  constructor(wanted, place, count, signal) {
    Object.assign(this, { wanted, place, count, signal, reading: new AbortController() });
  }

  change(part) {
    Object.assign(this.wanted, part, { page: part.page ?? 1, after: part.after ?? '' });
    const { page, ...rest } = this.wanted;
    note('devices', { ...rest, page: page > 1 ? page : '' });
    return this.read().catch((error) => fill(this.place, failure(error)));
  }

  async read() {
    this.reading.abort();
    const { signal } = (this.reading = new AbortController());
    const { search, presence, registryId, after, page } = this.wanted;
    const asked = { search, presence, registryId, pageSize: PAGE_SIZE };
    let answer;
    try {
      answer = await get('/rookery/v1/devices', { ...asked, pageToken: after }, AbortSignal.any([signal, this.signal]));
    } catch (error) {
      // Something newer was asked for, or the page was left.
      if (signal.aborted || this.signal.aborted) return;
      throw error;
    }
    const key = JSON.stringify(asked);
    const tokens = seen.get(key) ?? [''];
    [tokens[page - 1], tokens[page]] = [after, answer.nextPageToken];
    seen.set(key, tokens);
    keepingFocus(() => this.draw(answer, tokens));
    // Here and not at the button: a refresh may have taken the place of the button's request.
    if (!this.isTurning) return;
    this.isTurning = false;
    this.place.querySelector('a')?.focus({ preventScroll: true });
    scrollTo(0, 0);
  }

  draw({ devices: found, total, nextPageToken }, tokens) {
    const { page, search, presence, registryId } = this.wanted;
    const text = t('devices.count', { n: total });
    if (this.count.textContent !== text) this.count.textContent = text;
    const drawn = JSON.stringify([found, page, total]);
    if (drawn === this.drawn) return;
    this.drawn = drawn;
    if (!found.length) {
      fill(
        this.place,
        search || presence || registryId
          ? empty(t('devices.none_found'), t('devices.none_found_text'))
          : empty(t('devices.none'), t('devices.none_text')),
      );
      return;
    }
    const turn = (to) => {
      this.isTurning = true;
      return this.change({ page: to, after: tokens[to - 1] ?? '' });
    };
    const pages = Math.ceil(total / PAGE_SIZE);
    fill(
      this.place,
      deviceTable(found),
      pages > 1 &&
        make(
          'nav.pages',
          { 'aria-label': t('pages') },
          make(
            'button.button',
            { disabled: page === 1, onclick: () => turn(tokens[page - 2] === undefined ? 1 : page - 1) },
            t('pages.previous'),
          ),
          make('span', t('pages.here', { page, pages })),
          make('button.button', { disabled: !nextPageToken, onclick: () => turn(page + 1) }, t('pages.next')),
        ),
    );
  }
}

const deviceTable = (found) =>
  table(
    t('nav.devices'),
    [
      {
        title: t('name'),
        kind: 'main',
        cell: (each) => [
          make(`span.dot.${each.online ? 'good' : 'off'}`),
          make('a', { href: pageOf('device', each.id) }, nameOf(each)),
        ],
      },
      {
        title: t('status'),
        kind: 'plain',
        cell: ({ online, since, presenceUnknown }) => [
          t(presenceUnknown ? 'unknown' : online ? 'online' : since ? 'offline' : 'never'),
          since && make('span.soft', ' · ', howLong(since)),
        ],
      },
      {
        title: t('registry'),
        kind: 'plain',
        cell: (each) => make('a', { href: pageOf('registry', each.registryId) }, each.registryName || each.registryId),
      },
      { title: t('labels'), kind: 'wide', cell: (each) => labels(each.labels) },
      {
        title: 'ID',
        kind: 'wide',
        cell: ({ id }) => make('span.id', make('code', id), copyButton(id, t('copy_id', { id }))),
      },
    ],
    found,
  );
