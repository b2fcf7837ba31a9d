// Writes CSV files for spreadsheets. The server parses imports.

// A spreadsheet would run a cell that begins so.
const FORMULA = /^'*[=+\-@\t\r]/;

/**
 * With the mark by which Excel knows UTF-8. What would be a formula gets an apostrophe, and so stays text.
 * @param {(string | null)[][]} rows `null` is an empty value that an import must tell from a missing one
 */
export function writeTable(rows) {
  /** @param {string | null} text */
  const cell = (text) => {
    // The formula for an empty text, in the quotes of CSV.
    if (text === null) return '"="""""';
    const safe = FORMULA.test(text) ? `'${text}` : text;
    return /[",;\t\r\n]|^\s|\s$/.test(safe) ? `"${safe.replaceAll('"', '""')}"` : safe;
  };
  return `\ufeff${rows.map((row) => `${row.map(cell).join(',')}\r\n`).join('')}`;
}
