//! Splits text into CSV records (RFC 4180), with any delimiter and line ending.
//!
//! The `csv` crate silently reads an unclosed quote as one long cell. This parser instead reports an error on the right
//! line and resumes at the next. The tests compare both on well-formed tables.

use std::borrow::Cow;

use thiserror::Error;

/// Maximum number of cells in a line: six times a spreadsheet's column limit.
const CELLS_MAX: usize = 100_000;

const LINE_ENDS: [char; 2] = ['\r', '\n'];

/// A syntax error in a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum BrokenLine {
    #[error("a quotation mark here is never closed")]
    OpenQuote,
    #[error(
        "a cell continues after its closing quotation mark; double any quotation mark inside a quoted cell"
    )]
    TextBehindQuote,
    #[error("must have at most {CELLS_MAX} cells")]
    TooManyCells,
}

/// The cells of a line, as they are written.
pub(super) type Cells<'a> = Vec<Cow<'a, str>>;

/// An iterator over the non-empty records and their line numbers.
#[derive(Clone)]
pub(super) struct Records<'a> {
    rest: &'a str,
    line: usize,
    delimiter: char,
    /// Whether to skip one space after each delimiter.
    pub(super) is_spaced: bool,
}

impl<'a> Iterator for Records<'a> {
    type Item = (usize, Result<Cells<'a>, BrokenLine>);

    fn next(&mut self) -> Option<Self::Item> {
        while !self.rest.is_empty() {
            let line = self.line;
            let record = match self.cells() {
                Ok(cells) if cells.iter().all(|cell| cell.trim().is_empty()) => None,
                Ok(cells) => Some((line, Ok(cells))),
                Err(error) => Some((self.line, Err(error))),
            };
            self.end_line();
            if record.is_some() {
                return record;
            }
        }
        None
    }
}

impl<'a> Records<'a> {
    pub(super) fn new(text: &'a str, delimiter: char) -> Self {
        // DOS programs end files with Ctrl-Z.
        Self { rest: text.trim_end_matches('\u{1a}'), line: 1, delimiter, is_spaced: false }
    }

    fn cells(&mut self) -> Result<Cells<'a>, BrokenLine> {
        // Concatenated files can have a byte-order mark at the start of any line.
        self.rest = self.rest.trim_start_matches('\u{feff}');
        let mut cells = Vec::new();
        while cells.len() < CELLS_MAX {
            cells.push(self.cell()?);
            let Some(rest) = self.rest.strip_prefix(self.delimiter) else { return Ok(cells) };
            self.rest = rest.strip_prefix(' ').filter(|_| self.is_spaced).unwrap_or(rest);
        }
        Err(BrokenLine::TooManyCells)
    }

    fn cell(&mut self) -> Result<Cow<'a, str>, BrokenLine> {
        if let Some(inside) = self.rest.trim_start_matches(' ').strip_prefix('"') {
            let quoted = self.quoted(inside);
            // After a leading space the quote may be literal, so fall back to an unquoted cell.
            if quoted.is_ok() || self.rest.starts_with('"') {
                return quoted;
            }
        }
        let end = self.rest.find([self.delimiter, '\r', '\n']).unwrap_or(self.rest.len());
        let (cell, rest) = self.rest.split_at(end);
        self.rest = rest;
        Ok(Cow::Borrowed(cell))
    }

    /// Parses a quoted cell. `inside` starts after the opening quote. Consumes nothing on error.
    fn quoted(&mut self, inside: &'a str) -> Result<Cow<'a, str>, BrokenLine> {
        let mut end = inside.find('"').ok_or(BrokenLine::OpenQuote)?;
        while let Some(behind) = inside[end..].strip_prefix("\"\"") {
            end += 2 + behind.find('"').ok_or(BrokenLine::OpenQuote)?;
        }
        let cell = &inside[..end];
        let rest =
            inside[end + 1..].trim_start_matches(|it| matches!(it, ' ' | '\t') && it != self.delimiter);
        if !rest.is_empty() && !rest.starts_with([self.delimiter, '\r', '\n']) {
            // A quote on a later line probably opens another cell, so this cell's quote is unclosed.
            let is_one_line = !cell.contains(LINE_ENDS);
            return Err(if is_one_line { BrokenLine::TextBehindQuote } else { BrokenLine::OpenQuote });
        }
        self.line += cell.matches(LINE_ENDS).count() - cell.matches("\r\n").count();
        self.rest = rest;
        Ok(if cell.contains('"') { Cow::Owned(cell.replace("\"\"", "\"")) } else { Cow::Borrowed(cell) })
    }

    /// Goes to the beginning of the next line.
    fn end_line(&mut self) {
        let rest = self.rest.trim_start_matches(|it| !LINE_ENDS.contains(&it));
        // CR CR LF results from writing CR LF in Windows text mode.
        let end = ["\r\r\n", "\r\n", "\r", "\n"].iter().find_map(|end| rest.strip_prefix(end));
        self.rest = end.unwrap_or(rest);
        self.line += 1;
    }
}
