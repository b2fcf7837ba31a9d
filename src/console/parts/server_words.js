// Translates what the server says only in English: the messages about a CSV file, and the actions in the audit log.
// Whatever has no translation stays in English.

import { knows, language, readTexts, t } from '../i18n.js';

// A quoted value, or a word without the punctuation that follows it.
const VALUE = String.raw`"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)+'|[^\s,;)]+`;

/**
 * Loads the function that translates a message about a CSV file. The English texts are the server's own phrases.
 * @returns {Promise<(message: string) => string>}
 */
export async function csvTranslator() {
  /** @type {Record<string, string>} */
  const phrases = language === 'en' ? {} : await readTexts('csv.en');
  // A phrase can contain a shorter one.
  const longestFirst = Object.entries(phrases).sort(([, one], [, other]) => other.length - one.length);
  const rules = longestFirst.map(([key, phrase]) => {
    const literal = phrase.replace(/[$()*+.?[\\\]^|]/g, '\\$&');
    const pattern = new RegExp(literal.replace(/\{(\w+)\}/g, (_, name) => `(?<${name}>${VALUE})`));
    return { name: key.slice(key.indexOf('.') + 1), pattern };
  });
  return (message) =>
    rules.reduce((text, { name, pattern }) => {
      const found = text.match(pattern);
      return found ? text.replace(found[0], () => t(`csv.${name}`, found.groups)) : text;
    }, message);
}

/** @param {string} action in English words, such as `delete device password` */
export function translatedAction(action) {
  const [verb, ...rest] = action.split(' ');
  const whole = `deed.whole.${[verb, ...rest].join('_')}`;
  const parts = knows(whole) ? [whole] : [`deed.verb.${verb}`, `deed.object.${rest.join('_')}`];
  return parts.every(knows) ? parts.map((key) => t(key)).join(' ') : action;
}
