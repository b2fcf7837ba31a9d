// Addresses are in the hash, so that pages can be linked and the back button works.

import { clusterName } from './caller.js';
import { fill, make } from './dom.js';
import { freshness, isOutdated, isUnreachable, setPageError } from './freshness.js';
import { t } from './i18n.js';
import { closeDialogs } from './parts/dialog.js';
import { failure } from './parts/notice.js';

/** The address of a page, such as `#/devices/are1?x=y`. */
export function link(path, query = {}) {
  const given = Object.entries(query).filter(([, value]) => value);
  const encoded = path.split('/').map(encodeURIComponent).join('/');
  return `#/${encoded}${given.length ? `?${new URLSearchParams(given)}` : ''}`;
}

/** Goes to a page. */
export function go(path, query) {
  const target = link(path, query);
  if (location.hash === target) show();
  else location.hash = target;
}

/** Writes down what a page shows now, without showing it again. */
export function note(path, query) {
  history.replaceState(history.state, '', link(path, query));
}

/** A typed address may have a `%` that escapes nothing. */
function decoded(segment) {
  try {
    return decodeURIComponent(segment);
  } catch {
    return segment;
  }
}

/** @type {Set<{question: string}>} */
const leaveWarnings = new Set();

/**
 * Asks before the user leaves the page, until the returned function is called.
 * @param {string} question
 */
export function warnBeforeLeaving(question) {
  const warning = { question };
  leaveWarnings.add(warning);
  return () => leaveWarnings.delete(warning);
}

/**
 * Asks before the user leaves a page on which they have edited this form, until `release` is called.
 * @param {HTMLFormElement} form
 * @param {AbortSignal} signal the page's signal
 */
export function guardDraft(form, signal) {
  let allowLeaving;
  const release = () => allowLeaving?.();
  form.addEventListener('input', () => (allowLeaving = warnBeforeLeaving(t('draft.leave'))), { once: true, signal });
  signal.addEventListener('abort', release);
  return { release };
}

/** @param {HashChangeEvent} event */
function navigate(event) {
  const [warning] = leaveWarnings;
  if (!warning || confirm(warning.question)) return show();
  // The page stays, so nobody else may hear that the user has left it.
  event.stopImmediatePropagation();
  return history.pushState(null, '', event.oldURL);
}

function here() {
  const [path, query] = location.hash.replace(/^#\/?/, '').split('?');
  return { segments: path.split('/').filter(Boolean).map(decoded), query: new URLSearchParams(query) };
}

let pages;
let main;
let leaving = new AbortController();

/** @typedef {{top: number, href?: string, kept: object}} Visit The scroll position, focused link and page's state. */

const VISITS_MAX = 50;
/** @type {Map<number, Visit>} */
const visits = new Map();
/** @type {Visit | undefined} */
let shownVisit;

/** Saves the user's place on the page that is shown, and returns the visit of the current history entry. */
function switchVisit() {
  if (shownVisit) Object.assign(shownVisit, { top: scrollY, href: main.querySelector('a:focus')?.hash });
  shownVisit = undefined;
  if (!history.state?.visit) history.replaceState({ visit: Math.random() }, '');
  const key = history.state.visit;
  if (!visits.has(key)) visits.set(key, { top: 0, kept: {} });
  if (visits.size > VISITS_MAX) visits.delete(visits.keys().next().value);
  return visits.get(key);
}

/** While the server is unreachable, the previous page must not stand in for the one that is loading. */
function showWaiting() {
  if (isUnreachable && main.hasAttribute('aria-busy')) fill(main, make('section', make('h1', t('fresh.waiting'))));
}

/**
 * Shows the page of the address from now on. A page is a function that answers with its element when it has its data, so
 * the one before stays until then and nothing jumps. Its signal ends with it. Whatever it puts into `kept` is there
 * again after Back.
 */
export function start(table, element) {
  [pages, main] = [table, element];
  addEventListener('hashchange', navigate, { capture: true });
  addEventListener('beforeunload', (event) => leaveWarnings.size > 0 && main.isConnected && event.preventDefault());
  addEventListener('retry', show);
  freshness.addEventListener('outdated', showWaiting);
  history.scrollRestoration = 'manual';
  return show();
}

/** Shows the page of the address anew. */
export async function show() {
  leaving.abort();
  leaving = new AbortController();
  const { signal } = leaving;
  closeDialogs();
  const visit = switchVisit();
  dispatchEvent(new Event('leaving'));
  setPageError('');
  const { segments, query } = here();
  const page = pages[segments[0] ?? ''];
  main.setAttribute('aria-busy', 'true');
  showWaiting();
  const failing = new AbortController();
  const context = { query, signal: AbortSignal.any([signal, failing.signal]), kept: visit.kept };
  let content;
  try {
    content = page ? await page({ id: segments[1], name: segments[2], ...context }) : lost();
  } catch (error) {
    if (signal.aborted) return;
    // Stops the refreshes of the parts that had loaded.
    failing.abort();
    freshness.addEventListener('outdated', () => isOutdated || show(), { signal });
    content = make(
      'section',
      make('h1', t('error.page')),
      failure(error),
      make(
        'div.actions.start',
        make('button.button', { onclick: show }, t('again')),
        segments.length > 1 && make('a.button', { href: link(segments[0]) }, t('error.to_list')),
      ),
    );
  }
  if (signal.aborted) return;
  fill(main, content);
  main.removeAttribute('aria-busy');
  arrive(segments[0] ?? '', visit);
}

function lost() {
  return make('section', make('h1', t('error.no_page')), make('p', make('a', { href: '#/' }, t('nav.overview'))));
}

function arrive(section, visit) {
  const heading = main.querySelector('h1');
  document.title = [clusterName, heading.textContent, 'Rookery'].filter(Boolean).join(' · ');
  heading.tabIndex = -1;
  const followed = visit.href && [...main.querySelectorAll('a')].find(({ hash }) => hash === visit.href);
  // The user may be typing the next search while this page loads.
  if (!document.activeElement.closest('[role=search]')) (followed || heading).focus({ preventScroll: true });
  scrollTo(0, visit.top);
  shownVisit = visit;
  dispatchEvent(new CustomEvent('arrived', { detail: section }));
}
