// The stored messages of a registry or broker, as a tree that is read as it is opened.

import { change, get } from '../api.js';
import { mayEdit, setPageFolder } from '../caller.js';
import { fill, make } from '../dom.js';
import { when } from '../format.js';
import { pieces, t } from '../i18n.js';
import { spaces } from '../kinds.js';
import { ageNote } from '../parts/age.js';
import { ask } from '../parts/dialog.js';
import { withDeviceId } from '../parts/entity_lookup.js';
import { nameWithFolder } from '../parts/folders.js';
import { choice, field, form, mistake } from '../parts/form.js';
import { deviceNames, mayBeDevice, namedTopic, visibleTopic } from '../parts/names.js';
import { failure, say } from '../parts/notice.js';
import { messageDetails, preview } from '../parts/payload.js';
import { empty } from '../parts/table.js';
import { link, note } from '../router.js';

/** @typedef {import('../parts/readings.js').Message} Message */

const PATH = '/rookery/v1/messages';
const [PAGE_SIZE, ROWS, READS_MAX] = [100, 50, 20];
// Sorts behind every other character.
const LAST = '\u{10ffff}';

/** @param {{query: URLSearchParams, signal: AbortSignal, kept: {open?: Set<string>}}} page */
export async function topics({ query, signal, kept }) {
  const all = (await Promise.all([spaces('registry', signal), spaces('broker', signal)])).flat();
  const heading = make('h1', t('nav.topics'));
  if (!all.length) return make('section', heading, empty(t('topics.none'), t('messages.no_space_text')));
  const place = make('div');
  const first = all.find(({ id }) => id === query.get('space')) ?? all[0];
  /** @param {{space: string, below: string}} values */
  const show = async ({ space, below }) => {
    const root = below.trim().replace(/\/#?$|^#$/, '');
    if (/[+#]/.test(root)) throw mistake('below', t('topics.no_wildcards'));
    note('topics', { space, below: root });
    setPageFolder(all.find(({ id }) => id === space).folderId, signal);
    const tree = new StoredTree(space, signal, (kept.open ??= new Set()));
    const age = ageNote(() => show({ space, below }));
    fill(place, age, tree.node);
    await tree.begin(await withDeviceId(root, space, signal));
  };
  const below = make('input', {
    type: 'text',
    value: query.get('below') ?? '',
    autocomplete: 'off',
    spellcheck: 'false',
  });
  const select = choice(
    all.map((each) => [each.id, nameWithFolder(each)]),
    first.id,
    {
      onchange: () => {
        below.value = '';
        controls.requestSubmit();
      },
    },
  );
  const controls = form(
    { action: t('messages.watch'), inline: true, act: show },
    field({ label: t('messages.space'), name: 'space', control: select }),
    field({ label: t('topics.below'), name: 'below', control: below, hint: t('topics.below_hint') }),
  );
  await show({ space: first.id, below: below.value });
  return make('section', heading, make('p.lead', t('topics.lead')), controls, place);
}

/** @type {(key: string, topic: string) => HTMLElement} */
const withTopic = (key, topic) => make('span', pieces(key, { topic: namedTopic(topic) }));

/** A filter that selects the config of a twin, or a part of it. */
const COVERS_CONFIG = /^\$devices\/(\+\/#$|[^/]+\/(\+\/#$|config(\/|$)))/;

class StoredTree {
  /**
   * @param {string} spaceId
   * @param {AbortSignal} signal
   * @param {Set<string>} open the prefixes of the open branches, which outlive a refresh and Back
   */
  constructor(spaceId, signal, open) {
    this.open = open;
    this.spaceId = spaceId;
    this.signal = signal;
    this.root = make('ul.tree', { 'aria-label': t('nav.topics'), tabindex: '-1' });
    this.detail = make('div.detail', make('p.soft', t('topics.choose')));
    this.node = make('div.explorer', make('div', this.root), this.detail);
  }

  /** @param {string} root */
  async begin(root) {
    await this.extend(this.root, root && `${root}/`, '', new Set());
    if (!this.root.firstChild) this.node.replaceWith(empty(t('topics.none'), t('topics.none_text')));
    if (this.root.childElementCount === 1) this.root.querySelector('details')?.setAttribute('open', '');
  }

  /**
   * Adds the next rows of one level.
   * @param {HTMLElement} list
   * @param {string} prefix empty, or with a slash at its end
   * @param {string} after
   * @param {Set<string>} branches those that the list has
   */
  async extend(list, prefix, after, branches) {
    /** @type {HTMLElement[]} */
    const rows = [];
    /** @type {[string, Element][]} */
    const titles = [];
    let [pageToken, reads] = [after, 0];
    do {
      const query = { spaceId: this.spaceId, filter: prefix && `${prefix}#`, pageSize: PAGE_SIZE, pageToken };
      /** @type {{messages: Message[], nextPageToken: string}} */
      const { messages, nextPageToken } = await get(PATH, query, this.signal);
      pageToken = nextPageToken;
      for (const message of messages) {
        const isOwn = !message.topic.startsWith(prefix);
        // `a/#` matches `a`, which the level above shows.
        if (isOwn && list !== this.root) continue;
        const [level, ...deeper] = isOwn ? [message.topic] : message.topic.slice(prefix.length).split('/');
        if (!deeper.length || !branches.has(level)) {
          const title = make(deeper.length ? 'summary' : 'span.strong', visibleTopic(level) || '""');
          if (mayBeDevice(level, prefix.slice(0, -1))) titles.push([level, title]);
          if (deeper.length) branches.add(level);
          rows.push(deeper.length ? this.branch(title, `${prefix}${level}/`) : this.leaf(title, message));
        }
        // The token is the last topic. So the rest of a branch can be passed over, however large it is.
        if (deeper.length && message.topic === nextPageToken) pageToken = `${prefix}${level}/${LAST}`;
      }
    } while (pageToken && rows.length < ROWS && ++reads < READS_MAX);
    if (titles.length) await this.name(rows, titles);
    list.append(...rows);
    if (pageToken) list.append(this.more(() => this.extend(list, prefix, pageToken, branches)));
    return rows;
  }

  /**
   * Topics have the ids of devices, and people know their names.
   * @param {HTMLElement[]} rows
   * @param {[string, Element][]} titles
   */
  async name(rows, titles) {
    const names = await deviceNames(titles.map(([id]) => id));
    for (const [id, title] of titles) if (names.has(id)) fill(title, names.get(id), ' ', make('code.soft', id));
    rows.sort((one, other) => one.textContent.localeCompare(other.textContent, undefined, { numeric: true }));
  }

  /** @param {() => Promise<HTMLElement[]>} extend */
  more(extend) {
    const button = make('button.button.small', t('topics.more'));
    const row = make('li', button);
    const onclick = async () => {
      const [first] = await extend();
      row.remove();
      /** @type {HTMLElement} */ (first?.querySelector('summary, button') ?? this.root).focus();
    };
    button.addEventListener('click', () => onclick().catch((error) => this.fail(row, error)), { once: true });
    return row;
  }

  /**
   * @param {HTMLElement} place
   * @param {Error} error
   */
  fail(place, error) {
    if (!this.signal.aborted) fill(place, failure(error));
  }

  /**
   * @param {HTMLElement} title
   * @param {string} prefix
   */
  branch(title, prefix) {
    const list = make('ul');
    const details = make('details', { open: this.open.has(prefix) }, title, list);
    details.addEventListener('toggle', () => (details.open ? this.open.add(prefix) : this.open.delete(prefix)));
    const row = make('li', details);
    // `a/#` would take `a` too, which is a row of its own.
    const onclick = () => this.remove(`${prefix}+/#`, withTopic('topics.delete_all_text', prefix), row);
    const open = async () => {
      const rows = await this.extend(list, prefix, '', new Set());
      if (rows.length === 1) rows[0].querySelector('details')?.setAttribute('open', '');
      else if (mayEdit())
        details.append(make('button.quiet.hint', { onclick }, withTopic('topics.delete_all', prefix)));
    };
    details.addEventListener('toggle', () => open().catch((error) => this.fail(list, error)), { once: true });
    return row;
  }

  /**
   * @param {HTMLElement} title
   * @param {Message} message
   */
  leaf(title, message) {
    const { topic } = message;
    const parts = [title, make('span.preview', preview(message))];
    const button = make('button.leaf', parts, make('span.hint', when(message.at)));
    const row = make('li', button);
    const onclick = () => this.remove(topic, withTopic('topics.delete_text', topic), row);
    button.addEventListener('click', () => {
      this.root.querySelector('[aria-current]')?.removeAttribute('aria-current');
      button.setAttribute('aria-current', 'true');
      const remove = mayEdit() && make('button.button.small', { onclick }, t('delete'));
      const recipients = make('a', { href: link('routes', { space: this.spaceId, topic }) }, t('routes.title'));
      const head = make('div.head', make('span.strong', namedTopic(topic)), remove);
      fill(this.detail, head, messageDetails(message), make('p', recipients));
      this.detail.scrollIntoView({ block: 'nearest' });
    });
    return row;
  }

  /**
   * @param {string} filter
   * @param {HTMLElement} text
   * @param {HTMLElement} row
   */
  remove(filter, text, row) {
    const act = async () => {
      let [n, more] = [0, true];
      while (more && !this.signal.aborted) {
        const answer = await change('DELETE', PATH, undefined, { spaceId: this.spaceId, filter });
        [n, more] = [n + Number(answer.deleted), answer.more];
      }
      row.remove();
      fill(this.detail, make('p.soft', t('topics.choose')));
      say(t('topics.deleted', { n }));
      // When the dialog is gone.
      setTimeout(() => this.root.focus({ preventScroll: true }));
    };
    const details = COVERS_CONFIG.test(filter) && make('p.warning', t('topics.delete_config'));
    ask({ title: t('topics.delete_title'), text, details, action: t('delete'), act });
  }
}
