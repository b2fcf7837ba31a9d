// The console's words for what the server's errors say to programmers: regular expressions, JSON keys and flags.

import { t } from './i18n.js';

/** The keys of their texts. */
const PATTERNS = new Map([
  ['[A-Za-z0-9._:@-]*', 'name'],
  ['[A-Za-z0-9][A-Za-z0-9._:@-]*', 'id'],
  ['[A-Za-z0-9][A-Za-z0-9._-]*', 'path_name'],
  ['[a-zA-Z0-9_-]*', 'plain_name'],
  ['[a-z][-_0-9a-z]*', 'label_key'],
]);

/**
 * An unknown expression stays, because it still states the rule.
 * @param {string} error
 */
const withoutPatterns = (error) =>
  error.replace(/must match (\S+\*)(?: and have at most (\d+) characters)?/g, (rule, pattern, max) => {
    if (!PATTERNS.has(pattern)) return rule;
    const words = t(`pattern.${PATTERNS.get(pattern)}`);
    return max ? t('pattern.with_length', { words, max }) : words;
  });

const MISSING = /missing field `(\w+)`/;

/** @param {string} error */
export const plainWords = (error) =>
  withoutPatterns(error)
    .replace(MISSING, (_, name) => t('pattern.missing', { name }))
    .replace('must be omitted if `secret_url` is set', () => t('pattern.url_or_secret'))
    .replace(/; to allow that, use --discard.*/, () => `. ${t('pattern.discard', { box: t('persistent.discard') })}`);

/**
 * The server reports a missing field as a violation of its parent, but the user looks for it at its own input.
 * @param {{field: string, description: string}} violation
 */
export function plainViolation({ field, description }) {
  const missing = description.match(MISSING)?.[1];
  if (!missing) return { field, description: plainWords(description) };
  return { field: [field, missing].filter(Boolean).join('.'), description: t('editor.required') };
}
