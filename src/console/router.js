// Addresses are in the hash, so that pages can be linked and the back button works.

import { fill, make } from './dom.js';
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
  history.replaceState(null, '', link(path, query));
}

function here() {
  const [path, query] = location.hash.replace(/^#\/?/, '').split('?');
  return { segments: path.split('/').filter(Boolean).map(decodeURIComponent), query: new URLSearchParams(query) };
}

let routes;
let main;
let leaving = new AbortController();

/**
 * Shows the page of the address from now on. A page is a function that answers with its element when it has its data, so
 * the one before stays until then and nothing jumps. Its signal ends with it.
 */
export function start(table, element) {
  [routes, main] = [table, element];
  addEventListener('hashchange', show);
  return show();
}

/** Shows the page of the address anew. */
export async function show() {
  leaving.abort();
  leaving = new AbortController();
  const { signal } = leaving;
  closeDialogs();
  const { segments, query } = here();
  const page = routes[segments[0] ?? ''];
  main.setAttribute('aria-busy', 'true');
  let content;
  try {
    content = page ? await page({ id: segments[1], name: segments[2], query, signal }) : lost();
  } catch (error) {
    if (signal.aborted) return;
    content = make(
      'section',
      make('h1', t('error.page')),
      failure(error),
      make('button.button', { onclick: show }, t('again')),
    );
  }
  if (signal.aborted) return;
  fill(main, content);
  main.removeAttribute('aria-busy');
  arrive(segments[0] ?? '');
}

function lost() {
  return make('section', make('h1', t('error.no_page')), make('p', make('a', { href: '#/' }, t('nav.overview'))));
}

function arrive(section) {
  const heading = main.querySelector('h1');
  document.title = `${heading.textContent} · Rookery`;
  heading.tabIndex = -1;
  heading.focus({ preventScroll: true });
  scrollTo(0, 0);
  dispatchEvent(new CustomEvent('arrived', { detail: section }));
}
