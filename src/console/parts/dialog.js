// Dialogs, and questions before something is lost.

import { clusterName, folderOf, folderText, pageFolder } from '../caller.js';
import { freshId, make } from '../dom.js';
import { t } from '../i18n.js';
import { performing } from './action.js';
import { icon } from './icons.js';
import { failure } from './notice.js';

const open = new Set();

/**
 * The line that says which cluster and folders a dialog affects, if there is a choice.
 * @param {(string | undefined)[]} folders
 */
function scopeLine(folders) {
  const parts = [clusterName && t('cluster.named', { name: clusterName }), folderText(folders)].filter(Boolean);
  return parts.length > 0 ? make('p.scope', parts.join(' · ')) : '';
}

/** Shows a dialog. `build` makes its content and gets the function that closes it. */
export function openDialog(title, build, { wide = false, folders = [pageFolder()] } = {}) {
  // A second click came before the first one had its dialog.
  const present = [...open].find((each) => each.open && each.querySelector('h2').textContent === title);
  if (present) return present;
  const id = freshId();
  const dialog = make(`dialog.card${wide ? '.wide' : ''}`, { 'aria-labelledby': id });
  const close = () => dialog.close();
  dialog.append(
    make('h2', { id, tabindex: '-1' }, title),
    scopeLine(folders),
    build(close),
    // The last one, so that the first field gets the focus.
    make('button.quiet.close', { 'aria-label': t('close'), onclick: close }, icon('close')),
  );
  dialog.addEventListener('close', () => {
    open.delete(dialog);
    dialog.remove();
  });
  // Beside the page: it is hidden while somebody signs in again, and what was typed stays.
  document.body.append(dialog);
  open.add(dialog);
  dialog.showModal();
  const field = dialog.querySelector('input:not([type=radio]), select, textarea');
  (field ?? dialog.querySelector('h2')).focus();
  return dialog;
}

/** Closes what belongs to the page that is left. */
export function closeDialogs() {
  for (const dialog of [...open]) dialog.close();
}

/**
 * Asks before `act`, whose error is shown in the dialog. The button says what will happen. On a page that spans folders,
 * `spaceId` is the registry or broker namespace that is affected.
 */
export function ask({ title, text, details = null, action, act, danger = true, spaceId = '' }) {
  const build = (close) => {
    const place = make('div');
    const fail = (error) => {
      place.replaceChildren(failure(error));
      if (!error.isUnknown || error.isRepeatable) return;
      // The user must see the page before doing this again.
      button.remove();
      cancel.textContent = t('close');
      cancel.focus();
    };
    const confirm = async () => {
      await act();
      close();
    };
    const onclick = performing(confirm, fail);
    const button = make(danger ? 'button.button.danger' : 'button.button.primary', { onclick }, action);
    const cancel = make('button.button', { onclick: close }, t('cancel'));
    return make('div', make('p', text), details, place, make('div.actions', cancel, button));
  };
  openDialog(title, build, { folders: [folderOf(spaceId)] });
}
