// One kind of warning or notice, with the affected clients.

import { make, withCode } from '../dom.js';
import { t } from '../i18n.js';
import { pageOf } from '../kinds.js';

/** @typedef {{subject: string, detail: string, node: string, entityKind: string, entityId: string}} WarningCase */
/** @typedef {{summary: string, advice: string, total: number, cases: WarningCase[]}} Warning */

/**
 * @param {Warning} warning
 * @param {HTMLElement} [mark] precedes the summary
 */
export function warningRow({ summary, advice, total, cases }, mark) {
  const more = total > cases.length && make('p.soft', withCode(t('warnings.more', { n: total - cases.length })));
  const title = make('p.strong', mark, summary);
  return make('li.tall', make('div', title, cases.map(affected), more, make('p.hint', withCode(advice))));
}

/** @param {WarningCase} warningCase */
function affected({ subject, detail, node, entityKind, entityId }) {
  const who = entityId ? make('a', { href: pageOf(entityKind, entityId) }, subject) : subject || node;
  return make('p', { lang: 'en' }, who && [who, ': '], detail, subject && node && make('span.soft', ` · ${node}`));
}
