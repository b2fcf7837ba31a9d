// JSON whose numbers keep their digits: `JSON.parse` would round a serial number, and make `30` of `30.0`.

/** A number as it was written. */
export class Digits {
  /** @param {string} text */
  constructor(text) {
    this.text = text;
  }
}

/** @typedef {null | boolean | string | Digits | unknown[] | Map<string, unknown>} Json */
/** @typedef {Map<string, any>} JsonObject */

const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\]]|[^\s,:{}[\]"]+/g;
// Beyond what a twin may have, and far below what the stack takes.
const DEPTH_MAX = 128;

/**
 * Objects become maps, in which no key has a meaning of its own. Throws a `SyntaxError` if the text is no JSON.
 * @param {string} text
 * @returns {any}
 */
export function parse(text) {
  JSON.parse(text);
  const tokens = text.match(TOKEN);
  let at = 0;
  /** @type {(depth: number) => Json} */
  const value = (depth) => {
    if (depth > DEPTH_MAX) throw new SyntaxError(`JSON is nested more than ${DEPTH_MAX} deep`);
    const token = tokens[at++];
    if (token !== '[' && token !== '{') return /^[-\d]/.test(token) ? new Digits(token) : JSON.parse(token);
    /** @type {any[]} */
    const items = [];
    while (tokens[at] !== ']' && tokens[at] !== '}')
      items.push(token === '[' ? value(depth + 1) : [JSON.parse(tokens[at++]), value(depth + 1)]);
    at += 1;
    return token === '[' ? items : new Map(items);
  };
  return value(0);
}

/**
 * On one line, or with an indent on several.
 * @param {unknown} value
 * @returns {string}
 */
export function written(value, indent = '', margin = '') {
  if (value instanceof Digits) return value.text;
  if (!(value instanceof Map) && !Array.isArray(value)) return JSON.stringify(value);
  const inner = margin + indent;
  const [open, close] = value instanceof Map ? '{}' : '[]';
  const items =
    value instanceof Map
      ? [...value].map(([key, item]) => `${JSON.stringify(key)}:${indent && ' '}${written(item, indent, inner)}`)
      : value.map((item) => written(item, indent, inner));
  if (!indent || !items.length) return open + items.join(',') + close;
  return `${open}\n${inner}${items.join(`,\n${inner}`)}\n${margin}${close}`;
}

/**
 * The merge patch (RFC 7396) that makes one object of another.
 * @param {JsonObject} before
 * @param {JsonObject} after
 * @returns {JsonObject}
 */
export function mergePatch(before, after) {
  const patch = new Map();
  for (const key of before.keys()) if (!after.has(key)) patch.set(key, null);
  for (const [key, value] of after) {
    const old = before.get(key);
    if (old instanceof Map && value instanceof Map) {
      const inner = mergePatch(old, value);
      if (inner.size) patch.set(key, inner);
    } else if (written(old) !== written(value)) patch.set(key, value);
  }
  return patch;
}

/**
 * The values within objects, by paths such as `motor.rpm`. A list is one value. A key that could be taken for a path
 * is quoted.
 * @param {unknown} value
 * @param {Map<string, unknown>} found
 */
export function leaves(value, path = '', found = new Map()) {
  if (!(value instanceof Map) || (!value.size && path)) return found.set(path, value);
  for (const [key, item] of value) {
    const step = /^[^."]+$/.test(key) ? key : JSON.stringify(key);
    leaves(item, path ? `${path}.${step}` : step, found);
  }
  return found;
}
