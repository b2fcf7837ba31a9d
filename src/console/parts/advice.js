// Shows the API's advice, with the console's pages in place of the CLI commands that they cover.

import { mayAdminister, mayReadMessagesInAnyFolder, maySeeCluster } from '../caller.js';
import { make } from '../dom.js';
import { t } from '../i18n.js';
import { link } from '../router.js';

/** @typedef {{deviceId?: string, registryId?: string}} Subject */
/** @typedef {{text: string, href?: string}} Destination */

/**
 * The words before a command, and their replacements before a page, in the languages of the API.
 * @type {[RegExp, string][]}
 */
const LEAD_INS = [
  [/\bRun $/, 'Use '],
  [/\brun $/, 'use '],
  [/\b(with|in) $/, 'on '],
  [/(Выполните|Запустите) $/, 'Откройте '],
  [/(выполните|запустите) $/, 'откройте '],
  [/командой $/, 'через '],
];

/** @type {(name: string, query?: Record<string, string>) => Destination} */
const page = (name, query) => ({ text: t('advice.page', { name: t(`nav.${name}`) }), href: link(name, query) });

/**
 * Nothing if the console has no page for the command, or the caller may not open that page.
 * @param {string} command
 * @param {Subject} subject
 */
function destinationOf(command, { deviceId, registryId }) {
  /** @type {[RegExp, Destination | false][]} */
  const destinations = [
    [/^(status|cluster status|partition list)$/, maySeeCluster() && page('cluster')],
    [/^refused$/, maySeeCluster() && page('refused')],
    [/^(usage$|quota set)/, page('usage')],
    [/^(issuer|authenticator) test$/, mayAdminister() && page('identities')],
    [/^output (list|get|preview)$/, page('outputs', { space: registryId })],
    [/^(queue peek|session show)$/, page('sessions', { view: 'queues' })],
    [/^rollout (devices|get|list|resume)\b/, mayReadMessagesInAnyFolder() && page('rollouts', { registryId })],
    [/^device find --where \w+$/, page('devices', { registryId, where: command.split(' ').at(-1) })],
    [
      /^(device (why|enable|rights|certificate add)|command cancel)\b/,
      { text: t('advice.device'), href: deviceId && link(`devices/${deviceId}`) },
    ],
    [/^registry unblock$/, { text: t('advice.unblock'), href: link(`registries/${registryId ?? ''}`) }],
  ];
  return command.startsWith('rookery ') && destinations.find(([it]) => it.test(command.slice('rookery '.length)))?.[1];
}

/**
 * @param {string} text with commands and other code between backticks
 * @param {Subject} [subject] what the advice is about
 */
export function advice(text, subject = {}) {
  const parts = text.split('`');
  const destinations = parts.map((part, at) => at % 2 === 1 && destinationOf(part, subject));
  return parts.map((part, at) => {
    if (destinations[at + 1]) return LEAD_INS.reduce((words, [from, to]) => words.replace(from, to), part);
    const destination = destinations[at];
    if (!destination) return at % 2 ? make('code', part) : part;
    const { text: name, href } = destination;
    const words = /(^|\. )$/.test(parts[at - 1]) ? name[0].toUpperCase() + name.slice(1) : name;
    return href && href !== location.hash ? make('a.link', { href }, words) : words;
  });
}
