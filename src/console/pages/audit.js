// Who has changed what. The records of one call, such as those of `rookery apply`, are one row.

import { get } from '../api.js';
import { folderText, maySeeFleet } from '../caller.js';
import { fill, make } from '../dom.js';
import { when, zone } from '../format.js';
import { t } from '../i18n.js';
import { KINDS, countFolders, pageOf } from '../kinds.js';
import { ageNote } from '../parts/age.js';
import { field, form } from '../parts/form.js';
import { silent } from '../parts/log.js';
import { nameText } from '../parts/names.js';
import { failure } from '../parts/notice.js';
import { pager } from '../parts/pager.js';
import { keepingFocus } from '../parts/poll.js';
import { translatedAction } from '../parts/server_words.js';
import { empty, table } from '../parts/table.js';
import { link, note } from '../router.js';

/**
 * @typedef {object} Entry
 * @property {string} at
 * @property {string} eventType
 * @property {string} subjectId
 * @property {string} subjectName
 * @property {{issuer: string, subject: string, email: string}} [person]
 * @property {string} resourceId
 * @property {string} resourceName
 * @property {string} folderId
 * @property {string} requestId
 * @property {string} address
 * @property {string} error
 * @property {string} detail
 * @property {boolean} read
 * @property {number} code
 * @property {number} leftOut
 */
/** @typedef {{first: Entry[], deeds: Map<string, number>, count: number, failed: number, isOpen?: boolean}} Call */
/** @typedef {{token: string, skip: number}} Place A page may begin within an answer. */

const [ROWS, READ_MAX, READS_MAX, FOLDED_SHOWN] = [50, 1000, 200, 10];
const FILTERS = ['subjectId', 'resourceId', 'eventType', 'since', 'until', 'failed', 'looks', 'requestId'];
const START = { token: '', skip: 0 };

/** @param {{query: URLSearchParams, signal: AbortSignal, kept: {trail?: Place[]}}} page */
export async function audit({ query, signal, kept }) {
  let wanted = Object.fromEntries(FILTERS.map((key) => [key, query.get(key) ?? '']));
  const [list, foot] = [make('div.stack.audit'), make('div')];
  let reading = new AbortController();
  /** @param {Place[]} trail */
  const show = async (trail) => {
    kept.trail = trail;
    reading.abort();
    reading = new AbortController();
    const both = AbortSignal.any([signal, reading.signal]);
    const pages = readPage(wanted, trail.at(-1), both);
    /** @param {IteratorResult<Found, Found>} step */
    const draw = ({ value: { calls, next, silentNodes }, done }) => {
      const content = calls.length ? table(t('nav.audit'), columns(), calls) : done && empty(t('audit.none'), '');
      const age = ageNote(() => turn([START]));
      fill(list, age, silentNodes.length > 0 && make('ul', silent(silentNodes)), content);
      keepingFocus(() => fill(foot, done ? pager(trail, next, turn) : make('p.hint', t('audit.reading'))));
      return done;
    };
    // The page is there with the first answer; a call with thousands of records is counted meanwhile.
    const rest = async () => {
      while (!draw(await pages.next()));
    };
    if (!draw(await pages.next())) rest().catch(fail);
  };
  /** @param {Error} error */
  const fail = (error) => error.name !== 'AbortError' && fill(foot, failure(error));
  /** @type {(trail: Place[]) => Promise<unknown>} */
  const turn = (trail) => show(trail).then(() => scrollTo(0, 0), fail);
  /** @param {Record<string, string>} values */
  const act = (values) => {
    wanted = { ...values, requestId: wanted.requestId };
    note('audit', wanted);
    return show([START]);
  };
  /** @type {(name: string, label: string, more?: object) => HTMLElement} */
  const filter = (name, label, more) => field({ label, name, value: wanted[name], ...more });
  const failed = make('input', { type: 'checkbox', name: 'failed', value: 'true', checked: Boolean(wanted.failed) });
  const looks = make('input', { type: 'checkbox', name: 'looks', value: 'true', checked: Boolean(wanted.looks) });
  const filters = form(
    { action: t('audit.find'), act },
    filter('subjectId', t('audit.subject'), { placeholder: t('audit.name_or_id') }),
    filter('resourceId', t('audit.resource'), { placeholder: t('audit.name_or_id') }),
    filter('eventType', t('action'), { placeholder: translatedAction('delete device') }),
    filter('since', t('audit.since'), { type: 'datetime-local', hint: t('time.zone', { zone: zone() }) }),
    filter('until', t('audit.until'), { type: 'datetime-local', hint: t('time.zone', { zone: zone() }) }),
    make('label.check', failed, t('audit.failed')),
    make('label.check', looks, t('audit.looks')),
  );
  filters.classList.add('filters');
  await countFolders(signal);
  await show(kept.trail ?? [START]);
  return make(
    'section',
    make('h1', t('nav.audit')),
    make('p.lead', t('audit')),
    filters,
    wanted.requestId && make('p', t('audit.one_call'), ' ', make('a', { href: link('audit') }, t('audit.all_calls'))),
    list,
    foot,
  );
}

/** @typedef {{calls: Call[], next?: Place, silentNodes: string[]}} Found */

/**
 * Yields what it has so far, and returns the whole page.
 * @param {Record<string, string>} wanted
 * @param {Place} place
 * @param {AbortSignal} signal
 * @returns {AsyncGenerator<Found, Found>}
 */
async function* readPage(wanted, { token, skip }, signal) {
  const [since, until] = [wanted.since, wanted.until].map((time) =>
    Date.parse(time) ? new Date(time).toISOString() : '',
  );
  const filters = { ...wanted, looks: '', since, until, eventType: wanted.eventType.trim().match(/^[\w.]*/)[0] };
  // Every page of a device leaves some reads.
  const withoutReads = !wanted.looks && !wanted.eventType && !wanted.requestId;
  /** @type {Map<unknown, Call>} */
  const calls = new Map();
  for (let reads = 1; ; reads += 1) {
    const limit = reads === 1 ? Math.min(skip + ROWS, READ_MAX) : READ_MAX;
    /** @type {{records: Entry[], nextPageToken: string, silentNodes: string[]}} */
    const answer = await get('/rookery/v1/auditRecords', { ...filters, withoutReads, limit, pageToken: token }, signal);
    /** @type {(next?: Place) => Found} */
    const found = (next) => ({ calls: [...calls.values()], next, silentNodes: answer.silentNodes });
    let last;
    for (const [at, record] of answer.records.entries()) {
      if (at < skip) continue;
      if (!isDeed(record.eventType, wanted.eventType)) continue;
      const key = record.requestId && !wanted.requestId ? `${record.subjectId} ${record.requestId}` : record;
      if (!calls.has(key) && calls.size === ROWS) return found({ token, skip: at });
      if (!calls.has(key)) calls.set(key, { first: [], deeds: new Map(), count: 0, failed: 0 });
      last = calls.get(key);
      last.count += 1;
      last.failed += record.code ? 1 : 0;
      last.deeds.set(record.eventType, (last.deeds.get(record.eventType) ?? 0) + 1);
      if (last.first.length < FOLDED_SHOWN) last.first.push(record);
    }
    [token, skip] = [answer.nextPageToken, 0];
    if (!token) return found();
    if ((calls.size === ROWS && last?.count === 1) || reads === READS_MAX) return found({ token, skip });
    yield found();
  }
}

/**
 * `CreateDevice` or `TokenService.Create` as words.
 * @param {string} eventType
 */
const deed = (eventType) =>
  eventType
    .replace(/(\w+)Service\.(?!Logout)([A-Z][a-z]+)$/, '$2$1')
    .split('.')
    .at(-1)
    .replace(/(?<=[a-z])[A-Z]/g, ' $&')
    .toLowerCase();

/** @param {string} eventType */
const deedText = (eventType) => translatedAction(deed(eventType));

/**
 * People search by the words that they see. The server knows only the event type, so it filters by the first word,
 * if that is English.
 * @param {string} eventType
 * @param {string} words
 */
function isDeed(eventType, words) {
  const wanted = words.trim().toLowerCase().replace(/\s+/g, ' ');
  return [deed(eventType), deedText(eventType), eventType].some((text) => text.toLowerCase().includes(wanted));
}

/**
 * The second line of a cell, which tells apart what has the same name.
 * @param {unknown[]} parts
 */
const remark = (...parts) => parts.some(Boolean) && make('p.hint', parts.filter(Boolean).join(' · '));

/**
 * What a record is about; with a link if there is a page for it.
 * @param {Entry} record
 */
function resource({ eventType, resourceId, resourceName, folderId }) {
  if (!maySeeFleet(folderId)) return make('code', { title: resourceId }, resourceName || resourceId);
  const words = deed(eventType).replace(/ (command|twin)$/, ' device');
  const kind = Object.keys(KINDS).find((each) => words.includes(each));
  const id = make('code', { title: resourceId }, resourceName || nameText(resourceId));
  const owned = resourceId.includes('/') && words.match(/ (rollout|output)$/)?.[1];
  if (owned) return make('a', { href: link(`${owned}s/${resourceId}`) }, id);
  return kind && resourceId ? make('a', { href: pageOf(kind, resourceId) }, id) : id;
}

/** @param {Call} call */
function subjectCell({ first: [{ subjectName, subjectId, person }] }) {
  const identity = person && [person.issuer, person.subject, person.email].filter((it) => it && it !== subjectName);
  const name = subjectName || subjectId || t('audit.unknown');
  const signedInAs = identity && make('span.soft', ` (${identity.join(', ')})`);
  return make('div', name, signedInAs, remark(subjectName && subjectId));
}

/** @param {Call} call */
const actionCell = ({ deeds, count }) =>
  [...deeds].map(([it, n]) => (count > 1 ? t('audit.times', { what: deedText(it), n }) : deedText(it))).join(', ');

/** @param {Call} call */
function resourceCell(call) {
  const { first, count } = call;
  const [{ resourceId, resourceName, folderId, detail, read }] = first;
  const scope = remark(resourceName && resourceName !== resourceId && resourceId, folderText(folderId), detail);
  if (count === 1) return (resourceId || scope) && make('div', resourceId && resource(first[0]), scope);
  const all = link('audit', { requestId: first[0].requestId });
  return make(
    'details',
    { open: call.isOpen, ontoggle: (/** @type {ToggleEvent} */ event) => (call.isOpen = event.newState === 'open') },
    make('summary', t(read ? 'audit.folded_reads' : 'audit.folded', { n: count })),
    first.map((it) =>
      make('p', deedText(it.eventType), ' ', resource(it), ' ', it.detail, it.error && `: ${it.error}`),
    ),
    count > first.length && make('a.link', { href: all }, t('audit.show_all', { n: count })),
  );
}

/** @param {Call} call */
function resultCell({ first: [{ error, leftOut }], count, failed }) {
  if (!failed) return t('audit.succeeded');
  const omitted = leftOut > 0 && remark(t('audit.left_out', { n: leftOut }));
  return make('div', make('span.failed', count > 1 ? t('batch.failed', { n: failed }) : error), omitted);
}

/** @returns {{title: string, kind?: string, cell: (call: Call) => unknown}[]} */
const columns = () => [
  { title: t('audit.time'), kind: 'plain.whole.soft', cell: ({ first }) => when(first[0].at) },
  { title: t('audit.subject'), cell: subjectCell },
  { title: t('action'), kind: 'plain.strong', cell: actionCell },
  { title: t('audit.resource'), cell: resourceCell },
  { title: t('audit.result'), cell: resultCell },
  { title: t('audit.address'), cell: ({ first }) => first[0].address },
];
