// The permissions that topic rules grant to a device or application, and a check of one topic.

import { get } from '../api.js';
import { make, fill } from '../dom.js';
import { t } from '../i18n.js';
import { choice, field, form } from './form.js';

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
  const { publish, subscribe, missingValues, deviceType } = await get(path, {}, signal);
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
  const question = form(
    {
      action: t('rights.ask'),
      inline: true,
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
    missingValues.includes('{client_id}') && field({ label: t('rights.client_id'), name: 'clientId' }),
  );
  return make(
    'section.card',
    make('h2', t('rights')),
    make('p.soft', t(typeLabel(deviceType) ? 'rights.application' : 'rights.built_in')),
    make(
      'ul.rows',
      publish.map((each) => row(t('rights.publish'), each)),
      subscribe.map((each) => row(t('rights.subscribe'), each)),
    ),
    missingValues.length > 0 && make('p.hint', t('rights.missing', { values: missingValues.join(', ') })),
    question,
    answer,
  );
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
