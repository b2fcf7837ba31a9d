// Notices, such as dropped publishes. They may be intended, so the overview does not count them as problems.

import { make } from '../dom.js';
import { t } from '../i18n.js';
import { warningRow } from './warning_row.js';

/**
 * @param {import('./warning_row.js').Warning[]} notices missing if an older node has responded
 * @param {() => void} [showMore]
 */
export function noticesCard(notices = [], showMore) {
  const rows = notices.map((notice) => warningRow(notice, showMore));
  return rows.length > 0 && make('section.card.warnings', make('h2', t('notices')), make('ul.rows', rows));
}
