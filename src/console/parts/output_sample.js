// The message that the output editor previews: captured from live traffic, or typed.

import { follow } from '../api.js';
import { decoded, encodedText, sizeOf, textOf } from '../bytes.js';
import { fill, make } from '../dom.js';
import { bytes } from '../format.js';
import { t } from '../i18n.js';
import { sequenceInput } from './alarm_preview.js';
import { field } from './form.js';
import { failure } from './notice.js';

/**
 * @typedef {object} Captured
 * @property {string} topic
 * @property {string} payload in Base64
 * @property {string} contentType
 * @property {string} publisherId
 * @property {string} clientId
 * @property {boolean} retain
 * @property {{name: string, value: string}[]} userProperties
 */
/** @typedef {{spaceId: string, filters: string[]}} Source */

/**
 * A stored message that matches, or else the next one that is published.
 * @param {Source} source
 * @param {AbortSignal} signal
 * @returns {Promise<Captured | undefined>}
 */
async function nextMessage({ spaceId, filters: [filter, ...moreFilters] }, signal) {
  for await (const lines of follow('/rookery/v1/messages:follow', { spaceId, filter, moreFilters }, signal)) {
    const found = lines.find(({ message }) => message);
    if (found) return found.message;
  }
  return undefined;
}

/**
 * @param {() => Source} source where to capture
 * @param {() => void} preview
 * @param {AbortSignal} signal
 */
export function outputSample(source, preview, signal) {
  /** @type {Captured | undefined} */
  let captured;
  /** @type {AbortController | undefined} */
  let capturing;
  const status = make('div', { role: 'status' });
  /** @param {KeyboardEvent} event */
  const onkeydown = (event) => {
    if (event.key !== 'Enter') return;
    // Enter would otherwise save the output.
    event.preventDefault();
    preview();
  };
  const topic = make('input', { type: 'text', placeholder: '$devices/pump-1/events', spellcheck: 'false', onkeydown });
  const publisher = make('input', { type: 'text', spellcheck: 'false', onkeydown });
  const oninput = () => {
    if (captured) captured.payload = encodedText(payload.value);
    payload.placeholder = '';
  };
  const payload = make('textarea', { rows: 4, spellcheck: 'false', oninput });
  const sequence = sequenceInput();

  /** @param {Captured} message */
  const use = (message) => {
    captured = message;
    topic.value = message.topic;
    publisher.value = message.publisherId;
    payload.value = textOf(decoded(message.payload)) ?? '';
    payload.placeholder = t('editor.binary', { size: bytes(sizeOf(message.payload)) });
    preview();
  };
  const capture = async () => {
    capturing = new AbortController();
    button.textContent = t('editor.capture_stop');
    const filters = source().filters.join(', ');
    fill(status, make('p.waiting', make('span.pulse'), t('editor.capturing', { filters })));
    try {
      const message = await nextMessage(source(), AbortSignal.any([signal, capturing.signal]));
      fill(status);
      if (message) use(message);
    } catch (error) {
      fill(status, failure(error));
    } finally {
      capturing.abort();
      capturing = undefined;
      button.textContent = t('editor.capture');
    }
  };
  const onclick = () => (capturing ? capturing.abort() : capture());
  const button = make('button.button', { onclick }, t('editor.capture'));

  const nodes = [
    field({ label: t('topic'), name: 'topic', hint: t('output.preview_topic'), control: topic }),
    field({ label: t('publisher'), name: 'publisher', hint: t('publisher.hint'), control: publisher }),
    field({ label: t('payload'), name: 'payload', control: payload }),
    sequence.node,
    make('div.actions.start', button, make('button.button', { onclick: preview }, t('editor.preview'))),
    status,
  ];
  const read = () => ({
    topic: topic.value,
    publisher: publisher.value.trim(),
    clientId: captured?.clientId,
    ...sequence.orPayload(captured?.payload ?? encodedText(payload.value)),
    userProperties: captured?.userProperties,
    contentType: captured?.contentType,
    retained: captured?.retain,
  });
  return { nodes, read, sequenceNode: sequence.node };
}
