//! Parses CSV and similar device tables, for `devices_from`, `rookery import csv` and the console's import.
//!
//! [`records`] splits the text into cells, [`header`] finds the header row and maps its columns to [`Field`]s, and
//! [`spreadsheet`] detects totals rows and values that a spreadsheet has altered. [`access`] reads the columns
//! `enabled` and `disabled`.
//!
//! Every non-empty line below the header becomes a row, an error or a note, because `--prune` would delete a device
//! that was skipped silently. Messages never quote a cell that may be secret.

mod access;
mod header;
mod records;
mod spreadsheet;

#[cfg(test)]
mod tests;

use std::borrow::Cow;

pub use self::header::{Field, NoHeader, TableColumn, TableOptions};
use self::header::{Repetition, TableHeader};

/// The cell of a label with an empty value, because an empty cell means no label. A spreadsheet shows it as empty.
const EMPTY_LABEL: &str = "=\"\"";

/// A 1-based line number and a message about that line.
pub type LineMessage = (usize, String);

/// A table whose columns are known.
#[derive(Debug)]
pub struct DeviceTable<'a> {
    /// The line number of the header row.
    pub header_line: usize,
    /// The columns from left to right.
    pub columns: Vec<TableColumn>,
    /// The device rows, excluding lines with errors.
    pub rows: Vec<DeviceRow<'a>>,
    /// Errors.
    pub errors: Vec<LineMessage>,
    /// Warnings about skipped or suspicious lines.
    pub notes: Vec<LineMessage>,
    /// Whether [`read_up_to`] stopped at a limit.
    pub is_truncated: bool,
}

/// The line of a device.
#[derive(Debug)]
pub struct DeviceRow<'a> {
    /// The 1-based line on which the row starts.
    pub line: usize,
    /// The non-empty cells, each with its column index.
    cells: Vec<(usize, Cow<'a, str>)>,
}

/// Parses a table, detecting its delimiter.
///
/// # Errors
/// [`NoHeader`] if no header row with a name or ID column is found.
pub fn read<'a>(text: &'a str, options: &TableOptions<'_>) -> Result<DeviceTable<'a>, NoHeader> {
    read_up_to(text, options, usize::MAX, usize::MAX)
}

/// Like [`read`], but limits the records and the non-empty cells, which need far more memory than their text.
///
/// # Errors
/// As [`read`].
pub fn read_up_to<'a>(
    text: &'a str,
    options: &TableOptions<'_>,
    records_max: usize,
    cells_max: usize,
) -> Result<DeviceTable<'a>, NoHeader> {
    let (mut header, records) = header::find(text, options)?;
    let mut table = DeviceTable {
        header_line: header.line,
        columns: std::mem::take(&mut header.columns),
        rows: Vec::new(),
        errors: header.errors.drain(..).map(|rule| (header.line, rule)).collect(),
        notes: Vec::new(),
        is_truncated: false,
    };
    let mut records = records.peekable();
    let (mut record_count, mut cell_count) = (0, 0);
    while let Some((line, cells)) = records.next() {
        record_count += 1;
        cell_count += cells.iter().flatten().filter(|cell| !cell.is_empty()).count();
        if record_count > records_max || cell_count > cells_max {
            table.is_truncated = true;
            break;
        }
        match cells {
            Ok(cells) => table.take(&header, line, cells, records.peek().is_none()),
            Err(error) => table.errors.push((line, error.to_string())),
        }
    }
    table.note_whole_numbers();
    table.note_capital_aliases();
    Ok(table)
}

impl<'a> DeviceTable<'a> {
    /// A row's fields and values. All values except passwords are trimmed.
    pub fn cells<'t>(&'t self, row: &'t DeviceRow<'a>) -> impl Iterator<Item = (&'t Field, &'t str)> {
        row.cells.iter().flat_map(|(column, cell)| {
            self.columns[*column].fields.iter().map(|field| match field {
                Field::Password => (field, &**cell),
                Field::Label(_) if cell.trim() == EMPTY_LABEL => (field, ""),
                _ => (field, spreadsheet::without_formula(cell.trim())),
            })
        })
    }

    /// Whether a row's cell in the column `enabled` or `disabled` says that the device must not connect.
    pub fn is_disabled(&self, row: &DeviceRow<'a>) -> bool {
        access::is_disabled(self, row).unwrap_or(true)
    }

    /// Whether the table has a column `enabled` or `disabled`.
    pub fn states_access(&self) -> bool {
        self.columns.iter().flat_map(|it| &it.fields).any(|it| matches!(it, Field::Enabled | Field::Disabled))
    }

    /// The columns with values that are not read, although they may say which devices can connect.
    pub fn restricting_columns(&self) -> impl Iterator<Item = &TableColumn> {
        self.columns
            .iter()
            .filter(|it| it.fields.is_empty() && it.first_line.is_some() && access::may_restrict(&it.name))
    }

    /// An error for each of [`Self::restricting_columns`], for a reader that cannot map columns.
    pub fn unread_restrictions(&self) -> Vec<LineMessage> {
        let rule = |it: &TableColumn| {
            format!(
                "{}: the column is not read, so every row could connect; rename it to enabled, disabled or label.KEY, or remove it",
                it.name
            )
        };
        self.restricting_columns().map(|it| (self.header_line, rule(it))).collect()
    }

    fn take(&mut self, header: &TableHeader, line: usize, cells: Vec<Cow<'a, str>>, is_last: bool) {
        let count = cells.len();
        let cells: Vec<_> =
            cells.into_iter().enumerate().filter(|(_, cell)| !cell.trim().is_empty()).collect();
        let texts = || cells.iter().map(|(column, cell)| (*column, cell.trim()));
        match header.repetition(texts()) {
            Repetition::Same => {
                return self.notes.push((line, "repeats the header row and is skipped".to_owned()));
            }
            Repetition::Reordered => {
                let rule = format!("repeats the header of line {} in a different order", header.line);
                return self.errors.push((line, rule));
            }
            Repetition::None => {}
        }
        if !self.rows.is_empty() && spreadsheet::is_total(texts().map(|(_, cell)| cell), is_last) {
            return self.notes.push((line, "looks like a totals row and is skipped".to_owned()));
        }
        let width = self.columns.len();
        if texts().any(|(column, _)| column >= width) {
            let rule = format!(
                "has {count} cells, but the header has {width}; a cell that contains {:?} needs quotation marks",
                header.delimiter
            );
            return self.errors.push((line, rule));
        }
        let is_like_row = |text: &str| width > 1 && text.split(header.delimiter).count() == width;
        if texts().any(|(_, cell)| cell.lines().skip(1).any(is_like_row)) {
            let remark = "a quoted cell spans lines that look like devices; is a quotation mark missing?";
            self.notes.push((line, remark.to_owned()));
        }
        for (column, _) in texts() {
            self.columns[column].first_line.get_or_insert(line);
        }
        let mut row = DeviceRow { line, cells };
        for (_, cell) in row.cells.iter_mut().filter(|(column, _)| self.columns[*column].is_identifying()) {
            if let Some(digits) = spreadsheet::without_exponent(cell.trim()) {
                *cell = Cow::Owned(digits);
            }
        }
        let damages = self.cells(&row).filter_map(|(field, cell)| spreadsheet::damage(field, cell));
        let damages = damages.chain(access::is_disabled(self, &row).err());
        let damages: Vec<LineMessage> = damages.map(|rule| (line, rule)).collect();
        if damages.is_empty() {
            self.rows.push(row);
        }
        self.errors.extend(damages);
    }

    /// Warns if the header appears to have been uppercased, because aliases are case-sensitive topics.
    fn note_capital_aliases(&mut self) {
        for column in &self.columns {
            if let [Field::Alias(alias)] = &column.fields[..]
                && !column.name.starts_with("alias.")
                && alias.contains(char::is_uppercase)
            {
                let remark =
                    format!("the alias {alias:?} contains upper case; devices must use the same case");
                self.notes.push((self.header_line, remark));
            }
        }
    }

    /// Warns if a tool appears to have rewritten `12` as `12.0`, which is a different username or label.
    fn note_whole_numbers(&mut self) {
        // `None` for a column that has values only in rows with errors.
        let mut are_all_whole = vec![None; self.columns.len()];
        for (column, cell) in self.rows.iter().flat_map(|row| &row.cells) {
            *are_all_whole[*column].get_or_insert(true) &= spreadsheet::is_whole_with_point(cell.trim());
        }
        for (column, _) in self.columns.iter().zip(are_all_whole).filter(|(_, all)| *all == Some(true)) {
            if let Some(line) = column.first_line.filter(|_| column.is_identifying()) {
                let remark = format!(
                    "all numbers in {:?} end in .0, which is kept; if a program added the suffix, save the \
                     column as text",
                    column.name
                );
                self.notes.push((line, remark));
            }
        }
    }
}
