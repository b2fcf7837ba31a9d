// Replaces the page of a resource once that resource has been deleted.

import { get } from '../api.js';
import { fill, make } from '../dom.js';
import { t } from '../i18n.js';
import { link, show } from '../router.js';
import { poll } from './poll.js';
import { empty } from './table.js';

const EVERY_S = 5;

/**
 * Builds a page, and stops its refreshes when the resource is gone. The page returns if the resource is created again.
 * @template {{signal: AbortSignal}} Page
 * @param {'devices' | 'registries' | 'brokers' | 'rollouts'} list the page that lists such resources
 * @param {string} path of the resource in the API
 * @param {Page} page
 * @param {(page: Page) => Promise<HTMLElement>} build
 */
export async function untilDeleted(list, path, page, build) {
  const deletion = new AbortController();
  const content = await build({ ...page, signal: AbortSignal.any([page.signal, deletion.signal]) });
  poll(EVERY_S, page.signal, async () => {
    try {
      await get(path, {}, page.signal);
      if (deletion.signal.aborted && !document.querySelector('dialog[open]')) show();
    } catch (error) {
      if (error.status !== 404) throw error;
      if (deletion.signal.aborted) return;
      deletion.abort();
      const notice = empty(t(`deleted.${list}`), '', make('a', { href: link(list) }, t(`nav.${list}`)));
      fill(content, content.querySelector('h1'), make('div', { role: 'alert' }, notice));
    }
  });
  return content;
}
