// Previews an alarm rule with a sequence of messages.

import { encodedText } from '../bytes.js';
import { make } from '../dom.js';
import { t } from '../i18n.js';
import { alarmDetails, alarmState } from './alarms.js';
import { field, mistake } from './form.js';

/** @typedef {{atS: number, state: string, key: string, labels: Record<string, string>, values: string}} AlarmChange */

const EXAMPLE = '0 {"celsius": 83}\n300 {"celsius": 70}';
const LINE = /^(\d+(?:\.\d+)?)(?:\s+(.*))?$/;

/** The input, and the function that gives the message of a preview request: the sequence if there is one. */
export function sequenceInput() {
  const control = make('textarea', { rows: 4, spellcheck: 'false', placeholder: EXAMPLE });
  const node = field({ label: t('alarm.sequence'), name: 'sequence', hint: t('alarm.sequence_hint'), control });
  /** @param {string} payload in Base64 */
  const orPayload = (payload) => {
    const lines = node.hidden ? [] : String(control.value).split('\n');
    const sequence = lines.flatMap((line, index) => {
      if (!line.trim()) return [];
      const found = LINE.exec(line.trim());
      if (!found) throw mistake('sequence', t('alarm.sequence_error', { line: index + 1 }));
      return [{ atS: Number(found[1]), payload: encodedText(found[2] ?? '') }];
    });
    return sequence.length > 0 ? { sequence } : { payload };
  };
  return { node, orPayload };
}

/** @param {AlarmChange[]} changes */
export function changeList(changes) {
  if (changes.length === 0) return make('p.strong', t('alarm.no_changes'));
  const rows = changes.map(({ atS, state, key, labels, values }) =>
    make(
      'li',
      make('div', make('p', alarmState({ state }), key && [' ', make('code', key)]), alarmDetails({ labels, values })),
      make('span.soft', t('alarm.at', { seconds: atS })),
    ),
  );
  return make('ol.rows', { 'aria-label': t('alarm.changes') }, rows);
}
