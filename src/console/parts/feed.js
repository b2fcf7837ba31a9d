// Messages as they come. The page never has more than some hundred, and draws a few times a second at most, however many
// there are.

import { fill, make } from '../dom.js';
import { clock, exact, when, zone } from '../format.js';
import { t } from '../i18n.js';
import { isPressing } from '../press.js';
import { segments } from './form.js';
import { LiveTree } from './live_tree.js';
import { namedTopic } from './names.js';
import { failure } from './notice.js';
import { messageDetails, preview } from './payload.js';
import { keepFollowing } from './stream.js';

const ROWS_MAX = 300;
const DRAWN_EVERY_MS = 250;

/**
 * A view of the messages of a registry or broker that match a filter. It ends with the signal.
 * With `deviceId` it shows what that device is sent.
 * `publisherId` and `clientId` select one publisher.
 */
export function feed({ signal, hiddenPrefixes = [], ...query }) {
  const view = new Feed(query.spaceId, hiddenPrefixes);
  view.run(query, signal);
  return view.node;
}

class Feed {
  // The newest messages that are not drawn yet, and counts since the beginning.
  waiting = [];
  seen = 0;
  leftOut = 0;
  paused = false;
  // The time of the newest message so far, and its value when the stream last began.
  newestAt = 0;
  shownUntil = 0;

  constructor(spaceId, hiddenPrefixes) {
    this.hiddenPrefixes = hiddenPrefixes;
    this.count = make('span.soft');
    this.pause = make(
      'button.button.small',
      { 'aria-pressed': 'false', onclick: () => this.hold(!this.paused) },
      t('feed.pause'),
    );
    this.tree = new LiveTree(spaceId);
    const empty = () => {
      this.list.replaceChildren();
      this.tree.clear();
    };
    const clear = make('button.button.small', { onclick: empty }, t('feed.clear'));
    const views = segments({
      label: t('payload.form'),
      options: ['list', 'tree'].map((key) => [key, t(`feed.view.${key}`)]),
      value: 'list',
      onchange: (view) => {
        [this.list.hidden, this.tree.node.hidden] = [view !== 'list', view !== 'tree'];
        this.tree.draw();
      },
    });
    this.list = make('ol.feed.named', { 'aria-label': t('feed') });
    this.trouble = make('div');
    this.gap = make('p.hint');
    const times = make('span.hint', t('time.zone', { zone: zone() }));
    const bar = make('div.bar.firm', this.count, times, views, this.pause, clear);
    this.node = make('div', bar, this.trouble, this.gap, this.list, this.tree.node);
  }

  run(query, signal) {
    const drawing = setInterval(() => this.draw(), DRAWN_EVERY_MS);
    signal.addEventListener('abort', () => clearInterval(drawing));
    let attempts = 0;
    const begin = () => {
      if (!this.seen) fill(this.count, t('feed.waiting'));
      this.shownUntil = this.newestAt;
      if (attempts++) fill(this.gap, t('feed.interrupted', { time: exact(Date.now()) }));
    };
    keepFollowing('/rookery/v1/messages:follow', query, signal, {
      begin,
      take: (answers) => this.take(answers),
      fail: (error) => fill(this.trouble, failure(error)),
    });
  }

  take(answers) {
    this.trouble.replaceChildren();
    for (const { message, leftOut } of answers) {
      this.leftOut += leftOut ?? 0;
      if (!message || this.hiddenPrefixes.some((prefix) => message.topic.startsWith(prefix))) continue;
      // A stream that begins again repeats the stored messages.
      if (message.retain && Date.parse(message.at) <= this.shownUntil) continue;
      this.newestAt = Math.max(this.newestAt, Date.parse(message.at));
      // This is the QoS of the view's own subscription, and says nothing about the publisher's.
      delete message.qos;
      this.seen += 1;
      this.waiting.push(message);
      this.tree.take(message);
    }
    if (this.waiting.length > ROWS_MAX) this.waiting.splice(0, this.waiting.length - ROWS_MAX);
  }

  draw() {
    if (document.hidden || isPressing() || (!this.seen && !this.leftOut)) return;
    const counted = [t('feed.seen', { n: this.seen })];
    if (this.leftOut) counted.push(t('feed.left_out', { n: this.leftOut }));
    if (this.paused) counted.push(t('feed.paused'));
    const text = counted.join(' · ');
    if (this.count.textContent !== text) this.count.textContent = text;
    if (this.paused || !this.waiting.length) return;
    this.tree.draw();
    this.list.prepend(
      ...this.waiting
        .splice(0)
        .reverse()
        .map((message) => row(message, () => this.hold(true))),
    );
    while (this.list.childElementCount > ROWS_MAX) this.list.lastElementChild.remove();
  }

  /** Keeps the rows where they are; what comes meanwhile is shown later. */
  hold(isPaused) {
    this.paused = isPaused;
    this.pause.setAttribute('aria-pressed', String(this.paused));
    this.pause.textContent = t(this.paused ? 'feed.resume' : 'feed.pause');
  }
}

/** One line; the rest is made when somebody opens it, who wants it to stay in its place. */
function row(message, opened) {
  const { publisherId, publisherName, clientId } = message;
  const publisher = make('span.strong', publisherName || publisherId);
  const own = `$devices/${publisherId}/`;
  const topic = message.topic.startsWith(own) ? `…/${message.topic.slice(own.length)}` : message.topic;
  // It may be days old, which the time of day alone would hide.
  const age = message.retain && [make('span.label', t('feed.stored'), ' ', when(message.at)), ' '];
  const details = make(
    'details',
    make(
      'summary',
      make('span.soft', message.at ? clock(message.at) : ''),
      make('span', { title: clientId }, publisher, ' ', make('span.soft', clientId)),
      Object.assign(namedTopic(topic), { title: message.topic }),
      make('span.preview', age, preview(message)),
    ),
  );
  details.addEventListener('toggle', () => {
    if (!details.open) return;
    opened();
    if (details.childElementCount === 1) details.append(messageDetails(message));
  });
  return make('li', details);
}
