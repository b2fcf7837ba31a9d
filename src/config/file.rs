//! Reads the TOML configuration file, keeping the line number of every key and error.

use std::path::Path;

use rookery_engine::input::document::{self, TextEncoding};
use serde_json::Value;
use toml::de::DeTable;

use super::Problem;
use super::value::{GivenValue, GivenValues, section_error};

/// Maximum file size.
const BYTES_MAX: u64 = 1024 * 1024;

/// Maximum syntax errors to report. A file in another format has an error on every line.
const SYNTAX_ERRORS_MAX: usize = 20;

/// Adds the file's settings to `given`, and returns any errors.
pub fn read(path: &Path, encoding: Option<TextEncoding>, given: &mut GivenValues) -> Vec<Problem> {
    let name = path.display().to_string();
    match document::read(path, BYTES_MAX, encoding) {
        Ok(text) => parse(&name, &text, given),
        Err(error) => {
            let error = super::confinement::explain_read(path, error);
            let rule = format!("must name a file that can be read: {error}");
            vec![Problem::new("--config", name, rule)]
        }
    }
}

/// Like [`read`], for text that is already in memory.
pub fn parse(name: &str, text: &str, given: &mut GivenValues) -> Vec<Problem> {
    let line_starts: Vec<usize> =
        std::iter::once(0).chain(text.match_indices('\n').map(|(at, _)| at + 1)).collect();
    let line_of =
        |offset: usize| line_starts.partition_point(|start| *start <= offset.min(text.trim_end().len()));
    let syntax_error = |error: &toml::de::Error| {
        let line = line_of(error.span().map_or(0, |span| span.start));
        let hint = hint(text[line_starts[line - 1]..].lines().next().unwrap_or_default());
        // Avoid the error's `Display` output: it quotes the line, which may contain a secret.
        Problem::at("", format!("{name}:{line}"), format!("is not valid TOML: {}{hint}", error.message()))
    };
    let (positions, mut errors) = DeTable::parse_recoverable(text);
    if !errors.is_empty() {
        errors.sort_by_key(|error| error.span().map(|span| span.start));
        errors.dedup_by_key(|error| error.span().map(|span| line_of(span.start)));
        return errors.iter().take(SYNTAX_ERRORS_MAX).map(syntax_error).collect();
    }
    let tree: Value = match toml::from_str(text) {
        Ok(tree) => tree,
        Err(error) => return vec![syntax_error(&error)],
    };
    let mut problems = Vec::new();
    for (section, content) in positions.get_ref() {
        let (line, section) = (line_of(section.span().start), &**section.get_ref());
        let keys = content.get_ref().as_table();
        if let Some(rule) = section_error(section, keys.is_some()) {
            problems.push(Problem::at(section, format!("{name}:{line}"), rule));
            continue;
        }
        for (key, _) in keys.into_iter().flatten() {
            let (line, key) = (line_of(key.span().start), &**key.get_ref());
            let value =
                GivenValue { readings: vec![tree[section][key].clone()], source: format!("{name}:{line}") };
            given.insert((section.to_owned(), key.to_owned()), value);
        }
    }
    problems
}

/// The cause of a syntax error, where it is hard to see.
fn hint(line: &str) -> &'static str {
    if line.contains('\u{a0}') {
        " (the line has a no-break space)"
    } else if line.contains(['“', '”', '„']) {
        " (strings need straight quotes)"
    } else if line.split_once('=').is_some_and(|(_, value)| value.trim_start().starts_with(char::is_numeric))
    {
        " (an address, or a number with commas or a unit, needs quotes: \"16 MiB\")"
    } else {
        ""
    }
}
