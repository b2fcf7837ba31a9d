//! Variables and conditions of policies, for one connection of one thing.

use super::export::Thing;
use super::glob::{self, Glob};
use super::policy::PolicyCondition;
use crate::import::fleet::ImportedDevice;
use crate::import::rights::topics::SourceFilter;

/// An answer that the export may leave open. The lesser of two is "and", the greater "or".
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Truth {
    /// Never.
    No,
    /// It depends on something that is not known.
    Maybe,
    /// Always.
    Yes,
}

impl Truth {
    /// Of a fact.
    pub fn of(is_true: bool) -> Self {
        if is_true { Self::Yes } else { Self::No }
    }

    /// The opposite, if `is_inverted`.
    pub fn inverted_if(self, is_inverted: bool) -> Self {
        match self {
            Self::No | Self::Yes if is_inverted => Self::of(self == Self::No),
            same => same,
        }
    }
}

/// What a policy can know of a connection.
#[derive(Clone, Copy)]
pub struct PolicyContext<'a> {
    /// The name of the thing.
    pub name: &'a str,
    /// The thing.
    pub thing: &'a Thing,
    /// What it becomes here.
    pub device: &'a ImportedDevice,
    /// Region and account of its certificate, as the beginning of an ARN.
    pub account: &'a str,
    /// The client identifier; `None` for any but the name of the thing.
    pub client_id: Option<&'a str>,
}

/// The name of a resource with values in the place of variables.
pub struct Expanded {
    /// With `*` for values that are not known.
    pub glob: Glob,
    /// Whether there is such a one.
    pub has_unknown: bool,
    /// Whether there is a value that the variable may also lack.
    pub has_optional: bool,
}

enum VariableValue<'a> {
    Known(&'a str),
    /// AWS finds the thing by the client identifier, unless the certificate is attached to it exclusively.
    Optional(&'a str),
    Missing,
    Unknown,
}

impl Expanded {
    /// Whether it matches exactly what the resource does.
    pub fn is_exact(&self) -> bool {
        !self.has_unknown && !self.has_optional
    }
}

impl<'a> PolicyContext<'a> {
    /// Whether AWS is sure to know the thing, and so its attributes and groups.
    pub fn is_named(&self) -> bool {
        self.client_id == Some(self.name)
    }

    fn value(&self, variable: &str) -> VariableValue<'a> {
        let attribute =
            variable.strip_prefix("iot:Connection.Thing.Attributes[").and_then(|it| it.strip_suffix(']'));
        let of_thing = match (variable, attribute) {
            (_, Some(key)) => self.thing.attributes.get(key).map(String::as_str),
            ("iot:Connection.Thing.ThingName", _) => Some(self.name),
            ("iot:Connection.Thing.ThingTypeName", _) => Some(self.thing.kind.as_str()),
            ("iot:Connection.Thing.IsAttached", _) => Some("true"),
            ("iot:ClientId", _) => {
                return self.client_id.map_or(VariableValue::Unknown, VariableValue::Known);
            }
            // A certificate is only ever shown in TLS.
            ("aws:SecureTransport", _) => return VariableValue::Known("true"),
            ("$", _) => return VariableValue::Known("$"),
            _ => return VariableValue::Unknown,
        };
        match of_thing {
            None | Some("") => VariableValue::Missing,
            Some(value) if self.is_named() => VariableValue::Known(value),
            Some(value) => VariableValue::Optional(value),
        }
    }

    /// What stands for the value of a variable in a rule: a placeholder if that gives the same, otherwise the value.
    fn push_template(&self, template: &mut String, variable: &str, value: &str) {
        let key = variable.split_once('[').map(|(_, key)| key.trim_end_matches(']').to_lowercase());
        match key {
            Some(key) if self.device.labels.get(&key).is_some_and(|label| label == value) => {
                template.push_str(&format!("{{label.{key}}}"));
            }
            None if value == self.device.name => template.push_str("{name}"),
            _ => template.push_str(value),
        }
    }

    /// `None` if a variable has no value: then the resource matches nothing.
    pub fn expand(&self, name: &str) -> Option<Expanded> {
        let mut filter = SourceFilter::literal("");
        let (mut rest, mut has_unknown, mut has_optional) = (name, false, false);
        while let Some((before, (variable, behind))) =
            rest.split_once("${").and_then(|(before, rest)| Some((before, rest.split_once('}')?)))
        {
            let value = match self.value(variable) {
                VariableValue::Missing => return None,
                VariableValue::Known(value) => value,
                VariableValue::Optional(value) => {
                    has_optional = true;
                    value
                }
                VariableValue::Unknown => "*",
            };
            has_unknown |= value.contains(['*', '?']);
            filter.text.extend([before, value]);
            filter.template.push_str(before);
            self.push_template(&mut filter.template, variable, value);
            rest = behind;
        }
        filter.text.push_str(rest);
        filter.template.push_str(rest);
        Some(Expanded { glob: Glob(filter), has_unknown, has_optional })
    }

    /// Whether a condition holds. Only comparisons of known texts are decided.
    pub fn holds(&self, condition: &PolicyCondition) -> Truth {
        let operator =
            condition.operator.trim_start_matches("ForAllValues:").trim_start_matches("ForAnyValue:");
        let (fits, is_inverted): (fn(&str, &str) -> bool, bool) = match operator {
            "Bool" => (|one, other| one.eq_ignore_ascii_case(other), false),
            "StringEquals" | "StringNotEquals" => (|one, other| one == other, operator == "StringNotEquals"),
            "StringLike" | "StringNotLike" => (glob::matches, operator == "StringNotLike"),
            _ => return Truth::Maybe,
        };
        let VariableValue::Known(value) = self.value(&condition.variable) else { return Truth::Maybe };
        let answers = condition.values.iter().map(|expected| match self.expand(expected) {
            Some(expected) if expected.is_exact() => Truth::of(fits(&expected.glob.0.text, value)),
            _ => Truth::Maybe,
        });
        answers.max().unwrap_or(Truth::Maybe).inverted_if(is_inverted)
    }
}
