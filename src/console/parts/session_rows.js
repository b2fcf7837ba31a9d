// Sessions of clients, as a list and as rows of a table, and the way to end one.

import { change } from '../api.js';
import { fill, make } from '../dom.js';
import { when } from '../format.js';
import { t } from '../i18n.js';
import { ask } from './dialog.js';

/** A button that ends a session after a question. */
export function endButton(session, ended) {
  const end = () =>
    ask({
      title: t('session.end_title'),
      text: t('session.end_text', { client: session.clientId || session.id }),
      action: t('session.end'),
      act: async () => {
        await change('DELETE', `/rookery/v1/sessions/${encodeURIComponent(session.id)}`);
        await ended?.();
      },
    });
  return make('button.button.small', { onclick: end, 'data-key': session.id }, t('session.end'));
}

/** The sessions of one device. */
export function sessionRows(sessions, mayEnd) {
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
          ),
        ),
        mayEnd && endButton(session),
      ),
    ),
  );
}
