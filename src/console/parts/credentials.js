// Passwords and certificates of a registry, device or broker.

import { change, changeOnce, get, getAll } from '../api.js';
import { mayEdit } from '../caller.js';
import { fill, make } from '../dom.js';
import { when } from '../format.js';
import { t } from '../i18n.js';
import { nameOf, pathOf } from '../kinds.js';
import { certificateCheck, certificateField, certificatesOf } from './certificate.js';
import { certificateFacts } from './certificate_facts.js';
import { copyButton, idText } from './copy.js';
import { ask, openDialog } from './dialog.js';
import { form } from './form.js';
import { newPassword } from './password.js';
import { live } from './poll.js';

const EVERY_S = 15;

/** The section with all of them. `none` is shown if there are none. */
export async function credentials(kind, entity, signal, none = make('li.strong', t('credentials.none'))) {
  const list = make('ul.rows');
  /** The fingerprint of the certificate in use, if the owner has never connected with another. */
  let onlyUsed = '';
  const load = () =>
    Promise.all([
      get(pathOf(kind, entity.id, '/passwords'), {}, signal),
      getAll('/rookery/v1/certificates', 'certificates', { entityId: entity.id }, signal),
    ]);
  const draw = ([{ passwords = [] }, certificates]) => {
    const used = certificates.filter((each) => each.lastUsedTime);
    onlyUsed = used.length === 1 ? used[0].fingerprint : '';
    fill(
      list,
      passwords.map((each) => row(t('password'), each.id, `/passwords/${each.id}`, each)),
      certificates.map(({ fingerprint, createdTime, details, lastUsedTime, onboarded, revoked, serialNumber }) =>
        row(t('certificate'), fingerprint, `/certificates/${fingerprint}`, { createdAt: createdTime }, [
          onboarded && make('span.label', t('certificate.onboarded')),
          revoked && make('span.label.bad', t('certificate.revoked')),
          certificateFacts(details, [
            [t('certificate.serial_number'), serialNumber],
            [t('last_used'), when(lastUsedTime)],
          ]),
        ]),
      ),
      !passwords.length && !certificates.length && none,
    );
  };
  const row = (title, id, rest, { createdAt }, more) => {
    const remove = () =>
      ask({
        title: t('credentials.remove_title'),
        text: t(id === onlyUsed ? 'credentials.remove_used_text' : 'credentials.remove_text', { name: nameOf(entity) }),
        action: t('remove'),
        act: async () => {
          await change('DELETE', pathOf(kind, entity.id, rest));
          await read();
        },
      });
    return make(
      more ? 'li.tall' : 'li',
      make(
        'div',
        make('span.strong', title),
        ' ',
        make('span.soft', when(createdAt)),
        make('span.cut.hint', { title: id }, t(more ? 'credentials.fingerprint' : 'credentials.password_id', { id })),
        more,
      ),
      mayEdit() && make('button.button.small', { onclick: remove, 'data-key': id }, t('remove')),
    );
  };
  const read = await live(EVERY_S, signal, load, draw);
  const actions =
    mayEdit() &&
    make(
      'div.actions.start',
      make('button.button.small', { onclick: () => addPassword(kind, entity, read) }, t('credentials.add_password')),
      make(
        'button.button.small',
        { onclick: () => addCertificate(kind, entity, read) },
        t('credentials.add_certificate'),
      ),
    );
  return make('section.card', make('h2', t('credentials')), list, actions);
}

/** A secret that is shown this once. */
export function secret(login, text, label = t('password')) {
  return make(
    'div.secret',
    make(
      'dl.facts',
      login && make('div', make('dt', t('login')), make('dd', idText(login))),
      make(
        'div',
        make('dt', label),
        make('dd', make('span.id', make('code.secret-text', text), copyButton(text, t('copy_secret')))),
      ),
    ),
    make('p.hint', t('secret.once')),
  );
}

async function addPassword(kind, entity, added) {
  openDialog(t('credentials.add_password'), (close) => {
    const [place, password] = [make('div'), newPassword()];
    const act = async () => {
      await changeOnce(pathOf(kind, entity.id, '/passwords'), { password }, { hasGeneratedPassword: true });
      fill(
        place,
        secret(entity.id, password),
        make('div.actions', make('button.button.primary', { onclick: close }, t('done'))),
      );
      await added();
    };
    return fill(
      place,
      form({ action: t('credentials.make_password'), act, cancel: close }, make('p', t('credentials.password_text'))),
    );
  });
}

async function addCertificate(kind, entity, added) {
  const check = certificateCheck();
  openDialog(t('credentials.add_certificate'), (close) =>
    form(
      {
        action: t('add'),
        cancel: close,
        act: async ({ certificate }) => {
          await check(entity.id, certificate);
          await changeOnce(pathOf(kind, entity.id, '/certificates'), { certificateData: certificatesOf(certificate) });
          close();
          await added();
        },
      },
      certificateField(),
    ),
  );
}
