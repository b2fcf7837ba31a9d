//! The table of functions.

use std::ops::RangeInclusive;

use super::binary::{self, ByteOrder};
use super::error::{Evaluated, NoValue};
use super::{scalars, senml, strings, times};
use crate::budget::Budget;
use crate::datum::Datum;

/// The cost of a call. Each function also charges for the length of what it reads and makes.
const CALL_STEPS: usize = 8;

/// The receiver of a method is its first argument.
type Implementation = fn(&[Datum], &Budget) -> Evaluated;

/// Whether a call is written as `f(x)` or as `x.f()`.
#[derive(Debug, Clone, Copy)]
enum Style {
    Function,
    Method,
    Either,
}

#[derive(Debug)]
pub(super) struct Builtin {
    pub name: &'static str,
    /// Whether a wrong call fails to compile. Stored outputs may call the standard functions incorrectly.
    pub checks_usage: bool,
    /// The number of arguments, including the receiver.
    count: RangeInclusive<usize>,
    usage: &'static str,
    style: Style,
    implementation: Implementation,
}

/// A standard function of one value.
const fn conversion(name: &'static str, usage: &'static str, implementation: Implementation) -> Builtin {
    Builtin { style: Style::Function, checks_usage: false, ..function(name, 1..=1, usage, implementation) }
}

/// A standard method that looks for one string in another.
const fn search(name: &'static str, usage: &'static str, implementation: Implementation) -> Builtin {
    Builtin { style: Style::Method, checks_usage: false, ..function(name, 2..=2, usage, implementation) }
}

const fn function(
    name: &'static str,
    count: RangeInclusive<usize>,
    usage: &'static str,
    implementation: Implementation,
) -> Builtin {
    Builtin { name, checks_usage: true, count, usage, style: Style::Either, implementation }
}

pub(super) static ALL: &[Builtin] = &[
    Builtin { checks_usage: false, ..function("size", 1..=1, "size(VALUE)", size) },
    search("contains", "STRING.contains(STRING)", strings::contains),
    search("startsWith", "STRING.startsWith(STRING)", strings::starts_with),
    search("endsWith", "STRING.endsWith(STRING)", strings::ends_with),
    conversion("bool", "bool(VALUE)", |values, budget| scalars::convert("bool", values, budget)),
    conversion("bytes", "bytes(VALUE)", |values, budget| scalars::convert("bytes", values, budget)),
    conversion("double", "double(VALUE)", |values, budget| scalars::convert("double", values, budget)),
    conversion("int", "int(VALUE)", |values, budget| scalars::convert("int", values, budget)),
    conversion("string", "string(VALUE)", |values, budget| scalars::convert("string", values, budget)),
    conversion("uint", "uint(VALUE)", |values, budget| scalars::convert("uint", values, budget)),
    conversion("dyn", "dyn(VALUE)", |values, _| only(values).cloned()),
    conversion("type", "type(VALUE)", |values, _| Ok(Datum::Type(only(values)?.type_name()))),
    // Extra arguments are ignored, and working outputs may pass some.
    Builtin { count: 1..=usize::MAX, ..conversion("from_unix", "from_unix(SECONDS)", times::from_unix) },
    function("parse_time", 1..=3, "parse_time(STRING[, ZONE[, FORMAT]])", times::parse_time),
    function("split", 2..=2, "STRING.split(SEPARATOR)", strings::split),
    function("substring", 2..=3, "STRING.substring(START[, END])", strings::substring),
    function("trim", 1..=1, "STRING.trim()", strings::trim),
    function("parse_hex", 1..=1, "parse_hex(STRING)", strings::parse_hex),
    function("from_hex", 1..=1, "from_hex(STRING)", strings::from_hex),
    function("to_hex", 1..=1, "to_hex(BYTES)", strings::to_hex),
    function("from_base64", 1..=1, "from_base64(STRING)", strings::from_base64),
    function("int_be", 1..=1, "int_be(BYTES)", |values, _| binary::signed(values, ByteOrder::Big)),
    function("int_le", 1..=1, "int_le(BYTES)", |values, _| binary::signed(values, ByteOrder::Little)),
    function("uint_be", 1..=1, "uint_be(BYTES)", |values, _| binary::unsigned(values, ByteOrder::Big)),
    function("uint_le", 1..=1, "uint_le(BYTES)", |values, _| binary::unsigned(values, ByteOrder::Little)),
    function("senml", 2..=2, "senml(LIST, time)", senml::resolve),
    function("float_be", 1..=1, "float_be(BYTES)", |values, budget| {
        binary::float(values, ByteOrder::Big, budget)
    }),
    function("float_le", 1..=1, "float_le(BYTES)", |values, budget| {
        binary::float(values, ByteOrder::Little, budget)
    }),
    function("to_signed", 2..=2, "to_signed(INTEGER, BITS)", |values, _| binary::to_signed(values)),
    function("to_unix", 1..=3, "to_unix(STRING[, ZONE[, FORMAT]])", times::to_unix),
    function("replace", 3..=3, "STRING.replace(OLD, NEW)", strings::replace),
];

impl Builtin {
    /// Whether a call with `count` arguments in its parentheses matches the signature.
    pub fn accepts(&self, has_receiver: bool, count: usize) -> bool {
        !matches!((self.style, has_receiver), (Style::Function, true) | (Style::Method, false))
            && self.count.contains(&(count + usize::from(has_receiver)))
    }

    pub fn usage_error(&self) -> String {
        format!("{} must be called as {}", self.name, self.usage)
    }

    pub fn call(&self, arguments: &[Datum], has_receiver: bool, budget: &Budget) -> Evaluated {
        budget.step(CALL_STEPS)?;
        if !self.accepts(has_receiver, arguments.len() - usize::from(has_receiver)) {
            return Err(NoValue::Failed(self.usage_error()));
        }
        (self.implementation)(arguments, budget).map_err(|error| error.in_function(self.name))
    }
}

fn only(arguments: &[Datum]) -> Result<&Datum, NoValue> {
    if let [value] = arguments { Ok(value) } else { Err(NoValue::wrong_types(arguments)) }
}

fn size(arguments: &[Datum], budget: &Budget) -> Evaluated {
    let size = match arguments {
        [Datum::Text(text)] => {
            // Counting characters is several times as fast as searching.
            budget.scan(text.len() / 4)?;
            text.chars().count()
        }
        [Datum::Bytes(bytes)] => bytes.len(),
        [Datum::List(items)] => items.len(),
        [Datum::Map(entries)] => entries.len(),
        _ => return Err(NoValue::wrong_types(arguments)),
    };
    Ok(Datum::unsigned(size as u64))
}
