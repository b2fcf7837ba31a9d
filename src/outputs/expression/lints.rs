//! Finds the mistakes of people who are used to the SQL rules and templates of other brokers.
//!
//! Unlike the flaws of [`super::check`], these are never a reason to reject an output, because files that have them
//! have always been accepted.

use super::tree::{Expression, Term};
use crate::datum::Datum;

/// The variables of a message that are neither maps nor of a type that depends on the payload.
const WITHOUT_FIELDS: [&str; 15] = [
    "base64",
    "client_id",
    "content_type",
    "correlation_data",
    "id",
    "index",
    "is_json",
    "levels",
    "payload",
    "qos",
    "response_topic",
    "retained",
    "text",
    "time",
    "topic",
];

/// The variables that describe a device.
const DEVICE_VARIABLES: [&str; 2] = ["device", "addressee"];

impl Expression {
    /// The first field that is read from a variable without fields, as the variable and the field.
    pub(crate) fn field_of_scalar(&self) -> Option<(&str, &str)> {
        self.root
            .find(&|term| term.field_of_variable().filter(|(variable, _)| WITHOUT_FIELDS.contains(variable)))
    }

    /// The first variable whose device name the expression reads.
    pub(crate) fn name_variable(&self) -> Option<&str> {
        self.root.find(&|term| {
            let (variable, field) = term.field_of_variable()?;
            (field == "name" && DEVICE_VARIABLES.contains(&variable)).then_some(variable)
        })
    }

    /// The first constant time zone whose sign is the opposite of its offset's, and that offset.
    pub(crate) fn reversed_zone(&self) -> Option<(&str, String)> {
        self.root.find(&|term| {
            let Term::Call { function, .. } = term else { return None };
            let zone = term
                .operands()
                .get(1)
                .copied()
                .filter(|_| ["parse_time", "to_unix"].contains(&function.name));
            let Term::Constant(Datum::Text(zone)) = zone? else { return None };
            Some((zone.as_str(), super::times::reversed_offset(zone)?.to_string()))
        })
    }

    /// The first `${…}` in a string literal.
    pub(crate) fn template_placeholder(&self) -> Option<&str> {
        self.root.find(&|term| {
            let Term::Constant(Datum::Text(text)) = term else { return None };
            let rest = &text[text.find("${")?..];
            Some(&rest[..=rest.find('}')?])
        })
    }
}

impl Term {
    /// Whether the term reads a variable that `test` accepts.
    pub(super) fn reads(&self, test: impl Fn(&str) -> bool) -> bool {
        self.find(&|term| term.variable().filter(|name| test(name))).is_some()
    }

    /// The first result of `test` for this term or one inside it.
    fn find<'a, T>(&'a self, test: &impl Fn(&'a Self) -> Option<T>) -> Option<T> {
        test(self).or_else(|| self.operands().into_iter().find_map(|operand| operand.find(test)))
    }

    fn operands(&self) -> Vec<&Self> {
        match self {
            Self::Constant(_) | Self::Variable(_) => Vec::new(),
            Self::Select(operand, _)
            | Self::Has(operand, _)
            | Self::HasValue(operand)
            | Self::Not(operand)
            | Self::Negate(operand) => vec![operand],
            Self::OptionalAccess(operands)
            | Self::OrValue(operands)
            | Self::And(operands)
            | Self::Or(operands)
            | Self::Binary(_, operands) => operands.iter().collect(),
            Self::Conditional(operands) => operands.iter().collect(),
            Self::Call { receiver, arguments, .. } => {
                receiver.as_deref().into_iter().chain(arguments).collect()
            }
            Self::List(items) => items.iter().map(|item| &item.value).collect(),
            Self::Map(entries) => entries.iter().flat_map(|(key, item)| [key, &item.value]).collect(),
        }
    }

    /// The variable and the field, if the term is `a.b`, `has(a.b)`, `a.?b` or `a['b']`.
    fn field_of_variable(&self) -> Option<(&str, &str)> {
        let operands = match self {
            Self::Select(container, key) | Self::Has(container, key) => {
                return Some((container.variable()?, &*key.text));
            }
            Self::OptionalAccess(operands) => operands,
            Self::Binary(operator, operands) if operator.is_index() => operands,
            _ => return None,
        };
        let [container, Self::Constant(Datum::Text(field))] = &**operands else { return None };
        Some((container.variable()?, &**field))
    }

    fn variable(&self) -> Option<&str> {
        if let Self::Variable(name) = self { Some(name.as_str()) } else { None }
    }
}
