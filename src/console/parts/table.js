// Tables that become lists on narrow screens. Their roles are written down because such a list would lose them.

import { make } from '../dom.js';

/**
 * `columns` are `{title, cell(entry), kind}`; the kind `number` stands to the right, `main` is the name of the row,
 * `wide` is left out where there is little room, and `plain` says by itself what it is. `head` stands in
 * place of the title, and `sorted` says in which direction the rows follow the column.
 */
export function table(caption, columns, entries) {
  const head = columns.map(({ title, kind, head: content, sorted }) =>
    make(`th${kind ? `.${kind}` : ''}`, { role: 'columnheader', scope: 'col', 'aria-sort': sorted }, content ?? title),
  );
  return make(
    'table',
    { role: 'table', 'aria-label': caption },
    make('thead', { role: 'rowgroup' }, make('tr', { role: 'row' }, head)),
    make(
      'tbody',
      { role: 'rowgroup' },
      entries.map((entry) => row(columns, entry)),
    ),
  );
}

function row(columns, entry) {
  return make(
    'tr',
    { role: 'row' },
    columns.map(({ title, cell, kind }) =>
      make(`td${kind ? `.${kind}` : ''}`, { role: 'cell', 'data-title': title }, cell(entry)),
    ),
  );
}

/** What stands in place of a list that is empty: what it would show, and what to do. */
export const empty = (title, text, ...actions) =>
  make('div.empty', make('p.strong', title), text && make('p', text), actions);

/** Names and values, one below the other. */
export function facts(pairs) {
  const shown = pairs.filter(([, value]) => value !== undefined && value !== null && value !== '');
  return make(
    'dl.facts',
    shown.map(([name, value]) => make('div', make('dt', name), make('dd', value))),
  );
}
