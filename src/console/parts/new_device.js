// Creates a device: first the form, then everything that its first message needs.

import { mayEdit } from '../caller.js';
import { fill, make } from '../dom.js';
import { t } from '../i18n.js';
import { KINDS, nameOf, pageOf, spaces } from '../kinds.js';
import { certificateField, certificatesOf } from './certificate.js';
import { secret } from './credentials.js';
import { openDialog } from './dialog.js';
import { firstMessage } from './first_message.js';
import { nameWithFolder } from './folders.js';
import { choice, field, form, mistake, segments } from './form.js';
import { newPassword } from './password.js';
import { createResource, usernameField } from './username.js';

/** Creates a device that logs in by the generated password, or by certificate if there is one. */
export async function createDevice({ registryId, name, username, deviceType, certificate }, generated) {
  const password = certificate ? undefined : generated;
  const certificates = certificate ? [{ certificateData: certificatesOf(certificate) }] : undefined;
  const values = { registryId, name, username, deviceType, generatedPassword: password, certificates };
  const device = await createResource(KINDS.device.path, values);
  return { device, password, isApplication: Boolean(deviceType) && deviceType !== 'device' };
}

/** The dialog. What is known already, such as the certificate of a refused client, is filled in. */
export async function newDevice({ registryId, name = '', username = '', certificate = '', created } = {}) {
  const registries = (await spaces('registry')).filter(({ id }) => mayEdit(id));
  const closed = new AbortController();
  const dialog = openDialog(
    t('new_device'),
    (close) => {
      const place = make('div');
      if (!registries.length)
        return fill(
          place,
          make('p', t('new_device.no_registry')),
          make('a.button', { href: '#/registries' }, t('nav.registries')),
        );
      return fill(
        place,
        deviceForm({ registries, registryId, name, username, certificate }, close, (made) => {
          dialog.querySelector('h2').textContent = t('new_device.made', { name: nameOf(made.device) });
          fill(place, success(made, closed.signal));
          dialog.querySelector('h2').focus();
          created?.();
        }),
      );
    },
    { wide: true },
  );
  dialog.addEventListener('close', () => closed.abort());
}

function deviceForm({ registries, registryId, name, username, certificate }, close, made) {
  const byCertificate = certificateField(certificate);
  byCertificate.hidden = !certificate;
  const password = newPassword();
  const wayIn = segments({
    label: t('new_device.login'),
    value: certificate ? 'certificate' : 'password',
    options: [
      ['password', t('new_device.by_password')],
      ['certificate', t('new_device.by_certificate')],
    ],
    onchange: (way) => {
      byCertificate.hidden = way !== 'certificate';
    },
  });
  return form(
    {
      action: t('new_device.create'),
      cancel: close,
      act: async (values) => {
        if (!byCertificate.hidden && !values.certificate.trim()) throw mistake('certificate', t('certificate.missing'));
        const device = { ...values, certificate: byCertificate.hidden ? '' : values.certificate };
        made(
          await createDevice(device, password).catch((error) => {
            for (const each of error.fields ?? []) each.field = each.field.replace(/^certificates.*/, 'certificate');
            throw error;
          }),
        );
      },
    },
    field({ label: t('name'), name: 'name', value: name, hint: t('name.hint'), maxlength: '50' }),
    field({
      label: t('registry'),
      name: 'registryId',
      hint: t('new_device.registry_hint'),
      control: choice(
        registries.map((each) => [each.id, nameWithFolder(each)]),
        (registries.find(({ id }) => id === registryId) ?? registries[0]).id,
      ),
    }),
    field({
      label: t('device_type'),
      name: 'deviceType',
      hint: t('device_type.hint'),
      control: choice(
        ['device', 'user', 'service'].map((type) => [type, t(`device_type.${type}`)]),
        'device',
      ),
    }),
    usernameField(username),
    wayIn,
    byCertificate,
  );
}

function success({ device, password, isApplication }, signal) {
  return make(
    'div.stack',
    password && secret(device.id, password),
    isApplication ? make('p', t('rights.application')) : firstMessage({ device, password, signal }),
    make('div.actions', make('a.button.primary', { href: pageOf('device', device.id) }, t('new_device.open'))),
  );
}
