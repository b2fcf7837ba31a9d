//! Parses `updateMask`, a comma-separated list of paths. The standard JSON mapping converts whole paths to snake case,
//! which would corrupt the map key in `topicAliases.tempOut`. This module converts only field names.

use serde::Deserialize;
use serde_json::value::RawValue;

/// Fields whose subpaths are field names rather than map keys.
const WITH_FIELDS: [&str; 1] = ["log_options"];

#[derive(Deserialize)]
struct WithMask<'a> {
    #[serde(borrow, rename = "updateMask", alias = "update_mask")]
    mask: &'a RawValue,
}

/// Returns the mask's paths, and the body with the mask blanked out. The length stays the same, so that parse errors
/// report the right columns. `None` if there is no mask, or the body is malformed, which the main parser reports.
pub fn take(body: &str) -> Option<(Vec<String>, String)> {
    let raw = serde_json::from_str::<WithMask<'_>>(body).ok()?.mask.get();
    let text: String = serde_json::from_str(raw).ok()?;
    // `raw` borrows from `body`, so the pointer difference is its offset.
    let start = raw.as_ptr().addr().checked_sub(body.as_ptr().addr())?;
    let (before, after) = (body.get(..start)?, body.get(start + raw.len()..)?);
    Some((paths(&text), format!("{before}\"\"{}{after}", " ".repeat(raw.len() - 2))))
}

/// Splits at commas outside backticks. Empty paths are kept, and later rejected like any unknown path.
fn paths(text: &str) -> Vec<String> {
    if text.is_empty() {
        return Vec::new();
    }
    let mut is_quoted = false;
    let is_separator = |character| {
        is_quoted ^= character == '`';
        character == ',' && !is_quoted
    };
    text.split(is_separator).map(|path| in_snake_case(path.trim())).collect()
}

fn in_snake_case(path: &str) -> String {
    let Some((field, entry)) = path.split_once('.') else { return snake_case(path) };
    let field = snake_case(field);
    let entry = if WITH_FIELDS.contains(&field.as_str()) { snake_case(entry) } else { entry.to_owned() };
    format!("{field}.{entry}")
}

fn snake_case(name: &str) -> String {
    let mut snake = String::with_capacity(name.len());
    for character in name.chars() {
        if character.is_ascii_uppercase() {
            snake.push('_');
        }
        snake.push(character.to_ascii_lowercase());
    }
    snake
}
