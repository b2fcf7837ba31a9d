// Publishes one message on behalf of a registry, device or broker.

import { change, get } from '../api.js';
import { encodedText } from '../bytes.js';
import { fill, make } from '../dom.js';
import { t } from '../i18n.js';
import { KINDS, nameOf } from '../kinds.js';
import { openDialog } from './dialog.js';
import { choice, field, form } from './form.js';
import { say } from './notice.js';

const OF_DEVICE = /^\$devices\/([^/]+)\//;
const BUILT_IN = /^\$[^/]+\/[^/]+\/(commands|config|events|state)(\/|$)/;

/** Publishes. Topics know a device by its id; people may write its name. */
async function send(entityId, registryId, message) {
  const post = (topic) => change('POST', '/rookery/v1/messages:publish', { entityId, message: { ...message, topic } });
  try {
    return await post(message.topic);
  } catch (error) {
    const deviceName = message.topic.match(OF_DEVICE)?.[1];
    if (error.reason !== 'TOPIC_NOT_ALLOWED' || !deviceName || !registryId) throw error;
    const device = await get(`${KINDS.device.path}:getByName`, { registryId, deviceName }).catch(() => null);
    if (!device || device.id === deviceName) throw error;
    return post(message.topic.replace(OF_DEVICE, () => `$devices/${device.id}/`));
  }
}

/** The choice between a device and its registry. It follows the topic where only one of them may use it. */
function senderChoice(device, registry, topic) {
  const options = [
    [registry.id, t('publish.to_device', { name: nameOf(registry) })],
    [device.id, t('publish.as_device')],
  ];
  const suggestions = { [registry.id]: topic.value, [device.id]: '$me/device/events' };
  const select = choice(options, registry.id, {
    onchange: () => {
      if (Object.values(suggestions).includes(topic.value)) topic.value = suggestions[select.value];
    },
  });
  topic.addEventListener('input', () => {
    const kind = topic.value.match(BUILT_IN)?.[1];
    if (kind) select.value = kind === 'commands' || kind === 'config' ? registry.id : device.id;
  });
  return field({ label: t('publish.sender'), name: 'entityId', control: select });
}

/** The dialog for a registry, a broker, or a device with its registry. */
export function publish(kind, entity, registry = kind === 'registry' ? entity : undefined) {
  const retain = make('input', { type: 'checkbox', name: 'retain' });
  const topic = make('input', {
    type: 'text',
    value: { device: `$devices/${entity.id}/commands`, broker: 'test' }[kind],
    placeholder: registry && '$devices/pump-1/commands',
    autocomplete: 'off',
    spellcheck: 'false',
  });
  const missed = make('div', { role: 'alert' });
  const title = t(kind === 'device' ? 'publish.title_device' : 'publish.title', { name: nameOf(entity) });
  openDialog(title, (close) =>
    form(
      {
        action: t('publish'),
        cancel: close,
        act: async (values) => {
          missed.replaceChildren();
          const message = {
            topic: values.topic,
            payload: encodedText(values.payload),
            qos: Number(values.qos),
            retain: retain.checked,
            contentType: values.contentType,
          };
          const { delivered, stored } = await send(values.entityId ?? entity.id, registry?.id, message);
          const warnings = [
            !delivered && !stored && t('publish.nobody'),
            retain.checked && !stored && t(delivered ? 'publish.delivered_not_kept' : 'publish.not_kept'),
          ].filter(Boolean);
          if (warnings.length) {
            fill(missed, make('p.warning', warnings.join(' ')));
            return;
          }
          close();
          say(t(delivered ? 'publish.done' : 'publish.stored'));
        },
      },
      field({ label: t('topic'), name: 'topic', control: topic, hint: registry && t('publish.topic_hint') }),
      kind === 'device' && senderChoice(entity, registry, topic),
      field({ label: t('payload'), name: 'payload', control: make('textarea', { rows: '4', spellcheck: 'false' }) }),
      make(
        'details',
        make('summary', t('more')),
        field({
          label: 'QoS',
          name: 'qos',
          control: choice(
            [
              ['1', '1'],
              ['0', '0'],
            ],
            '1',
          ),
        }),
        field({ label: t('message.content_type'), name: 'contentType', hint: 'application/json' }),
        make('label.check', retain, t('publish.retain')),
      ),
      missed,
    ),
  );
}
