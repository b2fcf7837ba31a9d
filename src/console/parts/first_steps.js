// An empty server: explains the three steps to the first message, and does them.

import { maySeeCluster } from '../caller.js';
import { fill, make } from '../dom.js';
import { t } from '../i18n.js';
import { KINDS, nameOf, pageOf, spaces, usualFolder } from '../kinds.js';
import { secret } from './credentials.js';
import { firstMessage } from './first_message.js';
import { field, form } from './form.js';
import { createDevice } from './new_device.js';
import { newPassword } from './password.js';
import { createResource, usernameField } from './username.js';

const STEPS = ['registry', 'device', 'message'];

/** The page; `leave` shows the usual overview when the steps are done. */
export async function firstSteps(signal, leave) {
  const steps = new Steps(signal, leave);
  const [registry] = await spaces('registry', signal);
  if (registry) steps.askForDevice(registry);
  else steps.askForRegistry();
  const lead = t(maySeeCluster() ? 'steps.lead' : 'steps.lead_folder');
  const list = make('ol.steps', steps.nodes);
  return make('section', make('h1', t('steps.title')), make('p.lead', lead), list);
}

class Steps {
  constructor(signal, leave) {
    Object.assign(this, { signal, leave });
    this.bodies = STEPS.map(() => make('div'));
    this.nodes = STEPS.map((name, at) =>
      make('li.card.step', make('h2', t(`steps.${name}`)), make('p', t(`steps.${name}_text`)), this.bodies[at]),
    );
  }

  /** Puts the content of a step; those before it are done. */
  show(step, ...content) {
    const current = STEPS.indexOf(step);
    fill(this.bodies[current], ...content);
    this.nodes.forEach((node, at) => {
      node.classList.toggle('later', at > current);
      node.classList.toggle('reached', at < current);
      if (at === current) node.setAttribute('aria-current', 'step');
      else node.removeAttribute('aria-current');
    });
    if (current > 0) this.bodies[current].querySelector('input, button')?.focus();
  }

  askForRegistry() {
    const act = async (values) => {
      const registry = await createResource(KINDS.registry.path, { folderId: usualFolder(), ...values });
      this.askForDevice(registry);
    };
    const name = field({ label: t('name'), name: 'name', value: 'plant-7', hint: t('name.hint') });
    this.show('registry', form({ action: t('steps.create_registry'), act }, name, usernameField()));
  }

  askForDevice(registry) {
    fill(this.bodies[0], make('p.strong', nameOf(registry)));
    const password = newPassword();
    const act = async (values) =>
      this.showMessage(await createDevice({ registryId: registry.id, ...values }, password));
    const name = field({ label: t('name'), name: 'name', value: 'pump-1', hint: t('name.hint') });
    const byAuthority = make('a', { href: pageOf('registry', registry.id) }, t('steps.by_authority'));
    const fields = form({ action: t('new_device.create'), act }, name, usernameField());
    this.show('device', fields, make('p.hint.other-way', byAuthority));
  }

  showMessage({ device, password }) {
    fill(this.bodies[1], make('p.strong', nameOf(device)), secret(device.id, password));
    const next = make(
      'div.actions.start',
      { hidden: true },
      make('a.button.primary', { href: pageOf('device', device.id) }, t('new_device.open')),
      make('button.button', { onclick: this.leave }, t('nav.overview')),
    );
    const arrived = () => {
      next.hidden = false;
    };
    this.show('message', firstMessage({ device, password, signal: this.signal, arrived }), next);
  }
}
