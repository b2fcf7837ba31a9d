// The passwords that a batch generates for devices. The server stores only hashes, so they must not get lost.

import { events, keptToken } from '../api.js';
import { writeTable } from '../csv.js';
import { make } from '../dom.js';
import { t } from '../i18n.js';
import { warnBeforeLeaving } from '../router.js';
import { download } from './download.js';
import { newPassword } from './password.js';

/** @typedef {{name: string}} Owner */

export class PasswordFile {
  /** @type {Map<Owner, string>} */
  passwords = new Map();
  /** @type {Map<Owner, string>} The IDs of the devices that have their password, or may have it. */
  usernames = new Map();
  /** @type {(() => void) | undefined} Set while there are passwords that are nowhere else. */
  allowLeaving;

  /** @param {HTMLElement} place where a dialog shows the batch */
  constructor(place) {
    this.place = place;
    this.dialog = place.closest('dialog');
    // After the end of a token, somebody else may sign in, and then this dialog is gone.
    const rescue = () => this.allowLeaving && this.save();
    events.addEventListener('refused', rescue);
    this.dialog.addEventListener('close', () => {
      events.removeEventListener('refused', rescue);
      rescue();
    });
  }

  /**
   * Sends a request with a generated password, which is the same if the request is repeated.
   * @param {Owner & {id: string}} owner without an ID if the server generates it
   * @param {(password: string) => Promise<string>} send returns the device's ID
   */
  async assign(owner, send) {
    if (!this.passwords.has(owner)) this.passwords.set(owner, newPassword());
    try {
      this.usernames.set(owner, await send(this.passwords.get(owner)));
    } catch (error) {
      if (error.isUnknown) this.usernames.set(owner, owner.id);
      throw error;
    }
    return this.usernames.get(owner);
  }

  save() {
    const sent = [...this.passwords].filter(([owner]) => this.usernames.has(owner));
    const rows = sent.map(([owner, password]) => [owner.name, this.usernames.get(owner), password]);
    download('passwords.csv', writeTable([['name', 'login', 'password'], ...rows]));
    this.allowLeaving?.();
    this.allowLeaving = undefined;
  }

  /** Call this after each run of the batch. */
  offer() {
    if (!this.usernames.size) return;
    if (!this.dialog.open || !keptToken()) return this.save();
    this.allowLeaving ??= warnBeforeLeaving(t('import.leave'));
    const button = make('button.button.primary', { onclick: () => this.save() }, t('import.passwords'));
    this.place.lastElementChild.before(make('div.secret', make('p', t('import.passwords_text')), make('div', button)));
    button.focus();
  }
}
