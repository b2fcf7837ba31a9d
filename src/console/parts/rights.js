// The permissions that topic rules grant to a device or application, and a check of one topic.

import { get } from '../api.js';
import { make, fill } from '../dom.js';
import { t } from '../i18n.js';
import { link } from '../router.js';
import { choice, field, form } from './form.js';
import { live } from './poll.js';

const EVERY_S = 15;

/** @param {string} id */
export const pathOfRights = (id) => `/rookery/v1/devices/${encodeURIComponent(id)}/rights`;

/**
 * Marks a user or a service. Returns false for an ordinary device.
 * @param {string | undefined} type
 */
export const typeLabel = (type) =>
  (type === 'user' || type === 'service') && make('span.label', t(`device_type.${type}`));

/** The section. */
export async function rights(device, signal) {
  const path = pathOfRights(device.id);
  const row = (sign, { pattern, exceptions, rule, note }) =>
    make(
      'li',
      make(
        'div',
        make('span.soft', sign),
        ' ',
        make('code', pattern),
        exceptions.map((each, at) => [at ? ', ' : make('span.soft', ` ${t('rules.except')} `), make('code', each)]),
      ),
      make('span.soft', note || t('rights.rule', { rule })),
    );
  const answer = make('div', { role: 'status' });
  const granted = make('div');
  const clientIdField = field({ label: t('rights.client_id'), name: 'clientId' });
  const draw = ({ publish, subscribe, missingValues, deviceType }) => {
    clientIdField.hidden = !missingValues.includes('{client_id}');
    // The last check may no longer hold.
    fill(answer);
    fill(
      granted,
      make('p.soft', t(typeLabel(deviceType) ? 'rights.application' : 'rights.built_in')),
      make(
        'ul.rows',
        publish.map((each) => row(t('rights.publish'), each)),
        subscribe.map((each) => row(t('rights.subscribe'), each)),
      ),
      missingValues.length > 0 && make('p.hint', t('rights.missing', { values: missingValues.join(', ') })),
    );
  };
  await live(EVERY_S, signal, () => get(path, {}, signal), draw);
  const question = form(
    {
      action: t('rights.ask'),
      inline: true,
      isPrimary: false,
      act: async ({ verb, topic, clientId }) =>
        fill(answer, reply(verb, (await get(path, { [verb]: topic, clientId }, signal)).answer)),
    },
    field({
      label: t('rights.question'),
      name: 'verb',
      control: choice(
        [
          ['publish', t('rights.publish')],
          ['subscribe', t('rights.subscribe')],
        ],
        'publish',
      ),
    }),
    field({ label: t('topic'), name: 'topic', placeholder: 'dt/pump-1/temperature' }),
    clientIdField,
  );
  const href = link('routes', { space: device.registryId, publisher: device.id });
  const recipients = make('p', make('a', { href }, t('routes.title')));
  return make('section.card', make('h2', t('rights')), granted, question, answer, recipients);
}

function reply(verb, { allowed, topics, right, obstacle }) {
  const because = obstacle
    ? t(`rights.obstacle.${obstacle.cause}`, obstacle)
    : right && t(allowed ? 'rights.because' : 'rights.closest', { rule: right.rule, pattern: right.pattern });
  return make(
    `p.answer.${allowed ? 'good' : 'bad'}`,
    make('span.strong', t(allowed ? 'rights.yes' : 'rights.no')),
    because && ` ${because}`,
    allowed && verb === 'subscribe' && topics.map((topic) => [' ', make('code', topic)]),
  );
}
