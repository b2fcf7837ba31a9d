// A device's recent messages, and the registry setting that says what is kept of them.

import { change, get } from '../api.js';
import { sizeOf } from '../bytes.js';
import { mayEdit } from '../caller.js';
import { fill, make } from '../dom.js';
import { bytes, when } from '../format.js';
import { t } from '../i18n.js';
import { show } from '../router.js';
import { performing } from './action.js';
import { openDialog } from './dialog.js';
import { choice, field, form } from './form.js';
import { visibleTopic } from './names.js';
import { failure } from './notice.js';
import { messageDetails, preview } from './payload.js';
import { keepingFocus, poll } from './poll.js';

/**
 * @typedef {object} Recent
 * @property {string} at
 * @property {string} node
 * @property {string} direction
 * @property {string} topic
 * @property {number} qos
 * @property {boolean} retain
 * @property {string} payload
 * @property {number} payloadBytes
 * @property {string} rejection
 * @property {string} via
 */
/** @typedef {{cause: string, node: string, until: string, count: number}} Gap */
/** @typedef {{id: string, registryId: string}} Device */

const VALUES = ['none', 'reports', 'all'];
// New messages are fetched at most this often.
const EVERY_S = 2;
const ROWS_AT_FIRST = 8;

/** @param {string} registryId */
const settingsOf = (registryId) => `/rookery/v1/spaces/${encodeURIComponent(registryId)}/settings`;

/**
 * @param {string} registryId
 * @param {AbortSignal} signal
 * @returns {Promise<string>}
 */
const settingOf = async (registryId, signal) => (await get(settingsOf(registryId), {}, signal)).recentMessages ?? 'none';

/**
 * A text that sorts like the time. The messages of one read are only nanoseconds apart.
 * @param {string} time
 */
const sortable = (time) => time.slice(0, 19) + time.slice(20, -1).padEnd(9, '0');

/** @param {Recent} message */
export const isWhole = ({ payload, payloadBytes }) => sizeOf(payload) === payloadBytes;

/** @param {Recent} message */
function messageRow(message) {
  const { at, node, direction, topic, payload, payloadBytes, rejection, via } = message;
  const size = bytes(payloadBytes);
  const omitted = !payload && payloadBytes > 0 && make('span.soft', t('recent.omitted', { size }));
  const summary = make(
    'summary',
    make('span.soft', { title: node }, when(at)),
    make('span', make('span.label', t(`recent.direction.${direction}`)), via && make('span.label', t(`recent.via.${via}`))),
    make('code', visibleTopic(topic)),
    make('span.preview', topic && (omitted || preview(message))),
    rejection && make('span.rejection', t(topic ? 'recent.rejected' : 'recent.rejected_later', { reason: rejection })),
  );
  const details = make('details', summary);
  details.addEventListener('toggle', () => {
    if (details.childElementCount > 1) return;
    // The retain flag of a packet does not say that the message was stored.
    details.append(messageDetails({ ...message, retain: false }));
  });
  return make('li', details);
}

/** @param {Gap} gap */
const gapRow = ({ cause, node, until, count }) =>
  make('li.gap', make('span.soft', when(until)), make('span', t(`recent.gap.${cause}`, { node, n: count })));

export class RecentList {
  /** @type {Recent[]} Oldest first. */
  messages = [];
  /** @type {Gap[]} */
  gaps = [];
  /** @type {Map<string, HTMLElement>} A row is kept, so that it stays open. */
  rows = new Map();
  isStale = false;
  showsAll = false;
  lastStatus = '';

  /**
   * @param {Device} device
   * @param {AbortSignal} signal
   */
  constructor(device, signal) {
    this.device = device;
    this.signal = signal;
    this.list = make('ol.recent', { 'aria-label': t('recent') });
    this.note = make('div');
    const toggle = () => {
      this.showsAll = !this.showsAll;
      this.draw();
    };
    this.more = make('button.button.small', { onclick: toggle, hidden: true });
    this.node = make('section.card', make('h2', t('recent')), this.list, this.more, this.note);
    /** Resolves after the first attempt, whose failure the card shows. */
    this.loaded = this.load().catch((error) => {
      this.isStale = true;
      fill(this.note, failure(error));
    });
    poll(EVERY_S, signal, () => this.refresh());
  }

  /** Says that the live feed has seen a message. */
  expire() {
    this.isStale = true;
  }

  /**
   * The live feed sees neither rejected messages nor those to the device, but the device's status does.
   * @param {{lastIn?: Recent, lastOut?: Recent, silentNodes: string[]}} status
   */
  follow({ lastIn, lastOut, silentNodes }) {
    const latest = JSON.stringify([lastIn?.at, lastOut?.at, silentNodes]);
    if (this.lastStatus && latest !== this.lastStatus) this.expire();
    this.lastStatus = latest;
  }

  async refresh() {
    if (!this.isStale) return;
    this.isStale = false;
    try {
      await this.load();
    } catch (error) {
      this.isStale = true;
      throw error;
    }
  }

  async load() {
    const { id, registryId } = this.device;
    const isOff = (await settingOf(registryId, this.signal)) === 'none';
    const found = isOff ? {} : await get(`/rookery/v1/devices/${encodeURIComponent(id)}/messages`, {}, this.signal);
    [this.messages, this.gaps] = [found.messages ?? [], found.gaps ?? []];
    keepingFocus(() => {
      this.draw();
      fill(this.note, isOff ? this.offer() : !this.messages.length && make('p.soft', t('recent.empty')));
    });
  }

  offer() {
    const trouble = make('div');
    const turnOn = async () => {
      await change('PATCH', settingsOf(this.device.registryId), { recentMessages: 'reports' });
      await this.load();
    };
    const button = make('button.button', { onclick: performing(turnOn, trouble) }, t('recent.turn_on'));
    return [make('p.soft', t('recent.off')), trouble, mayEdit() && make('div.actions.start', button)];
  }

  /** Newest first. */
  draw() {
    const [gaps, known] = [[...this.gaps], this.rows];
    /** @type {HTMLElement[]} */
    const rows = [];
    this.rows = new Map();
    for (const message of this.messages) {
      while (gaps.length && sortable(gaps[0].until) < sortable(message.at)) rows.push(gapRow(gaps.shift()));
      const key = `${message.node} ${message.direction} ${message.at}`;
      this.rows.set(key, known.get(key) ?? messageRow(message));
      rows.push(this.rows.get(key));
    }
    rows.push(...gaps.map(gapRow));
    fill(this.list, rows.toReversed().slice(0, this.showsAll ? undefined : ROWS_AT_FIRST));
    this.more.hidden = rows.length <= ROWS_AT_FIRST;
    this.more.textContent = t(this.showsAll ? 'recent.fewer' : 'recent.all');
  }
}

/**
 * The card on a registry's page.
 * @param {string} registryId
 * @param {AbortSignal} signal
 */
export async function recentSettingCard(registryId, signal) {
  const value = await settingOf(registryId, signal);
  /** @param {() => void} close */
  const build = (close) => {
    /** @param {{recentMessages: string}} values */
    const act = async ({ recentMessages }) => {
      await change('PATCH', settingsOf(registryId), { recentMessages });
      close();
      await show();
    };
    const control = choice(VALUES.map((key) => [key, t(`recent.value.${key}`)]), value);
    const [label, hint] = [t('recent.label'), t('recent.hint')];
    return form({ action: t('save'), cancel: close, act }, field({ label, name: 'recentMessages', hint, control }));
  };
  const edit = () => openDialog(t('recent'), build);
  return make(
    'section.card',
    make('h2', t('recent')),
    make('p', `${t('recent.label')}: ${t(`recent.value.${value}`)}`),
    mayEdit() && make('div.actions.start', make('button.button', { onclick: edit }, t('recent.change'))),
  );
}
