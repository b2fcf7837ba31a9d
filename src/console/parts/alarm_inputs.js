// The inputs of the output editor that only an alarm rule has.

import { make } from '../dom.js';
import { t } from '../i18n.js';
import { inputName, take } from './output_settings.js';
import { pairs } from './pairs.js';

/** @typedef {import('./output_settings.js').Input} Input */

/** An order comparison that reads the payload. */
const THRESHOLD = /\b(json|item)\b[^&|]*[<>]|[<>][^&|]*\b(json|item)\b/;

/**
 * @param {import('./output_settings.js').Inputs} inputs
 * @returns {{condition: Input[], options: Input[]}}
 */
export function alarmInputs(inputs) {
  const raise = { label: t('alarm.raise_when'), hint: t('alarm.raise_hint'), example: 'json.celsius > 80' };
  const clear = { label: t('alarm.clear_when'), hint: t('alarm.clear_hint'), example: 'json.celsius < 75' };
  const example = inputs.remaining.alarm?.key === '' ? t('alarm.key_empty') : 'json.probe';
  const labels = pairs({
    legend: t('alarm.labels'),
    name: inputName('alarm.labels'),
    hint: t('alarm.labels_hint'),
    names: t('alarm.label_name'),
    values: t('editor.expression'),
    entries: take(inputs.remaining, 'alarm.labels'),
    add: t('alarm.add_label'),
  });
  return {
    condition: [
      inputs.text('alarm.raise', raise, 1),
      inputs.text('alarm.clear', clear, 1),
      inputs.text('alarm.for', { label: t('alarm.for'), hint: t('alarm.for_hint'), example: '2m' }),
      inputs.select('alarm.severity', { label: t('alarm.severity') }, ['info', 'warning', 'critical']),
    ],
    options: [
      inputs.text('alarm.key', { label: t('alarm.key'), hint: t('alarm.key_hint'), example }),
      inputs.text('alarm.time', { label: t('alarm.time'), hint: t('alarm.time_hint'), example: 'json.time' }),
      { path: 'alarm.labels', node: labels.node, read: labels.checked },
    ],
  };
}

/**
 * Warns while `when` looks like a threshold, which would hide the messages that clear the alarm.
 * @param {Input} when
 */
export function thresholdWarning(when) {
  const node = make('p.warning', { role: 'status' }, t('alarm.when_threshold'));
  const update = () => {
    node.hidden = !THRESHOLD.test(String(when.read() ?? ''));
  };
  when.node.addEventListener('input', update);
  update();
  return node;
}
