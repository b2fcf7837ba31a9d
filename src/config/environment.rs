//! Parses settings from environment variables, such as `ROOKERY_CLUSTER__JOIN=[a:8550, b:8550]`.

use serde::Deserialize as _;
use serde_json::Value;
use toml::de::ValueDeserializer;

use super::settings::Raw;

const PREFIX: &str = "ROOKERY_";

/// The variables of this process, with their values.
pub fn variables() -> Vec<(String, String)> {
    std::env::vars_os()
        .map(|(name, value)| (name.display().to_string(), value.display().to_string()))
        .collect()
}

/// Whether the process runs in the container image, which sets this variable.
pub fn is_container(variables: &[(String, String)]) -> bool {
    variables.iter().any(|(name, value)| name == "ROOKERY_IN_CONTAINER" && value == "true")
}

/// The section and key that a variable sets. Variables without a section, such as `ROOKERY_ENDPOINT`, belong to the
/// CLI.
pub fn key(name: &str) -> Option<(String, String)> {
    let written = name.trim().to_ascii_uppercase().strip_prefix(PREFIX)?.to_ascii_lowercase();
    let (section, key) = written.split_once("__")?;
    (!written.split("__").any(str::is_empty)).then(|| (section.to_owned(), key.to_owned()))
}

/// The possible interpretations of a value, most likely first: `7` is a number, but also a valid node name.
pub fn readings(written: &str) -> Vec<Value> {
    let written = written.trim();
    let number = || written.parse::<i128>().ok().and_then(serde_json::Number::from_i128).map(Value::Number);
    let typed = written.parse().ok().map(Value::Bool).or_else(number).or_else(|| list(written));
    typed.into_iter().chain([unquote(written).unwrap_or_else(|| written.to_owned()).into()]).collect()
}

/// Parses a list of strings in brackets. Only items that contain a comma or bracket need quotes.
fn list(written: &str) -> Option<Value> {
    let mut rest = written.strip_circumfix('[', ']')?.trim();
    let mut items = Vec::new();
    while !rest.is_empty() {
        let mut ends = rest.match_indices(',').map(|(end, _)| end).chain([rest.len()]);
        let (item, end) = ends.find_map(|end| {
            let item = rest[..end].trim();
            let is_plain = !item.starts_with('"') && !item.contains(['[', ']']);
            Some((unquote(item).or_else(|| is_plain.then(|| item.to_owned()))?, end))
        })?;
        items.push(Value::String(item));
        rest = rest.get(end + 1..).unwrap_or_default().trim_start();
    }
    Some(Value::Array(items))
}

/// Parses a double-quoted string, or a single-quoted character.
fn unquote(written: &str) -> Option<String> {
    let is_quoted = written.starts_with('"') || written.starts_with('\'') && written.chars().count() == 3;
    is_quoted.then(|| ValueDeserializer::parse(written).and_then(String::deserialize).ok())?
}

/// A warning for a variable that looks like a setting but sets nothing. The warning never includes the value.
pub fn unread_variable(name: &str) -> Option<String> {
    let written = name.strip_prefix(PREFIX)?.to_ascii_lowercase();
    if matches!(written.as_str(), "admin_token" | "admin_token_file") {
        return Some(format!(
            "{name} is ignored: put the token in a file, and set {PREFIX}SECURITY__ADMIN_TOKEN_FILE to its path"
        ));
    }
    let written = written.replace(['.', '-'], "_");
    let (section, key) = written.split_once('_')?;
    serde_json::to_value(Raw::default()).ok()?.get(section)?.get(key)?;
    let meant = format!("{PREFIX}{section}__{key}").to_ascii_uppercase();
    Some(format!("{name} is ignored: use {meant}, with two underscores after the section"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn values_are_read_with_and_without_quotes() {
        for (written, expected) in [
            ("false", json!(false)),
            (" 007\r", json!(7)),
            ("-1", json!(-1)),
            ("18446744073709551615", json!(u64::MAX)),
            ("", json!("")),
            ("\"7\"", json!("7")),
            ("'a'", json!("a")),
            ("\"open", json!("\"open")),
            ("info,h2=off", json!("info,h2=off")),
            ("[::]:8883", json!("[::]:8883")),
            ("[a],[b]", json!("[a],[b]")),
            ("[]", json!([])),
            ("[a:1, b:2,]", json!(["a:1", "b:2"])),
            (r#"["[::1]:1", é, "c,\"\u0064"]"#, json!(["[::1]:1", "é", "c,\"d"])),
        ] {
            assert_eq!(readings(written)[0], expected, "{written}");
        }
    }

    /// These variables were ignored without a warning.
    #[test]
    fn a_variable_that_resembles_a_setting_names_the_right_one() {
        for (name, meant) in [
            ("ROOKERY_LISTEN.MQTT", "ROOKERY_LISTEN__MQTT,"),
            ("ROOKERY_NODE.DATA-DIR", "ROOKERY_NODE__DATA_DIR,"),
            ("ROOKERY_ADMIN_TOKEN", "ROOKERY_SECURITY__ADMIN_TOKEN_FILE"),
            ("ROOKERY_ADMIN_TOKEN_FILE", "ROOKERY_SECURITY__ADMIN_TOKEN_FILE"),
        ] {
            assert!(unread_variable(name).unwrap().contains(meant), "{name}");
        }
        for name in ["ROOKERY_CONTEXT", "ROOKERY_TOKEN_FILE", "ROOKERY_LISTEN__MQTT"] {
            assert_eq!(unread_variable(name), None, "{name}");
        }
    }

    #[test]
    fn a_variable_needs_a_section_and_a_key() {
        for name in ["ROOKERY_NODE__DATA_DIR", "rookery_node__data_dir"] {
            assert_eq!(key(name), Some(("node".into(), "data_dir".into())));
        }
        for name in ["ROOKERY_DATA_DIR", "ROOKERY_NODE__", "ROOKERY___NAME", "NODE__NAME"] {
            assert_eq!(key(name), None, "{name}");
        }
    }
}
