// The beginning: sign in, build the frame, show the page of the address.
//
// In reading order: `dom` (elements), `i18n` and `format` (words and numbers), `json` and `csv` (documents and tables),
// `api` (calls), `caller` (what the role allows), `tabs` (sharing a sign-in), `freshness` (the age of the data),
// `router` (addresses), `parts/` (what pages share), `pages/` (one for each entry of the navigation).

import { events, keptToken } from './api.js';
import { caller, callerIdentity, maySeeFleet, signIn } from './caller.js';
import { setPageError } from './freshness.js';
import { t } from './i18n.js';
import { KINDS, pathOf } from './kinds.js';
import { access } from './pages/access.js';
import { alarms } from './pages/alarms.js';
import { audit } from './pages/audit.js';
import { certificates } from './pages/certificates.js';
import { cluster } from './pages/cluster.js';
import { devicePage } from './pages/device.js';
import { devices } from './pages/devices.js';
import { groupPage } from './pages/group.js';
import { groups } from './pages/groups.js';
import { identities } from './pages/identities.js';
import { messages } from './pages/messages.js';
import { outputPage } from './pages/output.js';
import { outputEditor } from './pages/output_editor.js';
import { outputs } from './pages/outputs.js';
import { overview } from './pages/overview.js';
import { refused } from './pages/refused.js';
import { rolloutPage } from './pages/rollout.js';
import { rollouts } from './pages/rollouts.js';
import { routes } from './pages/routes.js';
import { search } from './pages/search.js';
import { sessions } from './pages/sessions.js';
import { spacePage } from './pages/space.js';
import { spaceList } from './pages/spaces.js';
import { topics } from './pages/topics.js';
import { trace } from './pages/trace.js';
import { usage } from './pages/usage.js';
import { untilDeleted } from './parts/deleted.js';
import { rolloutPath } from './parts/rollouts.js';
import { frame, useTheme } from './parts/shell.js';
import { start } from './router.js';
import { askForToken } from './sign_in.js';
import { continueLogin } from './sso.js';
import { connectTabs, inheritToken } from './tabs.js';

/** @type {(kind: string, page: {id: string, signal: AbortSignal}, build?: Function) => Promise<HTMLElement>} */
const entityPage = (kind, page, build = (inner) => spacePage(kind, inner)) =>
  untilDeleted(KINDS[kind].page, pathOf(kind, page.id), page, build);

const PAGES = {
  '': overview,
  devices: (page) => (page.id ? entityPage('device', page, devicePage) : devices(page)),
  registries: (page) => (page.id ? entityPage('registry', page) : spaceList('registry', page)),
  brokers: (page) => (page.id ? entityPage('broker', page) : spaceList('broker', page)),
  rollouts: (page) =>
    page.name ? untilDeleted('rollouts', rolloutPath(page.id, page.name), page, rolloutPage) : rollouts(page),
  alarms,
  search,
  routes,
  messages,
  topics,
  sessions,
  trace,
  groups: (page) => (page.id ? groupPage(page) : groups(page)),
  outputs: (page) => {
    if (page.query.has('edit')) return outputEditor(page);
    return page.name ? outputPage(page) : outputs(page);
  },
  refused,
  certificates,
  usage,
  cluster,
  access,
  identities,
  audit,
};

const shell = document.getElementById('shell');

/** Signs in with the token of this tab, or asks for one. */
async function enter() {
  await inheritToken();
  let reason = await continueLogin().catch((error) => t('sso.failed', { reason: error.message }));
  if (keptToken()) {
    try {
      await signIn(keptToken());
      return;
    } catch (error) {
      reason = error.status === 401 ? t('sign_in.stale') : error.message;
    }
  }
  await askForToken(shell, reason);
}

/** The page and its dialogs stay only if the same person returns with the same roles. */
async function enterAgain() {
  const before = callerIdentity();
  await askForToken(shell, t(caller.isLogin ? 'sso.ended' : 'sign_in.ended'));
  if (callerIdentity() === before) {
    showCaller();
    shell.hidden = false;
    return;
  }
  // Only a reload also drops what the modules have cached. Nothing may show while it is under way.
  document.body.replaceChildren();
  document.body.hidden = true;
  location.reload();
}

/** `/` goes to the search of the page, or to the search box. */
function searchByKey(event) {
  const isCommand = event.ctrlKey || event.metaKey || event.altKey;
  const isElsewhere = event.target.closest('input, textarea, select') || document.querySelector('dialog[open]');
  if (event.key !== '/' || isCommand || isElsewhere) return;
  event.preventDefault();
  const own = document.querySelector('main input[type=search]:not([hidden])');
  (own ?? document.querySelector('[role=search] input'))?.focus();
}

/**
 * Whatever the layout has cut off shows its whole text on hover.
 * @param {PointerEvent} event
 */
function titleCutText({ target }) {
  for (let node = target; node instanceof HTMLElement; node = node.parentElement) {
    if ('isCut' in node.dataset) node.removeAttribute('title');
    if (node.title) return;
    if (node.scrollWidth <= node.clientWidth || getComputedStyle(node).textOverflow !== 'ellipsis') continue;
    node.dataset.isCut = '';
    node.title = node.innerText.trim();
    return;
  }
}

useTheme();
await enter();
shell.hidden = false;
connectTabs();
addEventListener('unhandledrejection', ({ reason }) => reason?.name === 'AbortError' || setPageError(reason?.message));
const { main, showCaller } = frame(shell);
events.addEventListener('refused', enterAgain);
document.addEventListener('keydown', searchByKey);
document.addEventListener('pointerover', titleCutText);
if (!maySeeFleet() && !location.hash.startsWith('#/audit')) history.replaceState(null, '', '#/audit');
await start(maySeeFleet() ? PAGES : { '': audit, audit }, main);
