// Two ways to try an output without sending anything: whether its target is ready, and what it makes of a message.

import { exchange, trial } from '../api.js';
import { encodedText } from '../bytes.js';
import { fill, make } from '../dom.js';
import { t } from '../i18n.js';
import { parse } from '../json.js';
import { changeList, sequenceInput } from './alarm_preview.js';
import { fieldsText } from './alarms.js';
import { openDialog } from './dialog.js';
import { field, form } from './form.js';
import { failure } from './notice.js';
import { outputPath } from './outputs.js';

/** @typedef {import('./outputs.js').Output} Output */
/** @typedef {{node: string, ok: boolean, step: string, problem: string, isFailing?: boolean}} NodeTest */
/** @typedef {{name: string, ignored: string}} Child */
/**
 * @typedef {object} Preview
 * @property {string[]} records
 * @property {Child[]} [children]
 * @property {string[]} [topics]
 * @property {import('./alarm_preview.js').AlarmChange[]} [changes] only for an alarm rule
 * @property {string[]} [settingWarnings]
 * @property {string} skipped
 * @property {string} error
 * @property {string[]} missingKeys
 */

const RECORDS_SHOWN = 20;

/** @param {Output} output */
export function testOutput(output) {
  const place = make('div', { role: 'status' }, make('p.waiting', make('span.pulse'), t('output.testing')));
  // A target can pass the test and still reject messages, which the test does not send.
  const isFailing = output.status.state === 'retrying';
  const failing = isFailing && make('p.warning', t('output.test_failing', { problem: output.status.problem }));
  const content = make('div.stack.output', make('p.soft', t('output.test_text')), failing, place);
  openDialog(t('output.test_title', { name: output.name }), () => content, { wide: true });
  trial(`${outputPath(output)}:test`, {})
    .then(({ nodes }) => nodes.map((/** @type {NodeTest} */ test) => nodeRow({ ...test, isFailing })))
    .then((rows) => fill(place, make('ul.rows', rows)))
    .catch((error) => fill(place, failure(error)));
}

/** @param {NodeTest} test */
export function nodeRow({ node, ok, step, problem, isFailing }) {
  const verdict = ok ? t('output.test_ok') : t('output.test_failed', { step });
  const level = isFailing ? 'warn' : 'good';
  const line = [make(`span.dot.${ok ? level : 'bad'}`), make('span.strong', node), ' ', verdict];
  return make('li', make('div', line, problem && make('p.soft', problem)));
}

/**
 * A topic that a filter takes.
 * @param {string} filter
 */
const exampleOf = (filter) => filter.replace(/\/#$/, '').replace(/[+#]/g, 'example');

/**
 * Requests a preview. The numbers in the fields of alarms keep their digits.
 * @param {string} path of the output
 * @param {object} body
 * @param {boolean} isAlarm
 * @returns {Promise<Preview>}
 */
export async function requestPreview(path, body, isAlarm) {
  const text = await exchange('POST', `${path}:preview`, { body });
  const { changes, ...preview } = JSON.parse(text);
  if (!isAlarm) return preview;
  const exact = parse(text).get('changes');
  /** @type {(change: object, index: number) => object} */
  const withValues = (change, index) => ({ ...change, values: fieldsText(exact[index].get('fields')) });
  return { ...preview, changes: changes.map(withValues) };
}

/** @param {Output} output */
export function previewOutput(output) {
  const place = make('div.stack', { role: 'status' });
  const [sequence, isAlarm] = [sequenceInput(), Boolean(output.alarm)];
  sequence.node.hidden = !isAlarm;
  /** @param {{topic: string, publisher: string, payload: string}} values */
  const act = async ({ topic, publisher, payload }) => {
    place.replaceChildren();
    const message = { topic, publisher: publisher.trim(), ...sequence.orPayload(encodedText(payload)) };
    fill(place, previewResult(await requestPreview(outputPath(output), message, isAlarm)));
  };
  const topic = make('input', {
    type: 'text',
    value: exampleOf(output.topics[0] ?? ''),
    placeholder: '$devices/pump-1/events',
    autocomplete: 'off',
    spellcheck: 'false',
  });
  const payload = make('textarea', { rows: '4', spellcheck: 'false', placeholder: '{"temperature": 21.5}' });
  const question = form(
    { action: t(isAlarm ? 'editor.preview' : 'output.preview_show'), act, cancel: undefined },
    field({ label: t('topic'), name: 'topic', hint: t('output.preview_topic'), control: topic }),
    field({ label: t('publisher'), name: 'publisher', hint: t('publisher.hint') }),
    field({ label: t('payload'), name: 'payload', hint: undefined, control: payload }),
    sequence.node,
  );
  question.addEventListener('input', () => fill(place));
  const content = make('div.stack.output', make('p.soft', t('output.preview_text')), question, place);
  openDialog(t('output.preview_title', { name: output.name }), () => content, { wide: true });
}

/** @param {Child} child */
const childLine = ({ name, ignored }) =>
  ignored
    ? make('p.warning', t('output.child_ignored', { name, reason: ignored }))
    : make('p', t('output.child_published', { name }));

/**
 * Records are shown as they are: laying JSON out anew would round its large integers.
 * @param {Preview} preview
 */
export const previewResult = ({
  records, children = [], topics = [], changes, settingWarnings, skipped, error, missingKeys,
}) => [
  settingWarnings?.map((warning) => make('p.warning', warning)),
  error && make('p.failure', t('output.preview_dead', { error })),
  skipped && make('p.warning', t('output.preview_skipped', { reason: skipped })),
  changes && changeList(changes),
  records.length > 0 && make('p.strong', t('output.records', { n: records.length })),
  records.slice(0, RECORDS_SHOWN).flatMap((record, index) => [
    children[index] && childLine(children[index]),
    topics[index] && make('p', t('output.republished', { topic: topics[index] })),
    make('pre.payload', { tabindex: '0' }, record),
  ]),
  records.length > RECORDS_SHOWN && make('p.hint', t('sessions.more', { n: RECORDS_SHOWN })),
  missingKeys.length > 0 &&
    make(
      'div.warning',
      make('p', t('output.missing_keys')),
      missingKeys.map((key) => make('p', make('code', key))),
    ),
];
