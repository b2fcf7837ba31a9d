// Tables as spreadsheets save and open them.

/** @typedef {{line: number, cells: string[]}} Row */

// A spreadsheet would run a cell that begins so.
const FORMULA = /^'*[=+\-@\t\r]/;

/**
 * The text of a file. UTF-16 is known by its mark or its zeros; `encoding` is for all other files, and is never guessed.
 * Throws a `TypeError` if the bytes are not in it.
 * @param {Uint8Array} data
 */
export function decode(data, encoding = 'utf-8') {
  const [first, second] = data;
  let found = encoding;
  if ((first === 0xff && second === 0xfe) || (first && second === 0)) found = 'utf-16le';
  else if ((first === 0xfe && second === 0xff) || (first === 0 && second)) found = 'utf-16be';
  else if (first === 0xef && second === 0xbb) found = 'utf-8';
  return new TextDecoder(found, { fatal: true }).decode(data);
}

/**
 * The rows that are not empty, each with the line on which it begins. The separator is the one that the first line
 * announces, as `sep=;`, or has most of. `unclosed` is the line of a quote without an end.
 * @param {string} whole
 * @returns {{rows: Row[], unclosed?: number}}
 */
export function readTable(whole) {
  const announced = whole.match(/^sep=([,;\t|])(?:\r\n|\r|\n)/i);
  const text = whole.slice(announced?.[0].length ?? 0);
  const head = text.match(/[^\r\n]+/)?.[0].replace(/"[^"]*"/g, '') ?? '';
  const separator = announced?.[1] ?? [',', ';', '\t'].sort((a, b) => head.split(b).length - head.split(a).length)[0];
  const plain = new RegExp(`[^${separator}\\r\\n]*`, 'y');
  /** @type {Row[]} */
  const rows = [];
  let [at, line] = [0, announced ? 2 : 1];
  while (at < text.length) {
    /** @type {Row} */
    const row = { line, cells: [] };
    do {
      let cell = '';
      if (text[at] === '"') {
        let end = text.indexOf('"', at + 1);
        while (end >= 0 && text[end + 1] === '"') end = text.indexOf('"', end + 2);
        if (end < 0) return { rows, unclosed: line };
        cell = text.slice(at + 1, end).replaceAll('""', '"');
        line += cell.match(/\r\n|\r|\n/g)?.length ?? 0;
        at = end + 1;
      }
      plain.lastIndex = at;
      cell += plain.exec(text)[0].trim();
      at = plain.lastIndex;
      // As `writeTable` has guarded it.
      row.cells.push(cell[0] === "'" && FORMULA.test(cell) ? cell.slice(1) : cell);
    } while (text[at++] === separator);
    if (text[at - 1] === '\r' && text[at] === '\n') at += 1;
    line += 1;
    if (row.cells.some(Boolean)) rows.push(row);
  }
  return { rows };
}

/**
 * With the mark by which Excel knows UTF-8. What would be a formula gets an apostrophe, and so stays text.
 * @param {string[][]} rows
 */
export function writeTable(rows) {
  /** @param {string} text */
  const cell = (text) => {
    const safe = FORMULA.test(text) ? `'${text}` : text;
    return /[",;\t\r\n]|^\s|\s$/.test(safe) ? `"${safe.replaceAll('"', '""')}"` : safe;
  };
  return `\ufeff${rows.map((row) => `${row.map(cell).join(',')}\r\n`).join('')}`;
}
