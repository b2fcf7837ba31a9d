//! Operators with two operands.
//!
//! Arithmetic differs from standard CEL, where `json.t * 1.8` fails whenever a device sends `21` instead of `21.5`.

use std::cmp::Ordering;

use cel::common::ast::operators as names;
use smol_str::ToSmolStr as _;

use super::error::{Evaluated, NoValue};
use super::scalars;
use crate::budget::{Budget, OverBudget};
use crate::datum::{Datum, DatumKey, whole};

/// The longest string, byte string or list that `+` makes.
const JOINED_MAX: usize = 1 << 20;

type Implementation = fn(&Datum, &Datum, &Budget) -> Evaluated;

#[derive(Debug)]
pub(super) struct BinaryOperator {
    /// The parser's name for the operator, such as `_+_`.
    pub name: &'static str,
    implementation: Implementation,
}

const fn operator(name: &'static str, implementation: Implementation) -> BinaryOperator {
    BinaryOperator { name, implementation }
}

pub(super) static BINARY_OPERATORS: [BinaryOperator; 13] = [
    operator(names::ADD, add),
    operator(names::SUBSTRACT, |left, right, _| calculate(left, right, i128::checked_sub, |a, b| a - b)),
    operator(names::MULTIPLY, |left, right, _| calculate(left, right, i128::checked_mul, |a, b| a * b)),
    operator(names::DIVIDE, |left, right, _| divide(left, right)),
    operator(names::MODULO, |left, right, _| remainder(left, right)),
    operator(names::EQUALS, |left, right, budget| Ok(Datum::Bool(equals(left, right, budget)?))),
    operator(names::NOT_EQUALS, |left, right, budget| Ok(Datum::Bool(!equals(left, right, budget)?))),
    operator(names::LESS, |left, right, _| order(left, right, Ordering::is_lt)),
    operator(names::LESS_EQUALS, |left, right, _| order(left, right, Ordering::is_le)),
    operator(names::GREATER, |left, right, _| order(left, right, Ordering::is_gt)),
    operator(names::GREATER_EQUALS, |left, right, _| order(left, right, Ordering::is_ge)),
    operator(names::IN, is_in),
    operator(names::INDEX, index),
];

impl BinaryOperator {
    pub fn is_index(&self) -> bool {
        self.name == names::INDEX
    }

    pub fn apply(&self, left: &Datum, right: &Datum, budget: &Budget) -> Evaluated {
        budget.scan(left.byte_length().min(right.byte_length()))?;
        (self.implementation)(left, right, budget)
            .map_err(|error| error.in_function(&self.name.replace(['_', '@'], "")))
    }
}

fn calculate(
    left: &Datum,
    right: &Datum,
    of_integers: fn(i128, i128) -> Option<i128>,
    of_doubles: fn(f64, f64) -> f64,
) -> Evaluated {
    if let Some((a, b)) = left.as_integer().zip(right.as_integer()) {
        let result = of_integers(a, b).and_then(Datum::integer);
        return result.ok_or_else(|| NoValue::failed("the result needs more than 64 bits"));
    }
    let (a, b) =
        left.as_double().zip(right.as_double()).ok_or_else(|| NoValue::wrong_types([left, right]))?;
    Ok(Datum::Double(of_doubles(a, b)))
}

pub(super) fn add(left: &Datum, right: &Datum, budget: &Budget) -> Evaluated {
    let check_length = |length| match length {
        0..=JOINED_MAX => Ok(()),
        _ => Err(NoValue::failed(format_args!("the result must have at most {JOINED_MAX} bytes or items"))),
    };
    if let Some((a, b)) = left.as_text().zip(right.as_text()) {
        check_length(a.len() + b.len())?;
        Ok(Datum::text(&[a, b].concat(), budget)?)
    } else if let (Datum::Bytes(a), Datum::Bytes(b)) = (left, right) {
        check_length(a.len() + b.len())?;
        Ok(Datum::bytes(&[a.as_slice(), b.as_slice()].concat(), budget)?)
    } else if let (Datum::List(a), Datum::List(b)) = (left, right) {
        check_length(a.len() + b.len())?;
        Datum::list(a.iter().chain(b.iter()).cloned().map(Ok), budget)
    } else {
        calculate(left, right, i128::checked_add, |a, b| a + b)
    }
}

fn divide(left: &Datum, right: &Datum) -> Evaluated {
    match left.as_integer().zip(right.as_integer()) {
        _ if right.as_double() == Some(0.0) => Err(NoValue::failed("division by zero")),
        Some((a, b)) if a % b != 0 => Ok(Datum::Double(a as f64 / b as f64)),
        _ => calculate(left, right, i128::checked_div, |a, b| a / b),
    }
}

fn remainder(left: &Datum, right: &Datum) -> Evaluated {
    match (left, right) {
        _ if right.as_double() == Some(0.0) => Err(NoValue::failed("division by zero")),
        (Datum::UInt(a), Datum::UInt(b)) => Ok(Datum::UInt(a % b)),
        _ => calculate(left, right, i128::checked_rem, |a, b| a % b),
    }
}

fn order(left: &Datum, right: &Datum, is_wanted: fn(Ordering) -> bool) -> Evaluated {
    let ordering = scalars::compare(left, right).ok_or_else(|| NoValue::wrong_types([left, right]))?;
    Ok(Datum::Bool(is_wanted(ordering)))
}

fn equals(left: &Datum, right: &Datum, budget: &Budget) -> Result<bool, OverBudget> {
    budget.scan(left.byte_length().min(right.byte_length()))?;
    match (left, right) {
        (Datum::Null, Datum::Null) => Ok(true),
        (Datum::Int(a), Datum::Int(b)) => Ok(a == b),
        (Datum::Text(a), Datum::Text(b)) => Ok(a == b),
        (Datum::Type(a), Datum::Type(b)) => Ok(a == b),
        (Datum::List(a), Datum::List(b)) if a.len() == b.len() => {
            for (a, b) in a.iter().zip(b.iter()) {
                if !equals(a, b, budget)? {
                    return Ok(false);
                }
            }
            Ok(true)
        }
        (Datum::Map(a), Datum::Map(b)) if a.len() == b.len() => {
            for ((key_a, a), (key_b, b)) in a.iter().zip(b.iter()) {
                budget.scan(key_a.text.len())?;
                if key_a != key_b || !equals(a, b, budget)? {
                    return Ok(false);
                }
            }
            Ok(true)
        }
        _ => Ok(scalars::compare(left, right) == Some(Ordering::Equal)),
    }
}

fn is_in(wanted: &Datum, container: &Datum, budget: &Budget) -> Evaluated {
    match container {
        Datum::List(items) => {
            for item in items.iter() {
                if equals(item, wanted, budget)? {
                    return Ok(Datum::Bool(true));
                }
            }
            Ok(Datum::Bool(false))
        }
        Datum::Map(_) => Ok(Datum::Bool(container.get(&lookup_key(wanted, budget)?).is_some())),
        _ => Err(NoValue::wrong_types([wanted, container])),
    }
}

/// The key of an entry in a map literal.
pub(super) fn map_key(value: &Datum) -> Result<DatumKey, NoValue> {
    let text = match value {
        Datum::Text(text) => return Ok(text.clone().into()),
        Datum::Bool(flag) => flag.to_smolstr(),
        Datum::Int(number) => number.to_smolstr(),
        Datum::UInt(number) => number.to_smolstr(),
        other => return Err(NoValue::failed(format_args!("a map key cannot be a {}", other.type_name()))),
    };
    Ok(DatumKey { text, is_quoted: false })
}

/// A double cannot be a key, but it finds the equal integer.
fn lookup_key(value: &Datum, budget: &Budget) -> Result<DatumKey, NoValue> {
    budget.scan(value.byte_length())?;
    match value {
        Datum::Double(number) | Datum::Decimal(number, _) => {
            let text = whole(*number).map_or_else(|| number.to_smolstr(), |integer| integer.to_smolstr());
            Ok(DatumKey { text, is_quoted: false })
        }
        other => map_key(other),
    }
}

/// A number as an index into a list or string.
pub(super) fn position(value: &Datum) -> Option<usize> {
    usize::try_from(whole(value.as_double()?)?).ok()
}

fn index(container: &Datum, key: &Datum, budget: &Budget) -> Evaluated {
    match (container, key.as_double()) {
        (Datum::Map(_), _) => {
            let key = lookup_key(key, budget)?;
            container.get(&key).cloned().ok_or_else(|| NoValue::missing(&key.text))
        }
        (Datum::List(items), Some(number)) => {
            let item = position(key).and_then(|index| items.get(index));
            item.cloned().ok_or_else(|| {
                NoValue::failed(format_args!("index {number} is out of bounds for a list of {}", items.len()))
            })
        }
        _ => Err(NoValue::wrong_types([container, key])),
    }
}

/// Unlike in standard CEL, null counts as missing: devices send it for a reading that they do not have.
pub(super) fn optional_access(container: &Datum, key: &Datum, budget: &Budget) -> Evaluated {
    let name = lookup_key(key, budget)?;
    let found = match container {
        Datum::List(items) => position(key).and_then(|index| items.get(index)),
        other => other.get(&name),
    };
    found.filter(|value| !matches!(value, Datum::Null)).cloned().ok_or_else(|| NoValue::missing(&name.text))
}
