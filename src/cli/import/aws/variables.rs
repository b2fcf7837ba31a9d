//! Expands the variables and evaluates the conditions of AWS policies, for one connection of one thing.

use super::export::Thing;
use super::glob::{self, Glob};
use super::policy::PolicyCondition;
use crate::import::fleet::ImportedDevice;
use crate::import::rights::topics::SourceFilter;

/// Three-valued logic, for facts that an export may not reveal. `min` is AND, and `max` is OR.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Truth {
    No,
    /// Depends on information that the export lacks.
    Maybe,
    Yes,
}

impl Truth {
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

/// The connection attributes that policy variables refer to.
#[derive(Clone, Copy)]
pub struct PolicyContext<'a> {
    /// The name of the thing.
    pub name: &'a str,
    pub thing: &'a Thing,
    /// The device that the thing is imported as.
    pub device: &'a ImportedDevice,
    /// The certificate's ARN prefix, which has the region and account.
    pub account: &'a str,
    /// `None` stands for any client ID other than the thing name.
    pub client_id: Option<&'a str>,
}

/// A resource name with its variables substituted.
pub struct Expanded {
    /// Unknown values are replaced by `*`.
    pub glob: Glob,
    /// Whether any value is unknown.
    pub has_unknown: bool,
    /// Whether any variable might be unset for this connection.
    pub has_optional: bool,
}

enum VariableValue<'a> {
    Known(&'a str),
    /// Possibly unset: AWS finds the thing by client ID, unless the certificate is attached exclusively.
    Optional(&'a str),
    Missing,
    Unknown,
}

impl Expanded {
    /// Whether the glob matches exactly the same names as the original resource.
    pub fn is_exact(&self) -> bool {
        !self.has_unknown && !self.has_optional
    }
}

impl<'a> PolicyContext<'a> {
    /// Whether the client ID is the thing name, so that AWS certainly knows the thing's attributes and groups.
    pub fn is_named(&self) -> bool {
        self.client_id == Some(self.name)
    }

    fn value(&self, variable: &str) -> VariableValue<'a> {
        let attribute = variable.strip_circumfix("iot:Connection.Thing.Attributes[", ']');
        let of_thing = match (variable, attribute) {
            (_, Some(key)) => self.thing.attributes.get(key).map(String::as_str),
            ("iot:Connection.Thing.ThingName", _) => Some(self.name),
            ("iot:Connection.Thing.ThingTypeName", _) => Some(self.thing.kind.as_str()),
            ("iot:Connection.Thing.IsAttached", _) => Some("true"),
            ("iot:ClientId", _) => {
                return self.client_id.map_or(VariableValue::Unknown, VariableValue::Known);
            }
            // Certificate authentication always uses TLS.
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

    /// Appends a variable to a rule pattern: as a placeholder if one expands to the same value, otherwise literally.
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

    /// Substitutes the variables in a resource name. `None` if one is unset, so that the resource matches nothing.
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

    /// Evaluates a condition. Anything but a string or boolean comparison of known values gives `Maybe`.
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
