//! Validates requests against the annotations in their `.proto` definitions.
//!
//! The rules are read from the embedded descriptors, so they are not duplicated in code. A handler calls [`check`]
//! before it uses a request. The domain enforces the rules that have no annotation: password character classes, aliases
//! and certificates.
//!
//! [`rules`] compiles the annotations of every message once; [`alphabet`] has the characters of names and labels.

mod alphabet;
mod rules;

use std::fmt;

pub use alphabet::Alphabet;
use prost::{Message, Name};
use prost_reflect::{DescriptorPool, DynamicMessage, MapKey, MessageDescriptor, ReflectMessage, Value};
use rookery_engine::domain::plain_text::prefix;
use rookery_engine::mqtt::characters::is_sendable;
use rookery_engine::mqtt::topic::validate_topic_name;
pub use rules::{FieldRules, Range};
use rules::{MessageRules, RULES};

/// Longest part of an offending value that is echoed, in characters.
const ECHO_CHARACTERS_MAX: usize = 40;

/// Maximum number of violations in one error. Errors are sent in headers, which clients limit to 8 KiB.
pub const VIOLATIONS_MAX: usize = 5;

/// All message types and services of the API, with the well-known types.
pub fn descriptors() -> &'static DescriptorPool {
    RULES.pool()
}

/// The annotated rules of a message.
pub fn rules_of(message: &MessageDescriptor) -> Option<&'static MessageRules> {
    RULES.of(message)
}

/// A field of a request and the rule that it broke.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {rule}")]
pub struct FieldViolation {
    /// Path of the field in the request, such as `log_options.folder_id`.
    pub field: String,
    /// The rule and the offending value, such as `must have at most 50 characters (got 51)`.
    pub rule: String,
    /// Whether the value has characters that the pattern of the field does not allow.
    pub is_pattern_mismatch: bool,
}

impl FieldViolation {
    /// Names a field and the rule that it broke.
    pub fn new(field: impl Into<String>, rule: impl fmt::Display) -> Self {
        Self { field: field.into(), rule: rule.to_string(), is_pattern_mismatch: false }
    }
}

/// Checks every annotated rule of the message and of the messages in it.
///
/// # Errors
/// The first [`VIOLATIONS_MAX`] violations, in the order of the field numbers; never empty.
pub fn check<M: Message + Name>(message: &M) -> Result<(), Vec<FieldViolation>> {
    check_in(Alphabet::Published, message)
}

/// As [`check`], with this alphabet for names and values of labels.
///
/// # Errors
/// As [`check`].
pub fn check_in<M: Message + Name>(alphabet: Alphabet, message: &M) -> Result<(), Vec<FieldViolation>> {
    check_encoded(alphabet, RULES.descriptor::<M>(), &message.encode_to_vec())
}

fn check_encoded(
    alphabet: Alphabet,
    descriptor: MessageDescriptor,
    message: &[u8],
) -> Result<(), Vec<FieldViolation>> {
    let dynamic =
        DynamicMessage::decode(descriptor, message).expect("a message decodes with its own descriptor");
    let mut findings = Findings { alphabet, violations: Vec::new() };
    check_message(&dynamic, format_args!(""), &mut findings);
    let mut violations = findings.violations;
    violations.truncate(VIOLATIONS_MAX);
    if violations.is_empty() { Ok(()) } else { Err(violations) }
}

/// The state of one validation run.
struct Findings {
    alphabet: Alphabet,
    violations: Vec<FieldViolation>,
}

/// A field path that is formatted only if there is a violation.
type FieldPath<'a> = fmt::Arguments<'a>;

fn check_message(message: &DynamicMessage, prefix: FieldPath<'_>, findings: &mut Findings) {
    let descriptor: MessageDescriptor = message.descriptor();
    let Some(rules) = RULES.of(&descriptor) else { return };
    check_oneofs(message, rules, prefix, findings);
    for field in &rules.fields {
        if findings.violations.len() >= VIOLATIONS_MAX {
            return;
        }
        let path = format_args!("{prefix}{}", field.name);
        let is_set = message.has_field(&field.descriptor);
        if !is_set && (field.required || field.in_oneof) {
            if field.required {
                findings.violations.push(FieldViolation::new(path.to_string(), "must not be empty"));
            }
            continue;
        }
        check_value(&message.get_field(&field.descriptor), field, path, findings);
    }
}

fn check_oneofs(
    message: &DynamicMessage,
    rules: &MessageRules,
    prefix: FieldPath<'_>,
    findings: &mut Findings,
) {
    for oneof in &rules.exactly_one {
        // An empty string in the member selects nothing, so it does not count as a choice.
        let chosen = oneof.fields().any(|field| {
            message.has_field(&field)
                && message.get_field(&field).as_str().is_none_or(|text| !text.is_empty())
        });
        if !chosen {
            let members: Vec<_> = oneof.fields().map(|field| field.name().to_owned()).collect();
            let rule = format!("exactly one of {} must be set", members.join(", "));
            findings.violations.push(FieldViolation::new(format!("{prefix}{}", oneof.name()), rule));
        }
    }
}

fn check_value(value: &Value, rules: &FieldRules, path: FieldPath<'_>, findings: &mut Findings) {
    match value {
        Value::Map(map) => {
            check_range(rules.size.as_ref(), map.len(), "entries", path, findings);
            for (key, value) in map {
                if findings.violations.len() >= VIOLATIONS_MAX {
                    return;
                }
                let MapKey::String(key) = key else { continue };
                if let Some(key_rules) = &rules.map_key {
                    check_text(key, key_rules, format_args!("{path} key"), findings);
                }
                check_value(value, rules, format_args!("{path}[{:?}]", echo(key)), findings);
            }
        }
        Value::List(list) => {
            check_range(rules.size.as_ref(), list.len(), "entries", path, findings);
            for (index, value) in list.iter().enumerate() {
                if findings.violations.len() >= VIOLATIONS_MAX {
                    return;
                }
                check_value(value, rules, format_args!("{path}[{index}]"), findings);
            }
        }
        Value::Message(message) => check_message(message, format_args!("{path}."), findings),
        Value::String(text) => check_text(text, rules, path, findings),
        Value::Bytes(data) => check_range(rules.length.as_ref(), data.len(), "bytes", path, findings),
        Value::I64(number) => {
            if let Some(range) = rules.value.as_ref().filter(|range| !range.contains_signed(*number)) {
                let rule = format!("must be {} (got {number})", range.as_value());
                findings.violations.push(FieldViolation::new(path.to_string(), rule));
            }
        }
        _ => {}
    }
}

fn check_text(text: &str, rules: &FieldRules, path: FieldPath<'_>, findings: &mut Findings) {
    check_range(rules.length.as_ref(), text.chars().count(), "characters", path, findings);
    if let Some(pattern) = findings.alphabet.unmatched_pattern(rules, text) {
        let hint = match Alphabet::Extended.unmatched_pattern(rules, text) {
            None => ", unless the request has the header Extended-Names: true",
            Some(_) => "",
        };
        let violation = FieldViolation::new(
            path.to_string(),
            format!("must match {pattern} (got {:?}){hint}", echo(text)),
        );
        findings.violations.push(FieldViolation { is_pattern_mismatch: true, ..violation });
    }
}

fn check_range(
    range: Option<&rules::Range>,
    count: usize,
    unit: &str,
    path: FieldPath<'_>,
    findings: &mut Findings,
) {
    if let Some(range) = range.filter(|range| !range.contains(count)) {
        findings.violations.push(FieldViolation::new(
            path.to_string(),
            format!("must have {} {unit} (got {count})", range.as_count()),
        ));
    }
}

/// The beginning of a value, short enough for an error message.
fn echo(text: &str) -> &str {
    prefix(text, ECHO_CHARACTERS_MAX)
}

/// Validates a command or twin subtopic. Returns `None` if it is empty.
///
/// # Errors
/// A violation of `field` if no client could publish or receive such a topic.
pub fn subtopic<'a>(field: &str, text: &'a str) -> Result<Option<&'a str>, FieldViolation> {
    // Validate the subtopic inside the deepest topic that can contain it.
    let topic = format!("$devices/d/commands/{text}/id");
    validate_topic_name(&topic).map_err(|error| FieldViolation::new(field, error))?;
    if !is_sendable(text) {
        return Err(FieldViolation::new(field, "must not contain a control character or non-character"));
    }
    Ok(Some(text).filter(|text| !text.is_empty()))
}

#[cfg(test)]
mod tests;
