// What a message carries, in a form that people can read.

import { decoded, sizeOf, textOf } from '../bytes.js';
import { make } from '../dom.js';
import { bytes, exact } from '../format.js';
import { t } from '../i18n.js';
import { parse, written } from '../json.js';
import { segments } from './form.js';
import { nameText, topicDeviceLink, visibleTopic } from './names.js';
import { facts } from './table.js';

const SHOWN_BYTES = 16 * 1024;
const PREVIEW = 160;

function asHex(data) {
  const lines = [];
  for (let at = 0; at < data.length; at += 16) {
    const part = [...data.subarray(at, at + 16)];
    const digits = part
      .map((byte) => byte.toString(16).padStart(2, '0'))
      .join(' ')
      .padEnd(48);
    const letters = part.map((byte) => (byte > 31 && byte < 127 ? String.fromCharCode(byte) : '·')).join('');
    lines.push(`${at.toString(16).padStart(4, '0')}  ${digits} ${letters}`);
  }
  return lines.join('\n');
}

function asJson(text) {
  try {
    return written(parse(text), '  ');
  } catch {
    return undefined;
  }
}

/** The beginning of a payload on one line. */
export function preview({ payload, payloadBytes = sizeOf(payload) }) {
  // Four characters stand for three bytes.
  const data = decoded(payload.slice(0, 4 * PREVIEW));
  if (!data.length) return make('span.soft', t('payload.empty'));
  return textOf(data)?.slice(0, PREVIEW) ?? make('span.soft', t('payload.binary', { size: bytes(payloadBytes) }));
}

/** Everything about a message. */
export function messageDetails(message) {
  const data = decoded(message.payload);
  const shown = data.subarray(0, SHOWN_BYTES);
  const forms = { text: textOf(shown), json: asJson(textOf(data))?.slice(0, SHOWN_BYTES), hex: asHex(shown) };
  const first = ['json', 'text', 'hex'].find((key) => forms[key]);
  const body = make('pre.payload', { tabindex: '0' });
  const names = { text: t('payload.text'), json: 'JSON', hex: t('payload.hex') };
  const options = Object.keys(forms)
    .filter((key) => forms[key] || key === 'hex')
    .map((key) => [key, names[key]]);
  const choose = (key) => {
    body.textContent = forms[key];
    body.classList.toggle('hex', key === 'hex');
  };
  choose(first);
  const { userProperties = [], payloadBytes = data.length } = message;
  return make(
    'div.message',
    segments({ label: t('payload.form'), options, value: first, onchange: choose }),
    body,
    payloadBytes > shown.length && make('p.hint', t('payload.cut', { size: bytes(payloadBytes) })),
    facts(
      [
        [t('topic'), message.topic && make('code', visibleTopic(message.topic))],
        [t('rollout.device'), topicDeviceLink(message.topic)],
        [t('publisher'), message.publisherName || (message.publisherId && nameText(message.publisherId))],
        ['Client ID', message.clientId],
        [t(message.retain ? 'message.published' : 'message.received'), message.at && exact(message.at)],
        [t('message.size'), bytes(payloadBytes)],
        ['QoS', message.qos?.toString()],
        [t('message.retained'), message.retain && t('yes')],
        [t('message.content_type'), message.contentType],
        [t('message.response_topic'), message.responseTopic],
        [t('message.correlation'), message.correlationData && asHex(decoded(message.correlationData)).slice(6)],
        [t('message.expires'), message.expiresInS > 0 && `${message.expiresInS} s`],
        ...userProperties.map(({ name, value }) => [name, value]),
      ].filter(([, value]) => value),
    ),
  );
}
