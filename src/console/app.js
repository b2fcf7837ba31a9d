// The beginning: sign in, build the frame, show the page of the address.
//
// In reading order: `dom` (elements), `i18n` and `format` (words and numbers), `json` and `csv` (documents and tables),
// `api` (calls), `caller` (what the role allows), `router` (addresses), `parts/` (what pages share), `pages/` (one for
// each entry of the navigation).

import { events, keptToken } from './api.js';
import { caller, signIn } from './caller.js';
import { t } from './i18n.js';
import { access } from './pages/access.js';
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
import { sessions } from './pages/sessions.js';
import { spacePage } from './pages/space.js';
import { spaceList } from './pages/spaces.js';
import { topics } from './pages/topics.js';
import { trace } from './pages/trace.js';
import { usage } from './pages/usage.js';
import { frame, useTheme } from './parts/shell.js';
import { go, start } from './router.js';
import { askForToken } from './sign_in.js';
import { continueLogin } from './sso.js';

const PAGES = {
  '': overview,
  devices: (page) => (page.id ? devicePage(page) : devices(page)),
  registries: (page) => (page.id ? spacePage('registry', page) : spaceList('registry', page)),
  brokers: (page) => (page.id ? spacePage('broker', page) : spaceList('broker', page)),
  rollouts: (page) => (page.name ? rolloutPage(page) : rollouts(page)),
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
  let reason = await continueLogin().catch((error) => t('sso.failed', { reason: error.message }));
  if (keptToken()) {
    try {
      await signIn(keptToken());
      shell.hidden = false;
      return;
    } catch (error) {
      reason = error.status === 401 ? t('sign_in.stale') : error.message;
    }
  }
  await askForToken(shell, reason);
}

/** `/` goes to the search of the page, or to that of the devices. */
function searchByKey(event) {
  const isCommand = event.ctrlKey || event.metaKey || event.altKey;
  const isElsewhere = event.target.closest('input, textarea, select') || document.querySelector('dialog[open]');
  if (event.key !== '/' || isCommand || isElsewhere) return;
  event.preventDefault();
  const search = document.querySelector('main input[type=search]:not([hidden])');
  if (search) search.focus();
  else go('devices', { find: '1' });
}

useTheme();
await enter();
const { main, showCaller } = frame(shell);
events.addEventListener('refused', () =>
  askForToken(shell, t(caller.isLogin ? 'sso.ended' : 'sign_in.ended')).then(showCaller),
);
document.addEventListener('keydown', searchByKey);
await start(PAGES, main);
