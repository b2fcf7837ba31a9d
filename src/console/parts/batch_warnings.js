// Collects the warnings in the responses to an action on a selection, and groups the devices by warning.

import { writeTable } from '../csv.js';
import { make } from '../dom.js';
import { pieces, t } from '../i18n.js';
import { nameOf, pageOf } from '../kinds.js';
import { download } from './download.js';
import { rolloutLink } from './rollouts.js';

/** @typedef {import('./device_export.js').Summary} Device */
/** @typedef {{overtakes?: string[], viaGateway?: boolean, configs?: number}} Warned */
/** @typedef {{kind: string, rollout: string, devices: Device[]}} WarningGroup */

const DEVICES_SHOWN = 20;
const order = new Intl.Collator(undefined, { numeric: true });

export class BatchWarnings {
  /** @type {Map<string, WarningGroup>} */
  groups = new Map();

  /**
   * @param {Device} device
   * @param {Warned} response
   */
  add(device, { overtakes = [], viaGateway, configs }) {
    const byKind = {
      overtakes,
      via_gateway: viaGateway ? [''] : [],
      no_config: Number(configs) === 0 ? [''] : [],
    };
    for (const [kind, rollouts] of Object.entries(byKind)) {
      for (const rollout of rollouts) {
        // The name of a rollout is unique only within its registry.
        const key = [kind, rollout, rollout && device.registryId].join('/');
        if (!this.groups.has(key)) this.groups.set(key, { kind, rollout, devices: [] });
        this.groups.get(key).devices.push(device);
      }
    }
  }

  /** Nothing if there are no warnings. */
  render() {
    const groups = [...this.groups.values()];
    if (!groups.length) return undefined;
    const save = () => {
      const rows = groups.flatMap(({ kind, rollout, devices }) => devices.map((it) => [it.id, it.name, kind, rollout]));
      download('warnings.csv', writeTable([['id', 'name', 'warning', 'rollout'], ...rows]));
    };
    const isCut = groups.some(({ devices }) => devices.length > DEVICES_SHOWN);
    return make(
      'div.stack.tight.batch',
      groups.map(groupNotice),
      isCut && make('p', make('button.link', { onclick: save }, t('batch.save_warnings'))),
    );
  }
}

/** @param {WarningGroup} group */
function groupNotice({ kind, rollout: name, devices }) {
  const rollout = make('a', { href: rolloutLink(devices[0].registryId, name) }, name);
  const shown = devices.sort((a, b) => order.compare(nameOf(a), nameOf(b))).slice(0, DEVICES_SHOWN);
  const links = shown.map((it, at) => [at > 0 && ', ', make('a', { href: pageOf('device', it.id) }, nameOf(it))]);
  return make(
    'div.warning',
    make('p.strong', pieces(`batch.warning.${kind}`, { rollout })),
    make('p', t('devices.count', { n: devices.length }), ': ', links, devices.length > shown.length && ', …'),
  );
}
