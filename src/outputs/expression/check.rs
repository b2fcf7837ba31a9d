//! Finds the parts of an expression that fail for every message: wrong calls, and fields that the schema lacks.
//!
//! This is separate from compiling, because a stored output with such a flaw must still load.

use super::shape::ValueShape;
use super::tree::{Expression, LiteralItem, Term};
use crate::datum::Datum;

/// A part of an expression that never has a value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ExpressionFlaw {
    pub reason: String,
    /// False if the expression can still work, for example through a fallback.
    pub is_fatal: bool,
}

/// How the whole expression depends on a term.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    /// The term is the expression, or one of its `&&` conditions, so it is useless if it can never be true.
    Result,
    /// The expression has no value without this term.
    Operand,
    /// The expression has an alternative.
    Optional,
}

impl Expression {
    /// Returns the shape of the result and the flaws, given the shapes of the variables `json` and `item`.
    pub(crate) fn check(&self, json: &ValueShape, item: &ValueShape) -> (ValueShape, Vec<ExpressionFlaw>) {
        let mut checker = Checker { json, item, flaws: Vec::new() };
        (checker.term(&self.root, Role::Result), checker.flaws)
    }
}

struct Checker<'a> {
    json: &'a ValueShape,
    item: &'a ValueShape,
    flaws: Vec<ExpressionFlaw>,
}

impl Checker<'_> {
    fn term(&mut self, term: &Term, role: Role) -> ValueShape {
        let operand_role = if role == Role::Optional { role } else { Role::Operand };
        // `has` and `&&` can turn a missing value into false, which an enclosing term may use.
        let test_role = if role == Role::Result { role } else { Role::Optional };
        match term {
            Term::Variable(name) if name == "json" => return self.json.clone(),
            Term::Variable(name) if name == "item" => return self.item.clone(),
            Term::Constant(_) | Term::Variable(_) => {}
            Term::Select(container, key) => return self.field(container, &key.text, operand_role),
            Term::OptionalAccess(operands) => return self.index(operands, operand_role),
            Term::Binary(operator, operands) if operator.is_index() => {
                return self.index(operands, operand_role);
            }
            Term::Binary(_, operands) => self.terms(operands.iter(), operand_role),
            Term::Has(container, key) => {
                self.field(container, &key.text, test_role);
            }
            Term::HasValue(operand) => self.terms([&**operand], test_role),
            Term::And(operands) => self.terms(operands.iter(), test_role),
            Term::Or(operands) | Term::OrValue(operands) => self.terms(operands.iter(), Role::Optional),
            Term::Conditional(operands) => {
                self.term(&operands[0], operand_role);
                self.terms(&operands[1..], Role::Optional);
            }
            Term::Not(operand) | Term::Negate(operand) => self.terms([&**operand], operand_role),
            Term::Call { function, receiver, arguments } => {
                if !function.accepts(receiver.is_some(), arguments.len()) {
                    self.report(function.usage_error(), role);
                }
                self.terms(receiver.as_deref().into_iter().chain(arguments), operand_role);
            }
            Term::List(items) => {
                for item in items {
                    self.literal_item(item, operand_role);
                }
            }
            Term::Map(entries) => {
                for (key, item) in entries {
                    self.term(key, operand_role);
                    self.literal_item(item, operand_role);
                }
            }
        }
        ValueShape::Unknown
    }

    fn terms<'t>(&mut self, terms: impl IntoIterator<Item = &'t Term>, role: Role) {
        for term in terms {
            self.term(term, role);
        }
    }

    fn literal_item(&mut self, item: &LiteralItem, role: Role) {
        self.term(&item.value, if item.is_optional { Role::Optional } else { role });
    }

    fn index(&mut self, [container, key]: &[Term; 2], role: Role) -> ValueShape {
        if let Term::Constant(Datum::Text(name)) = key {
            return self.field(container, name, role);
        }
        self.term(key, role);
        self.term(container, role).element()
    }

    fn field(&mut self, container: &Term, name: &str, role: Role) -> ValueShape {
        self.term(container, role).field(name).unwrap_or_else(|reason| {
            self.report(reason, role);
            ValueShape::Unknown
        })
    }

    fn report(&mut self, reason: String, role: Role) {
        self.flaws.push(ExpressionFlaw { reason, is_fatal: role != Role::Optional });
    }
}
