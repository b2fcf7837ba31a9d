//! The input and the result of `rookery output preview` for an alarm rule.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::DynamicMessage;
use rookery_engine::input::document::{self as text_file, TextEncoding};
use rookery_engine::input::file;
use rookery_proto::rookery::outputs::v1::PreviewChange;
use serde_json::{Value as Json, json};

use crate::error::CliError;
use crate::output::document;
use crate::output::value::{Spelling, Value};
use crate::resource::entries;

/// The API takes no larger request.
const FILE_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// Reads a file, or standard input for `-`, as the `sequence` of a request.
pub(super) fn read_sequence(path: &Path, encoding: Option<TextEncoding>) -> Result<Json, CliError> {
    let text = if path == Path::new("-") {
        text_file::read_stream(io::stdin(), FILE_BYTES_MAX, encoding)
    } else {
        text_file::read(path, FILE_BYTES_MAX, encoding)
    };
    text.and_then(|text| parse_sequence(&text).map_err(file::invalid)).map_err(CliError::reading(path))
}

/// Parses lines of `SECONDS PAYLOAD`. The server checks their number and order.
fn parse_sequence(text: &str) -> Result<Json, String> {
    let lines = (1_u32..).zip(text.lines().map(str::trim)).filter(|(_, line)| !line.is_empty());
    let messages = lines.map(|(number, line)| {
        let (seconds, payload) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
        match seconds.parse::<f64>() {
            Ok(at_s) if at_s.is_finite() && at_s >= 0.0 => {
                Ok(json!({ "at_s": at_s, "payload": STANDARD.encode(payload.trim_start()) }))
            }
            _ => Err(format!("line {number} must be SECONDS PAYLOAD, such as: 30 {{\"celsius\": 83}}")),
        }
    });
    let messages = messages.collect::<Result<Vec<_>, _>>()?;
    if messages.is_empty() {
        return Err("the sequence must have at least one line of SECONDS PAYLOAD".to_owned());
    }
    Ok(Json::Array(messages))
}

pub(super) fn change_line(change: &PreviewChange) -> String {
    let fields = if change.fields == "{}" { "" } else { change.fields.as_str() };
    let key =
        if change.key.is_empty() { String::new() } else { format!("[{}]  ", change.key.escape_debug()) };
    let labels = change.labels.iter().map(|(name, value)| format!("{name}={value:?}  "));
    let labels: String = labels.collect::<BTreeSet<_>>().into_iter().collect();
    format!("{:>7} s  {:<7}  {key}{labels}{fields}", change.at_s, change.state).trim_end().to_owned() + "\n"
}

/// The response with the fields of each change as an object, instead of a string.
pub(super) fn with_parsed_fields(answer: &DynamicMessage, spelling: Spelling) -> Result<Value, CliError> {
    let mut changes = Vec::new();
    for change in entries(answer, "changes") {
        let mut change = Value::facts(&change, spelling)?;
        change.replace("fields", document::parse(change.text("fields"))?);
        changes.push(change);
    }
    let mut value = Value::facts(answer, spelling)?;
    value.replace("changes", Value::List(changes));
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_a_time_and_the_rest() {
        let message = |at_s: f64, payload: &str| json!({ "at_s": at_s, "payload": STANDARD.encode(payload) });
        let expected = json!([message(0.0, r#"{"a": 1}"#), message(1.5, "open now"), message(30.0, "")]);
        assert_eq!(parse_sequence("0 {\"a\": 1}\r\n\n  1.5\t open now\n30\n"), Ok(expected));
    }

    #[test]
    fn an_error_names_its_line() {
        for line in ["{\"a\": 1}", "2m open", "-1 open", "inf open", "NaN open"] {
            let error = parse_sequence(&format!("0 open\n\n{line}")).unwrap_err();
            assert!(error.starts_with("line 3 must be"), "{line}: {error}");
        }
        assert!(parse_sequence(" \n").unwrap_err().contains("at least one line"));
    }
}
