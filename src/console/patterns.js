// Words for the regular expressions in the server's errors.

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
export const withoutPatterns = (error) =>
  error.replace(/must match (\S+\*)(?: and have at most (\d+) characters)?/g, (rule, pattern, max) => {
    if (!PATTERNS.has(pattern)) return rule;
    const words = t(`pattern.${PATTERNS.get(pattern)}`);
    return max ? t('pattern.with_length', { words, max }) : words;
  });
