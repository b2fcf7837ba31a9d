//! `updateMask` in JSON: paths separated by commas. The standard mapping turns all of a path into snake case, which
//! would make another key of `topicAliases.tempOut`. Here only the names of fields are converted.

use serde::Deserialize;
use serde_json::value::RawValue;

/// Fields whose entries are fields too, and not keys that the user chose.
const WITH_FIELDS: [&str; 1] = ["log_options"];

#[derive(Deserialize)]
struct WithMask<'a> {
    #[serde(borrow, rename = "updateMask", alias = "update_mask")]
    mask: &'a RawValue,
}

/// The paths of the mask in a body, and the body with an empty mask of the same length in its place, so that errors
/// name the right columns. `None` if there is no mask, or the body is malformed, which its reader will say.
pub fn take(body: &str) -> Option<(Vec<String>, String)> {
    let raw = serde_json::from_str::<WithMask<'_>>(body).ok()?.mask.get();
    let text: String = serde_json::from_str(raw).ok()?;
    // The raw value is a part of the body.
    let start = raw.as_ptr().addr().checked_sub(body.as_ptr().addr())?;
    let (before, after) = (body.get(..start)?, body.get(start + raw.len()..)?);
    Some((paths(&text), format!("{before}\"\"{}{after}", " ".repeat(raw.len() - 2))))
}

/// An empty path between commas stays, and is refused like any that does not exist.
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
