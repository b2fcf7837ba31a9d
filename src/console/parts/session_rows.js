// Sessions of clients, as a list and as rows of a table, and the way to end one.

import { change, get, staleSince } from '../api.js';
import { mayEndSessions } from '../caller.js';
import { fill, make } from '../dom.js';
import { number, when } from '../format.js';
import { isOutdated } from '../freshness.js';
import { t } from '../i18n.js';
import { link } from '../router.js';
import { ask, openDialog } from './dialog.js';
import { failure } from './notice.js';
import { live } from './poll.js';
import { facts } from './table.js';
import { trafficFacts } from './traffic.js';

const EVERY_S = 5;
const SHOWN = 10;

/** The messages of a persistent session wait in its queue, and those of other sessions in the node's memory. */
function backlogText({ persistence }, queues) {
  const count = persistence ? persistence.queue?.messages : queues?.queuedMessages;
  return count === undefined ? t('unknown') : number(count);
}

/** A button that shows the subscriptions of a session, and what waits for its client. */
export function subscriptionsButton({ id, clientId, subscriptions: n }) {
  const place = make('div.stack');
  const options = ({ qos, noLocal, retainAsPublished, identifier }) =>
    [`QoS ${qos}`, noLocal && 'No Local', retainAsPublished && 'Retain As Published', identifier && `ID ${identifier}`]
      .filter(Boolean)
      .join(' · ');
  const draw = ({ session, subscriptions, queues, keepAliveS, lastWill }) =>
    fill(
      place,
      make(
        'ul.rows',
        subscriptions.map((each) => make('li', make('code', each.filter), make('span.soft', options(each)))),
        !subscriptions.length && make('li.soft', t('session.no_subscriptions')),
      ),
      facts([
        ['MQTT', session.mqttVersion],
        [t('address'), session.address],
        [t('node'), session.node],
        [t('session.persistent'), session.persistence && t('yes')],
        [t('session.keep_alive'), keepAliveS],
        [t('session.last_will'), lastWill && [make('code', lastWill.topic), ` · QoS ${lastWill.qos}`]],
        ...trafficFacts(session.traffic),
        [t('group.in_flight'), queues && number(queues.inFlightMessages)],
        [t('sessions.waiting'), backlogText(session, queues)],
      ]),
    );
  const open = () => {
    openDialog(t('session.title', { client: clientId || id }), () => fill(place), { wide: true });
    get(`/rookery/v1/sessions/${encodeURIComponent(id)}`).then(draw, (error) => fill(place, failure(error)));
  };
  return make('button.link', { onclick: open, 'data-key': id }, t('session.subscriptions', { n }));
}

/** A button that ends a session after a question. */
export function endButton(session, ended) {
  const end = () =>
    ask({
      title: t('session.end_title'),
      text: t('session.end_text', { client: session.clientId || session.id }),
      action: t('session.end'),
      spaceId: session.spaceId,
      act: async () => {
        await change('DELETE', `/rookery/v1/sessions/${encodeURIComponent(session.id)}`);
        await ended?.();
      },
    });
  return make('button.button.small', { onclick: end, 'data-key': session.id }, t('session.end'));
}

/** The sessions of one device, backend or broker namespace. */
function sessionRows(sessions, mayEnd) {
  if (!sessions.length) return make('p.soft', t('session.none'));
  const list = make('ul.rows');
  return fill(
    list,
    sessions.map((session) =>
      make(
        'li',
        make(
          'div',
          make('span.strong.cut', session.clientId || session.id),
          make(
            'span.soft',
            `MQTT ${session.mqttVersion} · ${session.address} · ${session.node} · `,
            when(session.connectedAt),
            ' · ',
            subscriptionsButton(session),
          ),
        ),
        mayEnd && endButton(session),
      ),
    ),
  );
}

/**
 * A card with the clients that have logged in as one device, registry or broker namespace.
 * @param {string} entityId
 * @param {string} title
 * @param {AbortSignal} signal
 */
export async function sessionsCard(entityId, title, signal) {
  const place = make('div');
  const query = { entityId, pageSize: SHOWN };
  const read = async () => ({ ...(await get('/rookery/v1/sessions', query, signal)), staleSince });
  const all = () => make('p', make('a', { href: link('sessions', { entity: entityId }) }, t('sessions.show_all')));
  await live(EVERY_S, signal, read, ({ sessions, nextPageToken }) =>
    staleSince || isOutdated
      ? fill(place, make('p.soft', t('unknown')))
      : fill(place, sessionRows(sessions, mayEndSessions()), nextPageToken && all()),
  );
  return make('section.card', make('h2', title), place);
}
