// Clients that were refused, and the short way to make devices of them.

import { get } from '../api.js';
import { mayEdit } from '../caller.js';
import { fill, make } from '../dom.js';
import { when } from '../format.js';
import { language, t } from '../i18n.js';
import { pageOfAny } from '../kinds.js';
import { newDevice } from '../parts/new_device.js';
import { live } from '../parts/poll.js';
import { empty } from '../parts/table.js';

const EVERY_S = 10;
const SHOWN = 200;

export async function refused({ signal }) {
  const place = make('div.stack');
  const read = () => get('/rookery/v1/refusedClients', { limit: SHOWN, language }, signal);
  await live(EVERY_S, signal, read, ({ clients, silentNodes }) =>
    fill(
      place,
      silentNodes.length > 0 &&
        make('p.warning', t('silent_nodes', { nodes: silentNodes.join(', '), n: silentNodes.length })),
      clients.length ? make('ul.refusals', clients.map(client)) : empty(t('refused.none'), t('refused.none_text')),
    ),
  );
  return make('section', make('h1', t('nav.refused')), make('p.lead', t('refused.lead')), place);
}

function client(each) {
  const { at, attempts, login, clientId, address, fingerprint, problem, remedy, node } = each;
  const about = [
    login && [t('login'), login],
    clientId && ['Client ID', clientId],
    fingerprint && [t('certificate'), fingerprint],
    [t('address'), address],
    [t('node'), node],
  ].filter(Boolean);
  return make(
    'li.card',
    make(
      'div',
      make('p.strong.sentence-case', problem),
      remedy && make('p', remedy),
      make('p.soft', t('refused.attempts', { n: attempts }), ' · ', when(at)),
      make(
        'dl.inline',
        about.map(([name, value]) =>
          make('div', make('dt', name), make('dd', make('code.cut', { title: value }, value))),
        ),
      ),
    ),
    mayEdit() && action(each),
  );
}

/** What helps most: a known login needs another password, anybody else has to become a device. */
function action({ entityId, certificate, fingerprint, login, clientId }) {
  if (entityId) {
    const open = async () => {
      location.href = await pageOfAny(entityId);
    };
    return make('button.button', { onclick: open, 'data-key': entityId }, t('refused.open'));
  }
  if (!certificate && !login) return null;
  // The server gives ids, which are logins; so what the client calls itself can only be the name.
  const name = [login, clientId].find((text) => /^[\w-]{1,50}$/.test(text)) ?? '';
  const adopt = () => newDevice({ certificate, name });
  return make('button.button.primary', { onclick: adopt, 'data-key': fingerprint || login }, t('refused.adopt'));
}
