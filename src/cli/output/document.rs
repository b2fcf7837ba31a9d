//! Parses JSON from users and devices, such as twins, without rounding its numbers.

use rookery_engine::domain::json_text;
use serde_json::value::RawValue;

use super::value::Value;
use crate::error::CliError;

/// Values nested deeper than this are kept as raw JSON.
const DEPTH_MAX: usize = 100;

/// A document as a tree, with its keys sorted. An empty text is `null`.
pub fn parse(text: &str) -> Result<Value, CliError> {
    if text.is_empty() {
        return Ok(Value::Null);
    }
    let text = json_text::checked(text).map_err(|error| CliError::Answer(error.to_string()))?;
    Ok(tree(text, 0))
}

fn tree(text: &str, depth: usize) -> Value {
    let parsed = match text.as_bytes().first() {
        Some(b'{') if depth < DEPTH_MAX => json_text::members(text).ok().map(|fields| {
            Value::Object(fields.into_iter().map(|(key, raw)| (key, tree(raw, depth + 1))).collect())
        }),
        Some(b'[') if depth < DEPTH_MAX => json_text::items(text)
            .ok()
            .map(|values| Value::List(values.into_iter().map(|raw| tree(raw, depth + 1)).collect())),
        Some(b'"' | b't' | b'f' | b'n') => serde_json::from_str(text).ok(),
        _ => None,
    };
    // Only what `RawValue` accepts can be printed verbatim.
    parsed.unwrap_or_else(|| match serde_json::from_str::<&RawValue>(text) {
        Ok(_) => Value::Verbatim(text.to_owned()),
        Err(_) => Value::Text(text.to_owned()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::{json, yaml};

    #[test]
    fn numbers_keep_their_digits_in_json_and_yaml() {
        let text = r#"{"a":[30,2.10,1e400],"b":{"c":123456789012345678901234567890},"d":"\ud800","e":null}"#;
        let document = parse(text).unwrap();
        assert_eq!(json::line(&document).trim_end(), text);
        assert!(yaml::to_yaml(&document).starts_with("a:\n  - 30\n  - 2.10\n  - 1e400\n"));
    }
}
