// One kind of warning or notice, with the affected clients.

import { mayAdminister, mayReadMessages, maySeeCluster } from '../caller.js';
import { make } from '../dom.js';
import { t } from '../i18n.js';
import { pageOf } from '../kinds.js';
import { link } from '../router.js';
import { advice } from './advice.js';
import { rolloutLink } from './rollouts.js';

/**
 * @typedef {object} WarningCase
 * @property {string} subject
 * @property {string} detail
 * @property {string} node
 * @property {string} entityKind
 * @property {string} entityId
 * @property {string} sessionId
 * @property {string} [rolloutName]
 * @property {string} [identitySource]
 * @property {boolean} [sharedSubscription]
 */
/** @typedef {{kind: string, summary: string, advice: string, total: number, cases: WarningCase[]}} Warning */

/**
 * @param {Warning} warning
 * @param {() => void} [showMore] loads the cases that are not listed
 * @param {HTMLElement} [mark] precedes the summary
 */
export function warningRow({ kind, summary, advice: text, total, cases }, showMore, mark) {
  const button = showMore && make('button.link', { onclick: showMore, 'data-key': kind }, t('topics.more'));
  const more = total > cases.length && make('p.soft', t('warnings.more', { n: total - cases.length }), ' ', button);
  const rows = cases.map((it) => affected(kind, it));
  return make('li.tall', make('div', make('p.strong', mark, summary), rows, more, make('p.hint', advice(text))));
}

/**
 * The page on which the user can inspect a case, if that is not the page of its subject.
 * @param {string} kind
 * @param {WarningCase} warningCase
 */
function detailPage(kind, { entityKind, entityId, sessionId, rolloutName, sharedSubscription }) {
  if (rolloutName) return mayReadMessages(entityId) && rolloutLink(entityId, rolloutName);
  if (sharedSubscription) return link(`groups/${sessionId}`);
  // A device's own page shows its sessions.
  if (sessionId) return entityKind !== 'device' && link('sessions', { view: kind === 'messages_dropped' && 'queues' });
  return {
    devices_silent: link('devices', { registryId: entityId, silent: 'true' }),
    certificates_expiring: link('devices', { registryId: entityId, where: 'certificate_expiring' }),
    quota_nearly_full: link('usage'),
    memory_pressure: link('usage'),
    rename_refused: link('cluster'),
    duplicate_node_name: link('cluster'),
    drain_rate_too_low: link('cluster'),
    anonymous_rejected: maySeeCluster() && link('refused'),
    issuer_unreachable: mayAdminister() && link('identities'),
    authenticator_unreachable: mayAdminister() && link('identities'),
  }[kind];
}

/**
 * @param {string} kind
 * @param {WarningCase} warningCase
 */
function affected(kind, warningCase) {
  const { subject, detail, node, entityKind, entityId } = warningCase;
  const href = detailPage(kind, warningCase);
  const who = entityId ? make(href ? 'a' : 'a.link', { href: pageOf(entityKind, entityId) }, subject) : subject || node;
  const what = href ? make('a.link', { href }, detail) : detail;
  return make('p', { lang: 'en' }, who && [who, ': '], what, subject && node && make('span.soft', ` · ${node}`));
}
