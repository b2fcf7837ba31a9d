// The words of the page, in the language of the browser or the one that was chosen.

const CHOICE = 'rookery.language';
export const LANGUAGES = { en: 'English', ru: 'Русский' };

export const language = chosen();
// The texts of a language are in several files, so that none grows too long.
const PARTS = [
  'csv', 'deeds',
  'outputs', 'fleet', 'editor', 'usage', 'identity', 'trace', 'rollouts', 'navigation', 'changes', 'alarms',
  'recent',
];
const FILES = [language, ...PARTS.map((part) => `${part}.${language}`)];
export const readTexts = async (name) => (await fetch(`/console/i18n/${name}.json`)).json();
const words = Object.assign({}, ...(await Promise.all(FILES.map(readTexts))));
const plurals = new Intl.PluralRules(language);
const numbers = new Intl.NumberFormat(language);
document.documentElement.lang = language;

function chosen() {
  const wanted = [localStorage.getItem(CHOICE), ...navigator.languages].map((tag) => tag?.slice(0, 2));
  return wanted.find((tag) => Object.hasOwn(LANGUAGES, tag ?? '')) ?? 'en';
}

/** Changes the language; the page begins anew in it. */
export function choose(tag) {
  localStorage.setItem(CHOICE, tag);
  location.reload();
}

/** A text by its key. `{name}` in it stands for a value; a text with forms is chosen by the value `n`. */
export function t(key, values = {}) {
  return pieces(key, values).join('');
}

/** The same as a list of texts and nodes, for values that are elements. */
export function pieces(key, values = {}) {
  let text = words[key];
  if (text === undefined) throw new Error(`no text for ${key}`);
  if (typeof text !== 'string') text = text[plurals.select(values.n)] ?? text.other;
  const shown = (value) => (typeof value === 'number' ? numbers.format(value) : value);
  // Without a value it means itself: topics have `{id}` in them.
  const filled = (name) => (Object.hasOwn(values, name) ? shown(values[name]) : `{${name}}`);
  return text.split(/\{(\w+)\}/).map((part, place) => (place % 2 ? filled(part) : part));
}

/** Whether there is a text: for what the server may one day name, and this page does not know. */
export const knows = (key) => words[key] !== undefined;
