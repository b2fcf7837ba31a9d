// Devices that somebody has ticked, on whichever page of the list, and what can be done with all of them.
// A device stays selected only while it is on screen, or while the search still finds it on another page.

import { change, changeOnce } from '../api.js';
import { folderOf, mayEdit } from '../caller.js';
import { fill, make } from '../dom.js';
import { t } from '../i18n.js';
import { nameOf, pathOf } from '../kinds.js';
import { performing } from './action.js';
import { runBatch } from './batch.js';
import { BatchWarnings } from './batch_warnings.js';
import { commandFields, commandRequest, commandsOf } from './commands.js';
import { openDialog } from './dialog.js';
import { field, form, mistake } from './form.js';
import { say } from './notice.js';
import { PasswordFile } from './password_file.js';
import { keepingFocus } from './poll.js';
import { patchTwin, resendTwin, typedObject } from './twin.js';

/** @typedef {import('./device_export.js').Summary} Device */
/**
 * @typedef {object} Action
 * @property {() => unknown} fields
 * @property {(values: Record<string, string>, passwords: PasswordFile) => (device: Device) => Promise<unknown>} prepare
 *   Throws at a mistake.
 */

const NAMED = 5;

/** @param {Device} device */
const isEditable = ({ registryId }) => mayEdit(registryId);

/** @param {Error} error */
const sayFailure = (error) => error.name !== 'AbortError' && say(error.message);

/** @type {(id: string, verb: string) => Promise<unknown>} */
export const setAccess = (id, verb) => change('POST', `/rookery/v1/devices/${encodeURIComponent(id)}:${verb}`);

/** @type {Record<string, Action>} */
const ACTIONS = {
  label: {
    fields: () => [
      field({ label: t('selection.label_key'), name: 'key' }),
      field({ label: t('values.value'), name: 'value', hint: t('selection.label_hint') }),
    ],
    prepare: (values) => {
      const [key, value] = [values.key.trim(), values.value.trim()];
      if (!key) throw mistake('key', t('pairs.no_name'));
      const body = { updateMask: `labels.\`${key.replaceAll('`', '``')}\``, labels: value ? { [key]: value } : {} };
      return ({ id }) =>
        change('PATCH', pathOf('device', id), body).catch((error) => {
          for (const each of error.fields ?? []) each.field = each.field.startsWith('labels[') ? 'value' : 'key';
          throw error;
        });
    },
  },
  command: {
    fields: commandFields,
    prepare: (values) => (device) => changeOnce(commandsOf(device.id), commandRequest(values)),
  },
  twin: {
    fields: () => [
      field({
        label: t('twin.patch'),
        name: 'config',
        hint: t('selection.twin_hint'),
        control: make('textarea', { rows: '6', spellcheck: 'false', placeholder: '{"interval": 30}' }),
      }),
      field({ label: t('twin.part'), name: 'part' }),
    ],
    prepare: ({ config, part }) => {
      const patch = typedObject(config);
      return ({ id }) => patchTwin(id, part.trim(), patch);
    },
  },
  resend: {
    fields: () => [make('p', t('selection.resend_text')), field({ label: t('twin.part'), name: 'part' })],
    prepare: (values) => (device) => resendTwin(device.id, values.part.trim()),
  },
  password: {
    fields: () => make('p', t('selection.password_text')),
    prepare: (_, passwords) => (device) =>
      passwords.assign(device, async (password) => {
        await changeOnce(pathOf('device', device.id, '/passwords'), { password }, { hasGeneratedPassword: true });
        return device.id;
      }),
  },
  disable: { fields: () => make('p', t('selection.disable_text')), prepare: () => (it) => setAccess(it.id, 'disable') },
  enable: { fields: () => make('p', t('selection.enable_text')), prepare: () => (it) => setAccess(it.id, 'enable') },
  delete: {
    fields: () => make('p', t('selection.delete_text')),
    prepare: () => (device) => change('DELETE', pathOf('device', device.id)),
  },
};

export class DeviceSelection {
  /** @type {Map<string, Device>} */
  chosen = new Map();
  /** @type {Map<Device, HTMLInputElement>} */
  boxes = new Map();
  total = 0;
  // Counts the searches, so that the answer to an earlier one selects nothing.
  round = 0;

  /**
   * @param {(progress: (count: number) => void) => Promise<Device[]>} findAll
   * @param {(ids: string[]) => Promise<Map<string, Device>>} findAmong those of the devices that the search finds now
   * @param {() => Promise<unknown>} refresh
   */
  constructor(findAll, findAmong, refresh) {
    this.findAll = findAll;
    this.findAmong = findAmong;
    this.refresh = refresh;
    this.page = make('input', {
      type: 'checkbox',
      onchange: () => this.set([...this.boxes.keys()], this.page.checked),
    });
    this.count = make('span.strong', { role: 'status' });
    this.buttons = make('div.actions.start');
    const page = make('label.check', this.page, t('selection.page'));
    this.node = make('div.bar.selection', { hidden: true }, page, this.count, this.buttons);
  }

  /**
   * The boxes of the page that is about to be shown.
   * @param {Device[]} devices
   * @param {number} total infinite if it is unknown
   */
  offer(devices, total) {
    this.boxes.clear();
    this.total = total;
    for (const device of devices.filter(isEditable)) {
      const box = make('input', { type: 'checkbox', 'aria-label': t('selection.one', { name: nameOf(device) }) });
      box.addEventListener('change', () => this.set([device], box.checked));
      this.boxes.set(device, box);
    }
    this.set(devices.length >= total ? this.offScreen() : [], false);
  }

  offScreen() {
    const shown = new Set([...this.boxes.keys()].map(({ id }) => id));
    return [...this.chosen.values()].filter(({ id }) => !shown.has(id));
  }

  /** Deselects the devices of other pages that the search no longer finds. */
  async verify() {
    const unseen = this.offScreen();
    if (!unseen.length) return;
    const found = await this.findAmong(unseen.map(({ id }) => id));
    const gone = unseen.filter(({ id }) => !found.has(id));
    this.set(gone, false);
    if (gone.length) say(t('selection.dropped', { n: gone.length }));
  }

  /**
   * The click handler of a control that acts on the selection.
   * @param {() => void} act
   */
  verifiedFor(act) {
    const verifiedAct = async () => {
      const wasEmpty = !this.chosen.size;
      await this.verify();
      // Without a selection, some controls act on the whole search.
      if (wasEmpty || this.chosen.size) act();
    };
    return performing(verifiedAct, sayFailure);
  }

  /**
   * @param {Device[]} devices
   * @param {boolean} isChosen
   */
  set(devices, isChosen) {
    for (const device of devices) {
      if (isChosen) this.chosen.set(device.id, device);
      else this.chosen.delete(device.id);
    }
    this.draw();
  }

  clear() {
    this.round += 1;
    this.chosen.clear();
    this.draw();
  }

  async takeAll() {
    const { round } = this;
    const found = await this.findAll((n) => fill(this.count, t('devices.reading', { n }))).catch((error) => {
      sayFailure(error);
      return /** @type {Device[]} */ ([]);
    });
    this.set(round === this.round ? found.filter(isEditable) : [], true);
  }

  draw() {
    for (const [{ id }, box] of this.boxes) box.checked = this.chosen.has(id);
    const [ticked, n] = [[...this.boxes.values()].filter((box) => box.checked).length, this.chosen.size];
    this.page.checked = ticked > 0 && ticked === this.boxes.size;
    this.page.indeterminate = ticked > 0 && !this.page.checked;
    this.node.hidden = !this.boxes.size && !n;
    this.count.textContent = n ? t('selection.count', { n }) : '';
    /** @type {(text: string, onclick: (event: MouseEvent) => void) => HTMLElement} */
    const button = (text, onclick) => make('button.button.small', { onclick }, text);
    const hadFocus = this.buttons.contains(document.activeElement);
    const all = Number.isFinite(this.total) ? t('selection.all', { n: this.total }) : t('selection.all_found');
    const buttons = n > 0 && [
      n < this.total && button(all, () => this.takeAll()),
      Object.keys(ACTIONS).map((key) => button(t(`selection.do.${key}`), this.verifiedFor(() => this.open(key)))),
      button(t('selection.clear'), () => this.clear()),
    ];
    keepingFocus(() => fill(this.buttons, buttons));
    if (hadFocus && document.activeElement === document.body) this.page.focus();
  }

  /** @param {string} key */
  open(key) {
    const devices = [...this.chosen.values()];
    const names = devices.slice(0, NAMED).map(nameOf).join(', ') + (devices.length > NAMED ? ', …' : '');
    const [action, place] = [t(`selection.do.${key}`), make('div.stack')];
    /** @param {Record<string, string>} values */
    const act = async (values) => {
      const [send, warnings] = [ACTIONS[key].prepare(values, passwords), new BatchWarnings()];
      /** @param {Device} device */
      const apply = async (device) => warnings.add(device, await send(device));
      /** @param {Device[]} done */
      const ended = (done) => {
        // After a failure the rest stays ticked, for another attempt.
        if (key === 'delete' || done.length < devices.length) this.set(done, false);
        this.refresh().then(() => this.verify()).catch(sayFailure);
        passwords.offer();
      };
      await runBatch(place, devices, nameOf, apply, { ended, warnings: () => warnings.render(), isUniform: true });
    };
    const dialog = openDialog(
      `${action}: ${t('devices.count', { n: devices.length })}`,
      (/** @type {Function} */ cancel) =>
        fill(place, form({ action, cancel, act }, make('p.soft', names), ACTIONS[key].fields())),
      { folders: devices.map(({ registryId }) => folderOf(registryId)) },
    );
    const passwords = new PasswordFile(place);
    if (key === 'delete') place.querySelector('.primary')?.classList.replace('primary', 'danger');
    // The button that has opened it may be gone.
    dialog.addEventListener('close', () => document.activeElement === document.body && this.page.focus());
  }
}
