// Creates a device: first the form, then everything that its first message needs.

import { mayEdit } from '../caller.js';
import { fill, make } from '../dom.js';
import { t } from '../i18n.js';
import { KINDS, nameOf, pageOf, spaces } from '../kinds.js';
import { hasAuthority } from './authorities.js';
import { certificateCheck, certificateField, certificatesOf } from './certificate.js';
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

/**
 * The dialog. What is known already, such as the certificate of a refused client, is filled in.
 * @param {{registryId?: string, name?: string, username?: string, certificate?: string, created?: Function}} [known]
 */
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
          const title = made.obstacle || made.awaitsProvisioning ? 'new_device.created' : 'new_device.made';
          dialog.querySelector('h2').textContent = t(title, { name: nameOf(made.device) });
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
  const [password, check] = [newPassword(), certificateCheck()];
  let way = certificate ? 'certificate' : 'password';
  const wayIn = segments({
    label: t('new_device.login'),
    value: way,
    options: [
      ['password', t('new_device.by_password')],
      ['certificate', t('new_device.by_certificate')],
      ['authority', t('new_device.by_authority')],
    ],
    onchange: (chosen) => {
      way = chosen;
      byCertificate.hidden = way !== 'certificate';
    },
  });
  return form(
    {
      action: t('new_device.create'),
      cancel: close,
      act: async (values) => {
        const obstacle = way === 'certificate' ? await check(values.registryId, values.certificate) : undefined;
        if (way === 'authority') await checkProvisioning(values);
        const device = { ...values, certificate: way === 'certificate' ? values.certificate : '' };
        const created = await createDevice(device, way === 'password' ? password : undefined).catch((error) => {
          for (const each of error.fields ?? []) each.field = each.field.replace(/^certificates.*/, 'certificate');
          throw error;
        });
        made({ ...created, obstacle, awaitsProvisioning: way === 'authority' });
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

/**
 * A CA provisions only devices, and finds them by name.
 * @param {Record<string, string>} values
 */
async function checkProvisioning({ registryId, name, deviceType }) {
  if (!(await hasAuthority(registryId))) throw mistake('registryId', t('new_device.no_authority'));
  if (deviceType !== 'device') throw mistake('deviceType', t('new_device.authority_type'));
  if (!name) throw mistake('name', t('new_device.authority_name'));
}

function success({ device, password, isApplication, obstacle, awaitsProvisioning }, signal) {
  const nextStep = () => {
    if (obstacle) return make('p.warning', t('certificate.would_be_rejected', obstacle));
    if (awaitsProvisioning) return make('p', t('new_device.awaits_provisioning', { name: device.name }));
    return isApplication ? make('p', t('rights.application')) : firstMessage({ device, password, signal });
  };
  return make(
    'div.stack',
    password && secret(device.id, password),
    nextStep(),
    make('div.actions', make('a.button.primary', { href: pageOf('device', device.id) }, t('new_device.open'))),
  );
}
