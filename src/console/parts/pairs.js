// Names with values that are edited together, such as labels and aliases.

import { make } from '../dom.js';
import { t } from '../i18n.js';
import { mistake } from './form.js';
import { icon } from './icons.js';

/**
 * Rows with a name and a value each. `values()` gives them as an object; `checked()` too, and throws if that would
 * lose a row.
 */
export function pairs({ legend, name, hint, names, values: pairLabels, entries, add }) {
  const rows = make('div.pairs');
  const shown = new Map();
  const removeRow = (row) => {
    row.remove();
    // A preview of the form must follow.
    rows.dispatchEvent(new Event('input', { bubbles: true }));
  };
  const addRow = (key = '', value = '') => {
    const row = make(
      'div.pair',
      make('input', {
        type: 'text',
        'aria-label': names,
        placeholder: names,
        value: key,
        autocomplete: 'off',
        spellcheck: 'false',
      }),
      make('input', {
        type: 'text',
        'aria-label': pairLabels,
        placeholder: pairLabels,
        value,
        autocomplete: 'off',
        spellcheck: 'false',
      }),
      make('button.quiet', { 'aria-label': t('remove'), onclick: () => removeRow(row) }, icon('close')),
    );
    row.querySelectorAll('input').forEach((input, at) => shown.set(input, { as: input.value, text: [key, value][at] }));
    rows.append(row);
    return row;
  };
  for (const [key, value] of Object.entries(entries ?? {})) addRow(key, value);
  const node = make(
    'fieldset.field',
    { 'data-field': name },
    make('legend', legend),
    rows,
    make('button.button.small', { onclick: () => addRow().querySelector('input').focus() }, add),
    hint && make('p.hint', hint),
    make('p.error', { role: 'alert' }),
  );
  // What nobody has touched stays as it is, also with spaces at its ends or a line break, which a field cannot hold.
  const text = (input) => (shown.get(input)?.as === input.value ? shown.get(input).text : input.value.trim());
  const all = () => [...rows.children].map((row) => [...row.querySelectorAll('input')].map(text));
  const values = () => Object.fromEntries(all().filter(([key]) => key));
  const checked = () => {
    if (all().some(([key, value]) => !key && value)) throw mistake(name, t('pairs.no_name'));
    const keys = all().map(([key]) => key);
    const twice = keys.find((key, place) => key && keys.indexOf(key) < place);
    if (twice) throw mistake(name, t('pairs.twice', { name: twice }));
    return values();
  };
  return { node, values, checked };
}

/** Labels as people read them. */
export const labels = (entries) =>
  make(
    'span.labels',
    Object.entries(entries ?? {}).map(([key, value]) => make('span.label', `${key}=${value}`)),
  );
