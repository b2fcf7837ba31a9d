//! A compiled expression.

use std::collections::BTreeSet;

use smol_str::SmolStr;

use super::functions::Builtin;
use super::operators::BinaryOperator;
use crate::datum::{Datum, DatumKey};

/// A compiled expression.
#[derive(Debug)]
pub struct Expression {
    pub(crate) source: Box<str>,
    pub(super) root: Term,
    /// The variables that the expression reads.
    pub variables: BTreeSet<&'static str>,
    /// The parts of a twin that the expression reads.
    pub parts: BTreeSet<String>,
    /// The rollouts whose device status the expression reads.
    pub rollouts: BTreeSet<String>,
}

/// A node of the tree. There is no optional type at run time: an empty optional is a missing key.
#[derive(Debug)]
pub(super) enum Term {
    Constant(Datum),
    Variable(SmolStr),
    /// `a.b`
    Select(Box<Term>, DatumKey),
    /// `has(a.b)`
    Has(Box<Term>, DatumKey),
    /// `a.?b`, `a[?b]`, and every access that follows one of them.
    OptionalAccess(Box<[Term; 2]>),
    /// `a.orValue(b)` and `a.or(b)`
    OrValue(Box<[Term; 2]>),
    /// `a.hasValue()`
    HasValue(Box<Term>),
    /// `a ? b : c`
    Conditional(Box<[Term; 3]>),
    And(Box<[Term; 2]>),
    Or(Box<[Term; 2]>),
    Not(Box<Term>),
    Negate(Box<Term>),
    Binary(&'static BinaryOperator, Box<[Term; 2]>),
    /// `function(arguments)` or `receiver.function(arguments)`
    Call {
        function: &'static Builtin,
        receiver: Option<Box<Term>>,
        arguments: Vec<Term>,
    },
    List(Vec<LiteralItem>),
    Map(Vec<(Term, LiteralItem)>),
}

impl Term {
    /// The operands of the outermost `&&`s, or else the term itself.
    pub(super) fn conjuncts(&self) -> Vec<&Self> {
        match self {
            Self::And(operands) => operands.iter().flat_map(Self::conjuncts).collect(),
            other => vec![other],
        }
    }
}

/// A value in a list or map literal.
#[derive(Debug)]
pub(super) struct LiteralItem {
    pub value: Term,
    /// Marked with `?`: the item is left out if it has no value.
    pub is_optional: bool,
}
