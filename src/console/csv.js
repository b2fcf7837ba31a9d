// Writes CSV files for spreadsheets. The server parses imports.

// A spreadsheet would run a cell that begins so.
const FORMULA = /^'*[=+\-@\t\r]/;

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
