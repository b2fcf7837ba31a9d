//! Prints results in the shapes of `yc`: tables for lists and YAML for single objects, or YAML or JSON for both.
//! Results go to standard output, everything else to standard error.
//!
//! Devices control much of the printed text. [`rookery_engine::domain::plain_text`] defines the characters that must
//! not reach a terminal. They are escaped losslessly in JSON and YAML, and visibly in other output.
//!
//! Reading order: [`value`] represents a response as a tree, which [`table`], [`yaml`] and [`json`] print. [`terminal`]
//! detects the terminal size, [`settings`] formats durations and sizes, and [`document`] parses twins.
//! `parts` renders long lists. `progress` shows how far a long command has come, and `extent` how much a change
//! affects.

pub mod document;
pub(crate) mod extent;
pub mod json;
pub(crate) mod parts;
pub(crate) mod progress;
pub mod settings;
pub mod table;
pub mod terminal;
pub mod value;
pub mod yaml;

use std::io::{self, Write as _};

use prost_reflect::DynamicMessage;
use rookery_engine::domain::plain_text;

use self::table::Column;
use self::value::{Spelling, Value};
use super::arguments::Format;
use super::error::CliError;

/// Moves the cursor of a terminal to the top and clears what is below.
const CLEAR: &str = "\x1b[H\x1b[J";

impl Format {
    /// How this format spells fields.
    pub fn spelling(self) -> Spelling {
        match self {
            Self::JsonRest => Spelling::Camel,
            Self::Text | Self::Yaml | Self::Json => Spelling::Snake,
        }
    }
}

/// Prints one message. An empty one, the result of a deletion, prints nothing as text.
pub fn print_message(format: Format, message: &DynamicMessage) -> Result<(), CliError> {
    print_object(format, &Value::from_message(message, format.spelling())?)
}

/// Prints a message with all its fields, including those with default values.
pub fn print_facts(format: Format, message: &DynamicMessage) -> Result<(), CliError> {
    print_object(format, &Value::facts(message, format.spelling())?)
}

/// Prints one object.
pub fn print_object(format: Format, object: &Value) -> Result<(), CliError> {
    if object.is_empty_object() && matches!(format, Format::Text | Format::Yaml) {
        return Ok(());
    }
    write(&render(format, object))
}

/// Prints a list: a table as text, an array otherwise.
pub fn print_list(format: Format, columns: &[Column], messages: &[DynamicMessage]) -> Result<(), CliError> {
    // Columns refer to snake_case field names, which the text format uses.
    let values = messages.iter().map(|message| Value::from_message(message, format.spelling()));
    let values = values.collect::<Result<Vec<_>, _>>()?;
    match format {
        Format::Text => write(&table::shown(columns, &values)),
        Format::Yaml | Format::Json | Format::JsonRest => write(&render(format, &Value::List(values))),
    }
}

fn render(format: Format, value: &Value) -> String {
    match format {
        Format::Text | Format::Yaml => yaml::to_yaml(value),
        Format::Json | Format::JsonRest => json::pretty(value),
    }
}

/// Writes to standard output. A closed pipe (`| head`) is not an error.
pub fn write(text: &str) -> Result<(), CliError> {
    write_while_read(text).map(|_| ())
}

/// Writes to standard output. Returns whether it still has a reader; if not, commands that print endlessly must stop.
pub fn write_while_read(text: &str) -> Result<bool, CliError> {
    write_bytes(plain_text::lines(text).as_bytes())
}

/// As [`write_while_read`], replacing what the terminal shows.
pub fn repaint(text: &str) -> Result<bool, CliError> {
    write_bytes(format!("{CLEAR}{}", plain_text::lines(text)).as_bytes())
}

/// Like [`write_while_read`], but without escaping, for payloads that go to a file or pipe.
pub fn write_bytes(bytes: &[u8]) -> Result<bool, CliError> {
    write_to(&mut io::stdout().lock(), bytes)
}

fn write_to(output: &mut impl io::Write, bytes: &[u8]) -> Result<bool, CliError> {
    match output.write_all(bytes).and_then(|()| output.flush()) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(CliError::output(error)),
    }
}

/// Prints a line to standard error.
pub fn note(text: &str) {
    // Nothing can be done when standard error is closed.
    let _ = writeln!(io::stderr(), "{}", plain_text::lines(text));
}

/// Formats a count with its noun: `1 node`, `2 nodes`.
pub fn counted(count: u64, word: &str) -> String {
    format!("{count} {word}{}", if count == 1 { "" } else { "s" })
}

/// Formats a number with thousands separators: `49,998`.
pub fn grouped(count: usize) -> String {
    let digits = count.to_string();
    let mut grouped = String::with_capacity(digits.len() + digits.len() / 3);
    for (index, digit) in digits.char_indices() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            grouped.push(',');
        }
        grouped.push(digit);
    }
    grouped
}

/// Like [`note`], but only on a terminal, because scripts may treat any output on standard error as a failure.
pub fn remark(text: &str) {
    if terminal::is_watched() {
        note(text);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_numbers_are_grouped() {
        assert_eq!(
            [0, 999, 1_000, 49_998, 1_234_567].map(grouped),
            ["0", "999", "1,000", "49,998", "1,234,567"]
        );
    }

    #[test]
    fn a_closed_pipe_is_detected() {
        // Regression: `rookery mqtt subscribe ... | head -n 1` never exited, because the closed pipe was ignored.
        let (reader, mut writer) = io::pipe().unwrap();
        assert!(write_to(&mut writer, b"one\n").unwrap());
        drop(reader);
        assert!(!write_to(&mut writer, b"two\n").unwrap());
    }
}
