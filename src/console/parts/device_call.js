// The dialog that calls a device, and shows its reply or says whether it may have acted.

import { changeOnce, get } from '../api.js';
import { encodedText } from '../bytes.js';
import { fill, make } from '../dom.js';
import { t } from '../i18n.js';
import { performing } from './action.js';
import { openDialog } from './dialog.js';
import { field, form } from './form.js';
import { subtopicField } from './support_commands.js';

/**
 * @param {string} path of the device's commands
 * @param {(command: any) => any} describe makes the view of a finished call
 * @param {(request: object) => Promise<void>} store sends a stored command instead
 * @param {import('./support_commands.js').Allowed} allowed
 */
export function openCallDialog(path, describe, store, allowed) {
  /** @param {() => void} close */
  const build = (close) => {
    const outcome = make('div', { role: 'status' });
    /** What the form has now. The user can edit it between a call and "Store as a command". */
    const typed = () => {
      const { payload, subtopic, expectReply } = node.elements;
      return { payload: encodedText(payload.value), subtopic: subtopic.value.trim(), expectReply: expectReply.checked };
    };
    const act = async () => {
      const { expectReply, ...request } = typed();
      fill(outcome, make('p.soft', t('call.waiting')));
      try {
        fill(outcome, describe(await changeOnce(`${path}:call`, { ...request, noReply: !expectReply })));
      } catch (error) {
        const trouble = make('div');
        const storeInstead = () => store(typed()).then(close);
        if (error.reason === 'NOT_SENT') {
          const button = make('button.button', { onclick: performing(storeInstead, trouble) }, t('call.store'));
          const cause = make('p.warning', t(`call.not_sent.${await causeOf(error.metadata.cause, path)}`));
          fill(outcome, make('div.stack.tight', cause, button, trouble));
        } else if (error.reason === 'NO_REPLY') {
          fill(outcome, make('p.warning', t('call.no_reply')));
        } else {
          fill(outcome);
          throw error;
        }
      }
    };
    /** @type {HTMLFormElement & {elements: Record<string, HTMLInputElement>}} */
    const node = form(
      { action: t('call.submit'), cancel: close, act },
      make('p.hint', t('call.hint')),
      field({ label: t('payload'), name: 'payload', control: make('textarea', { rows: '4', spellcheck: 'false' }) }),
      subtopicField(allowed),
      make('label.check', make('input', { type: 'checkbox', name: 'expectReply', checked: true }), t('command.expect')),
      outcome,
    );
    return node;
  };
  openDialog(t('call.title'), build);
}

/**
 * A device that may not connect is offline too, but waiting for it does not help.
 * @param {string} cause
 * @param {string} path of the device's commands
 */
async function causeOf(cause, path) {
  if (cause !== 'offline') return cause;
  const status = await get(path.replace(/commands$/, 'status')).catch(() => ({}));
  return { DEVICE_DISABLED: 'disabled', REGISTRY_DISABLED: 'registry-disabled' }[String(status.reason)] ?? cause;
}
