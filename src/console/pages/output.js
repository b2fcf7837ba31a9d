// One output: how it is doing, its keys, its dead letters, and what an editor can do about them.

import { change, get, staleSince } from '../api.js';
import { folderOf, mayEdit, mayReadMessages, setPageFolder } from '../caller.js';
import { fill, make } from '../dom.js';
import { bytes, exact, number, when } from '../format.js';
import { freshness, isOutdated } from '../freshness.js';
import { pieces, t } from '../i18n.js';
import { loadSpaceFolders, pageOf, pageOfAny } from '../kinds.js';
import { performing } from '../parts/action.js';
import { idText } from '../parts/copy.js';
import { deadLetters } from '../parts/dead_letters.js';
import { ask } from '../parts/dialog.js';
import { folderLine } from '../parts/folders.js';
import { nameText, visibleTopic } from '../parts/names.js';
import { outputKeys } from '../parts/output_keys.js';
import { previewOutput, testOutput } from '../parts/output_trials.js';
import {
  complaintText, isComplete, oldestOf, outputPath, queueFigure, spaceOf, stateOf, unanswered,
} from '../parts/outputs.js';
import { keepingFocus, poll } from '../parts/poll.js';
import { dropRows } from '../parts/queues.js';
import { empty, facts } from '../parts/table.js';
import { go, link } from '../router.js';

/** @typedef {import('../parts/outputs.js').Output} Output */
/** @typedef {import('../parts/outputs.js').Status} Status */
/** @typedef {import('../parts/queues.js').Refresh} Refresh */

const EVERY_S = 5;
const FAILED_PRECONDITION = 9;

/** @param {{id: string, name: string, signal: AbortSignal}} page */
export async function outputPage({ id, name, signal }) {
  await loadSpaceFolders(signal);
  setPageFolder(folderOf(id), signal);
  const path = outputPath({ spaceId: id, name });
  /** @type {Output} */
  let output = await get(path, {}, signal);
  const [head, body] = [make('div.head', make('h1', output.name)), make('div.stack.output')];
  const [warnings, status, keys] = [make('div.stack'), make('div'), make('div')];
  const ignored = make('div');
  const outcome = make('div', { role: 'status' });
  const refresh = async () => {
    try {
      output = await get(path, {}, signal);
      draw();
    } catch (error) {
      if (error.status !== 404) throw error;
      fill(body, empty(t('output.gone'), '', make('a', { href: link('outputs') }, t('nav.outputs'))));
      buttons?.node.remove();
    }
  };
  const buttons = mayEdit() ? actions(() => output, refresh, outcome) : undefined;
  const dead = mayReadMessages() ? deadLetters(path, !output.alarm, refresh, signal) : undefined;
  const parts = [warnings, outcome, make('div.columns', status, keys), ignored, dead?.node];
  const [showWarnings, showStatus, showKeys, showIgnored] = [warnings, status, keys, ignored].map(whenChanged);
  const draw = () => {
    const { status: now, ...rest } = output;
    const problems = (now.problems ?? []).filter((it) => it.kind !== 'paused');
    const texts = [...now.topicWarnings, ...(now.settingWarnings ?? []), ...problems.map((it) => it.message)];
    if (output.alarm && now.state === 'paused') texts.push(t('alarm.paused'));
    showWarnings([now.complaints, texts, now.silentNodes, now.silentPartitions, staleSince], () => [
      staleSince && make('p.warning', t('outputs.stale')),
      texts.map((warning) => make('p.warning', warning)),
      now.complaints.map(complaintText).map((complaint) => make('p.warning', t('output.own_complaint', { complaint }))),
      unanswered([now]),
    ]);
    showStatus([now, isOutdated, staleSince], () => statusCard(output));
    showKeys(rest, () => [outputKeys(output), about(output)]);
    ignored.hidden = !now.ignoredNames?.length;
    showIgnored(now.ignoredNames, () => ignoredCard(now, id));
    buttons?.update(now);
    dead?.update(now.dead, isComplete(now));
    // At first, and if the output was deleted and is there again.
    if (body.contains(status)) return;
    fill(body, parts);
    if (buttons) head.append(buttons.node);
  };
  draw();
  poll(EVERY_S, signal, refresh);
  freshness.addEventListener('outdated', () => body.contains(status) && draw(), { signal });
  return make('section', folderLine(), head, body);
}

/**
 * Draws a part only when what it shows has changed: the figures move all the time, and would take away the selection of
 * somebody who copies a key.
 * @param {HTMLElement} place
 * @returns {(shows: unknown, content: () => unknown) => void}
 */
function whenChanged(place) {
  let shown = '';
  return (shows, content) => {
    const text = JSON.stringify(shows);
    if (text !== shown) keepingFocus(() => fill(place, content()));
    shown = text;
  };
}

/** @param {Output} output */
function statusCard({ status, alarm, name, spaceId }) {
  const { waiting, waitingBytes, dropped, lastDroppedAt, problem } = status;
  /** @param {number} count */
  const figure = (count) => queueFigure(status, count);
  const last = lastDroppedAt && make('span.soft', ' · ', pieces('output.last_dropped', { time: when(lastDroppedAt) }));
  const href = link('alarms', { registryId: spaceId, name });
  const active = alarm && make('a', { href }, number(status.activeAlarms));
  return make(
    'section.card',
    make('h2', t('status')),
    facts([
      [t('partitions.condition'), stateOf(status)],
      [t('output.problem'), problem],
      [t('alarm.active'), active],
      [t('queue.accepted'), status.accepted === undefined ? undefined : figure(status.accepted)],
      [t('output.processed'), status.processed === undefined ? undefined : figure(status.processed)],
      [t('output.waiting'), [figure(waiting), waiting > 0 && make('span.soft', ' · ', bytes(waitingBytes))]],
      [t('queue.oldest'), oldestOf(status)],
      [t('output.sent'), number(status.sent)],
      [t('output.skipped'), number(status.skipped)],
      [t('output.unroutable'), status.unroutable > 0 ? number(status.unroutable) : undefined],
      [t('output.ignored_rows'), status.ignoredRows > 0 ? number(status.ignoredRows) : undefined],
      [t('output.discarded'), status.discarded > 0 ? number(status.discarded) : undefined],
      [t('dead'), figure(status.dead)],
      [t('queue.dropped'), [figure(dropped), last]],
      ...dropRows('queue.dropped_for', status.drops),
      ...dropRows('output.dead_dropped_for', status.deadLetterDrops),
    ]),
    make('p.hint', t('output.counted')),
  );
}

/**
 * @param {Status} status
 * @param {string} registryId
 */
function ignoredCard({ ignoredNames = [] }, registryId) {
  const rows = ignoredNames.map(({ name, reason, publisherId, time }) => {
    const href = pageOf(publisherId === registryId ? 'registry' : 'device', publisherId);
    const publisher = publisherId && [` · ${t('publisher')}: `, make('a.link', { href }, nameText(publisherId))];
    const source = make('span.soft', ' · ', when(time), publisher);
    return make('li', make('div', make('code', visibleTopic(name) || '–'), source, make('p.soft', reason)));
  });
  const hint = make('p.hint', t('output.ignored_names_hint'));
  return make('section.card', make('h2', t('output.ignored_names')), make('ul.rows', rows), hint);
}

/** @param {Output} output */
function about(output) {
  // An output does not say whether its owner is a registry or a broker.
  const open = async () => {
    location.href = await pageOfAny(output.spaceId);
  };
  return make(
    'section.card',
    make('h2', t('about')),
    facts([
      [t('messages.space'), [spaceOf(output), ' ', make('button.button.small', { onclick: open }, t('open'))]],
      [t('created'), exact(output.createdAt)],
      ['ID', idText(output.id)],
    ]),
  );
}

/**
 * The buttons are made once, so that Pause still has the focus when it has become Resume.
 * @param {() => Output} latest
 * @param {Refresh} refresh
 * @param {HTMLElement} outcome where it is said what came of an action
 */
function actions(latest, refresh, outcome) {
  const path = outputPath(latest());
  /** @type {(text: string, onclick: (event: MouseEvent) => void) => HTMLElement} */
  const button = (text, onclick) => make('button.button', { onclick }, text);
  const turn = () => change('POST', `${path}:${latest().status.state === 'paused' ? 'resume' : 'pause'}`, {}, {});
  const toggle = button('', performing(() => turn().then(refresh), outcome));
  const act = async () => {
    const { messages } = await change('POST', `${path}:skip`, {}, {});
    fill(outcome, make('p.answer.good', t('output.skip_done', { n: messages })));
    await refresh();
  };
  const question = { title: t('output.skip_title'), text: t('output.skip_text'), action: t('output.skip'), act };
  const skip = button(t('output.skip'), () => ask(question));
  const node = make(
    'div.actions',
    skip,
    !latest().alarm && button(t('output.test'), () => testOutput(latest())),
    button(t('output.preview'), () => previewOutput(latest())),
    button(t('edit'), () => go(`outputs/${latest().spaceId}/${latest().name}`, { edit: '1' })),
    toggle,
    button(t('delete'), () => remove(latest, refresh)),
  );
  /** @param {Status} status */
  const update = ({ state }) => {
    const text = t(state === 'paused' ? 'output.resume' : 'output.pause');
    if (toggle.textContent !== text) toggle.textContent = text;
    skip.hidden = state !== 'retrying';
  };
  return { node, update };
}

/**
 * Messages are discarded only after a question that has named them, also those that came after the page had looked.
 * @param {() => Output} latest
 * @param {Refresh} refresh
 */
function remove(latest, refresh) {
  const { name, status, alarm } = latest();
  /** @param {boolean} discard */
  const erase = async (discard) => {
    await change('DELETE', outputPath(latest()), undefined, { discard });
    go('outputs', {});
  };
  const askToDiscard = () => {
    const { waiting, dead, silentPartitions, activeAlarms: n } = latest().status;
    const unknown = silentPartitions.length > 0 ? ` ${t('output.discard_unknown')}` : '';
    const text = alarm ? t('alarm.discard_text', { n }) : t('output.discard_text', { waiting, dead }) + unknown;
    const title = t(alarm ? 'alarm.discard_title' : 'output.discard_title', { name });
    ask({ title, text, action: t('output.discard'), act: () => erase(true) });
  };
  const act = () =>
    erase(false).catch(async (error) => {
      if (error.code !== FAILED_PRECONDITION) throw error;
      await refresh();
      askToDiscard();
    });
  const text = t(alarm ? 'alarm.delete_text' : 'output.delete_text');
  const hasMessages = status.waiting > 0 || status.dead > 0 || status.silentPartitions.length > 0;
  if (alarm ? status.activeAlarms > 0 : hasMessages) askToDiscard();
  else ask({ title: t('delete.title', { name }), text, action: t('delete'), act });
}
