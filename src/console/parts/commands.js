// Commands of a device: sending one, and what has become of each.

import { change, changeOnce, get } from '../api.js';
import { decoded, encodedText, textOf } from '../bytes.js';
import { mayAssist } from '../caller.js';
import { fill, make } from '../dom.js';
import { bytes, duration, when } from '../format.js';
import { knows, pieces, t } from '../i18n.js';
import { performing } from './action.js';
import { openCallDialog } from './device_call.js';
import { openDialog } from './dialog.js';
import { choice, field, form } from './form.js';
import { failure } from './notice.js';
import { preview } from './payload.js';
import { keepingFocus, poll } from './poll.js';
import { rolloutWarning } from './rollouts.js';
import { allowedCommands, isAllowed, subtopicField } from './support_commands.js';

/**
 * @typedef {object} Command
 * @property {string} id
 * @property {string} status
 * @property {boolean} done
 * @property {number} attempts
 * @property {number} maxAttempts
 * @property {string} failureReason
 * @property {string} createdTime
 * @property {string} [deliveredTime]
 * @property {string} expiresTime
 * @property {string} payload
 * @property {string} reply
 * @property {number} replyBytes
 * @property {number} payloadBytes
 * @property {boolean} call
 * @property {string} outcome
 * @property {string} replacedBy
 * @property {string} subtopic
 * @property {string} key
 * @property {boolean} expectReply
 */

const EVERY_S = 2;
const SHOWN = 8;
const DEADLINES_S = [60, 600, 3600, 6 * 3600, 86400, 7 * 86400, 30 * 86400];
const ATTEMPTS = [1, 2, 3, 5, 10];
const TONES = new Map([
  ['waiting', '.warn'],
  ['delivered', '.good'],
  ['succeeded', '.good'],
  ['failed', '.bad'],
  ['expired', '.bad'],
  ['not-sent', '.bad'],
  ['unknown', '.warn'],
]);

/** @param {string} id of the device */
export const commandsOf = (id) => `/rookery/v1/devices/${encodeURIComponent(id)}/commands`;

/**
 * The fields of a form for a command.
 * @param {import('./support_commands.js').Allowed} [allowed]
 */
export function commandFields(allowed) {
  const deadlines = DEADLINES_S.map((seconds) => [seconds, duration(seconds)]);
  const attempts = [[0, t('command.attempts_unlimited')], ...ATTEMPTS.map((count) => [count, String(count)])];
  return [
    field({ label: t('payload'), name: 'payload', control: make('textarea', { rows: '4', spellcheck: 'false' }) }),
    make(
      'div.amounts',
      subtopicField(allowed),
      field({ label: t('command.deadline'), name: 'expiresInS', control: choice(deadlines, 3600) }),
    ),
    !allowed && field({ label: t('command.key'), name: 'key', hint: t('command.key_hint'), maxlength: '128' }),
    field({
      label: t('command.attempts'),
      name: 'maxAttempts',
      hint: t('command.attempts_hint'),
      control: choice(attempts, 0),
    }),
    make('label.check', make('input', { type: 'checkbox', name: 'expectReply' }), t('command.expect')),
    make('p.hint', t('command.expect_hint')),
  ];
}

/**
 * The request for what was typed into these fields.
 * @param {Record<string, string>} values
 */
export const commandRequest = ({ payload, subtopic, expiresInS, key, maxAttempts, expectReply }) => ({
  payload: encodedText(payload),
  subtopic: subtopic.trim(),
  expiresInS: Number(expiresInS),
  key,
  maxAttempts: Number(maxAttempts) || undefined,
  expectReply: Boolean(expectReply),
});

/**
 * @param {{id: string, registryId: string}} device
 * @param {AbortSignal} signal
 */
export async function commandsCard({ id, registryId }, signal) {
  const [list, trouble] = [make('div'), make('div')];
  const heading = make('h2', { tabindex: '-1' }, t('commands'));
  let [shown, showsAll, reads] = ['', false, 0];
  const allowed = await allowedCommands(registryId, signal);
  const read = async () => {
    const mine = ++reads;
    /** @type {{commands: Command[]}} */
    const { commands } = await get(commandsOf(id), {}, signal);
    const text = JSON.stringify([commands, showsAll]);
    if (mine !== reads || text === shown) return;
    shown = text;
    const rows = commands.slice(0, showsAll ? undefined : SHOWN).map((command) => row(command, allowed, cancel));
    const more = t(showsAll ? 'commands.fewer' : 'commands.all', { n: commands.length });
    const hadFocus = list.contains(document.activeElement);
    keepingFocus(() =>
      fill(
        list,
        rows.length ? make('ol.rows.commands', rows) : make('p.soft', t('commands.none')),
        commands.length > SHOWN && make('button.button.small', { onclick: toggle }, more),
      ),
    );
    if (hadFocus && !list.contains(document.activeElement)) heading.focus({ preventScroll: true });
  };
  /** @param {Error} error */
  const fail = (error) => signal.aborted || fill(trouble, failure(error));
  const toggle = () => {
    showsAll = !showsAll;
    read().catch(fail);
  };
  /** @param {Command} command */
  const cancel = (command) =>
    performing(() => change('POST', `${commandsOf(id)}/${command.id}:cancel`).then(read), trouble);
  /** @param {object} request */
  const store = async (request) => {
    const { overtakes, viaGateway } = await changeOnce(commandsOf(id), request);
    const unreachable = viaGateway && make('p.warning', t('command.via_gateway'));
    fill(trouble, unreachable, rolloutWarning('rollout.overtakes', registryId, overtakes));
    await read().catch(fail);
    list.scrollIntoView({ block: 'nearest' });
  };
  /** @param {() => void} close */
  const build = (close) => {
    /** @param {Record<string, string>} values */
    const act = (values) => store(commandRequest(values)).then(close);
    return form({ action: t('command.submit'), cancel: close, act }, commandFields(allowed));
  };
  /** @param {Command} call */
  const describe = (call) => make('ol.rows.commands', row(call, allowed, cancel));
  const openCall = () => openCallDialog(commandsOf(id), describe, store, allowed);
  await read();
  poll(EVERY_S, signal, read);
  const send = make(
    'button.button.small',
    { onclick: () => openDialog(t('command.send'), build), name: 'send' },
    t('command.send'),
  );
  const buttons = make('div.actions', make('button.button.small', { onclick: openCall }, t('call.title')), send);
  const maySend = allowed?.length !== 0;
  const hint = !maySend && mayAssist() && make('p.hint', t('support_commands.off'));
  return make('section.card', make('header.head', heading, maySend && buttons), hint, trouble, list);
}

/**
 * @param {Command} command
 * @param {import('./support_commands.js').Allowed} allowed
 * @param {(command: Command) => (event: MouseEvent) => void} cancel makes the click handler
 */
function row(command, allowed, cancel) {
  const { id, done, attempts, reply, outcome } = command;
  // An expired or canceled call may have been executed. The status of an answered one says whether it succeeded.
  const status = outcome && outcome !== 'answered' ? outcome : command.status;
  const details = [
    when(command.createdTime),
    command.call && t('call.label'),
    outcome === 'unknown' && t('call.may_have_run'),
    command.subtopic && make('code', `commands/${command.subtopic}`),
    command.key && t('command.with_key', { key: command.key }),
    command.deliveredTime && pieces('command.delivered_at', { time: when(command.deliveredTime) }),
    !done && command.expectReply && attempts > 0 && t('command.no_reply_yet'),
    !done && pieces('command.expires_at', { time: when(command.expiresTime) }),
    done && !attempts && t('command.never_seen'),
    attempts > 1 && t('refused.attempts', { n: attempts }),
    !command.call && command.maxAttempts > 0 && t('command.with_attempts', { max: command.maxAttempts }),
    command.replacedBy && t('command.replaced', { id: command.replacedBy }),
    decoded(command.payload).length < command.payloadBytes && t('command.payload_cut', { size: bytes(command.payloadBytes) }),
    decoded(reply).length < command.replyBytes && t('command.reply_cut', { size: bytes(command.replyBytes) }),
    make('code', id),
  ].filter(Boolean);
  const word = knows(`command.status.${status}`) ? t(`command.status.${status}`) : status;
  return make(
    'li',
    make(
      'div',
      make('p', make(`span.label${TONES.get(status) ?? ''}`, word), ' ', make('code', preview(command))),
      make(
        'p.hint',
        details.map((detail, place) => [place > 0 && ' · ', detail]),
      ),
      command.failureReason && make('p.reply', { lang: 'en' }, command.failureReason),
      reply && make('p.reply', make('span.soft', t('command.reply')), ' ', make('code', replyText(reply))),
    ),
    isAllowed(allowed, command) &&
      !command.call &&
      !done &&
      (status === 'waiting' || status === 'sent') &&
      make('button.button.small', { onclick: cancel(command), 'data-key': id }, t('command.cancel')),
  );
}

/** @param {string} payload */
const replyText = (payload) => textOf(decoded(payload)) ?? preview({ payload });
