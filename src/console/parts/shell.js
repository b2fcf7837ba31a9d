// What stands around every page: the way to the others, who is signed in, language and theme.

import {
  caller,
  clusterName,
  mayAdminister,
  mayReadAudit,
  mayReadMessagesInAnyFolder,
  maySeeCluster,
  maySeeFleet,
} from '../caller.js';
import { fill, make } from '../dom.js';
import { LANGUAGES, choose, language, t } from '../i18n.js';
import { go } from '../router.js';
import { signOut } from '../tabs.js';
import { banner } from './banner.js';
import { icon } from './icons.js';

const THEME = 'rookery.theme';
const THEMES = ['auto', 'light', 'dark'];

/** Takes the theme that was chosen before. */
export function useTheme(theme = localStorage.getItem(THEME) ?? 'auto') {
  document.documentElement.dataset.theme = theme;
  localStorage.setItem(THEME, theme);
}

function nextTheme(button) {
  const { theme } = document.documentElement.dataset;
  useTheme(THEMES[(THEMES.indexOf(theme) + 1) % THEMES.length]);
  button.title = themeText();
  button.setAttribute('aria-label', themeText());
}

const themeText = () => t(`theme.${document.documentElement.dataset.theme}`);

/** The menu's groups, each with the pages that the caller may open. The first group has no heading. */
function pages() {
  if (!maySeeFleet()) return [['', [['audit', 'audit', true]]]];
  const groups = {
    '': [['', 'overview', true]],
    fleet: [
      ['devices', 'devices', true],
      ['alarms', 'alarms', true],
      ['rollouts', 'rollouts', mayReadMessagesInAnyFolder()],
      ['registries', 'registries', true],
      ['brokers', 'brokers', true],
    ],
    data: [
      ['messages', 'messages', mayReadMessagesInAnyFolder()],
      ['topics', 'topics', mayReadMessagesInAnyFolder()],
      ['routes', 'routes', true],
      ['outputs', 'outputs', true],
    ],
    clients: [
      ['sessions', 'sessions', true],
      ['trace', 'trace', mayReadMessagesInAnyFolder()],
      ['groups', 'groups', true],
      ['refused', 'refused', maySeeCluster()],
    ],
    security: [
      ['certificates', 'certificates', true],
      ['access', 'access', mayAdminister()],
      ['identities', 'identities', mayAdminister()],
      ['audit', 'audit', mayReadAudit()],
    ],
    system: [
      ['cluster', 'cluster', maySeeCluster()],
      ['usage', 'usage', true],
    ],
  };
  return Object.entries(groups).map(([group, entries]) => [group, entries.filter(([, , allowed]) => allowed)]);
}

/** @param {[string, [string, string, boolean][]]} group */
function menuGroup([group, entries]) {
  const title = group ? t(`nav.group.${group}`) : undefined;
  const items = entries.map(([path, name]) =>
    make('li', make('a', { href: `#/${path}`, 'data-page': path }, icon(name), t(`nav.${name}`))),
  );
  return make('li', title && make('p', { 'aria-hidden': 'true' }, title), make('ul', { 'aria-label': title }, items));
}

/** The language switch, also for the page that signs in. */
export const languageSwitch = () =>
  make(
    'select.quiet',
    { 'aria-label': t('language'), value: language, onchange: (event) => choose(event.target.value) },
    Object.entries(LANGUAGES).map(([tag, name]) => make('option', { value: tag, lang: tag }, name)),
  );

/** The switch between light, dark, and what the system has. */
export function themeSwitch() {
  const button = make(
    'button.quiet',
    { title: themeText(), 'aria-label': themeText(), onclick: () => nextTheme(button) },
    icon('theme'),
  );
  return button;
}

/** Builds the frame. Answers with the place for pages, and with what shows another caller. */
export function frame(shell) {
  const links = make('ul');
  const who = make('div.who');
  const nav = make('nav', { id: 'nav', 'aria-label': t('nav') }, links);
  const menu = make(
    'button.quiet.menu',
    { 'aria-controls': 'nav', 'aria-expanded': 'false', 'aria-label': t('nav') },
    icon('menu'),
  );
  const open = (isOpen) => {
    menu.setAttribute('aria-expanded', String(isOpen));
    shell.classList.toggle('open', isOpen);
  };
  menu.addEventListener('click', () => open(!shell.classList.contains('open')));
  const main = make('main', { id: 'main' });
  const skip = (event) => {
    // The hash is the address of the page.
    event.preventDefault();
    main.querySelector('h1')?.focus();
  };
  const brand = make(
    'a.brand',
    { href: '#/' },
    make('img', { src: '/console/icon.svg', alt: '', width: '26', height: '26' }),
    'Rookery',
  );
  const name = make('p.cluster-name');
  shell.replaceChildren(
    make('a.skip', { href: '#main', onclick: skip }, t('skip')),
    make('header', brand, name, maySeeFleet() && searchBox(), menu, nav, who),
    make('div.page', banner(), main),
  );
  let current = '';
  const mark = () => {
    for (const each of nav.querySelectorAll('a')) {
      if (each.dataset.page === current) each.setAttribute('aria-current', 'page');
      else each.removeAttribute('aria-current');
    }
  };
  addEventListener('arrived', ({ detail }) => {
    open(false);
    current = detail;
    mark();
  });
  const showCaller = () => {
    fill(links, pages().map(menuGroup));
    fill(who, signedIn());
    fill(name, clusterName && [make('span.silent', `${t('nav.cluster')}: `), clusterName]);
    mark();
  };
  showCaller();
  return { main, showCaller };
}

/** Searches only on Enter, because a search can scan the fleet. */
function searchBox() {
  const input = make('input', {
    type: 'search',
    placeholder: t('search'),
    title: t('search.label'),
    'aria-label': t('search.label'),
    maxlength: '256',
    autocomplete: 'off',
    autocapitalize: 'off',
    spellcheck: 'false',
  });
  /** @param {SubmitEvent} event */
  const onsubmit = (event) => {
    event.preventDefault();
    if (!input.value.trim()) return;
    input.blur();
    go('search', { q: input.value.trim() });
  };
  return make('form.finder', { role: 'search', onsubmit }, icon('search'), input);
}

function signedIn() {
  return [
    make('p', make('span.strong.cut', caller.name || caller.id), make('span.soft', t(`role.${caller.role}`))),
    make(
      'div',
      languageSwitch(),
      themeSwitch(),
      make('button.quiet', { title: t('sign_out'), 'aria-label': t('sign_out'), onclick: signOut }, icon('leave')),
    ),
  ];
}
