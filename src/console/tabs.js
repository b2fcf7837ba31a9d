// Hands the sign-in to a tab that is opened from a console link, and signs out all tabs that share a token.
//
// Browsers give such a tab an empty session storage. The tab with the link therefore remembers the link as an offer,
// and the new tab requests the token for its own URL. Nothing is stored outside the tabs.

import { keptToken, useToken } from './api.js';
import { caller } from './caller.js';
import { revokeLogin } from './sso.js';

// Leaves time to choose from the context menu.
const OFFER_MS = 30000;
// The sign-in form appears after this long. A slower reply reloads the tab.
const REPLY_MS = 300;

const channel = new BroadcastChannel('rookery.tabs');
/** @type {{href: string, token: string, expiresAt: number}[]} */
let offers = [];

const validOffers = () => offers.filter(({ token, expiresAt }) => token === keptToken() && Date.now() < expiresAt);

/** @param {MouseEvent} event */
function offerLink({ type, target, button, ctrlKey, metaKey, shiftKey }) {
  const link = /** @type {Element} */ (target).closest?.('a');
  const opensTab = type === 'contextmenu' || button === 1 || (button === 0 && (ctrlKey || metaKey || shiftKey));
  if (!opensTab || link?.origin !== location.origin || !keptToken()) return;
  offers = [...validOffers(), { href: link.href, token: keptToken(), expiresAt: Date.now() + OFFER_MS }];
  // Another tab may have an unused offer of the same link, with another token.
  channel.postMessage({ kind: 'withdraw', href: link.href });
}

/** @param {MessageEvent<{kind: string, href?: string, replyTo?: string, tokenId?: string}>} event */
function receive({ data: { kind, href, replyTo, tokenId } }) {
  if (kind === 'signed-out' && tokenId === caller.id) forgetToken();
  if (kind === 'withdraw') offers = offers.filter((it) => it.href !== href);
  const offer = kind === 'request' && validOffers().find((it) => it.href === href);
  if (!offer) return;
  offers = offers.filter((it) => it !== offer);
  const reply = new BroadcastChannel(replyTo);
  reply.postMessage(offer.token);
  reply.close();
}

function forgetToken() {
  useToken(null);
  location.reload();
}

/** In a new tab, takes the token of the tab whose link has opened it, if there is one. */
export async function inheritToken() {
  // A tab that is reloaded, or has a history, may have had a token that has ended. It must not take another.
  const [load] = /** @type {PerformanceNavigationTiming[]} */ (performance.getEntriesByType('navigation'));
  const isNew = load?.type === 'navigate' && history.length === 1;
  if (!isNew || keptToken()) return;
  const replies = new BroadcastChannel(`rookery.tab.${crypto.getRandomValues(new Uint32Array(4)).join('.')}`);
  setTimeout(() => replies.close(), OFFER_MS);
  let isLate = false;
  await new Promise((resolve) => {
    replies.onmessage = ({ data: token }) => {
      replies.close();
      if (caller) return;
      useToken(token);
      if (isLate) location.reload();
      resolve(undefined);
    };
    channel.postMessage({ kind: 'request', href: location.href, replyTo: replies.name });
    setTimeout(resolve, REPLY_MS);
  });
  isLate = true;
}

/** Starts to serve other tabs. Call this once the user has signed in. */
export function connectTabs() {
  for (const type of ['click', 'auxclick', 'contextmenu']) addEventListener(type, offerLink, { capture: true });
  channel.addEventListener('message', receive);
}

export function signOut() {
  if (caller.isLogin) revokeLogin(keptToken());
  channel.postMessage({ kind: 'signed-out', tokenId: caller.id });
  forgetToken();
}
