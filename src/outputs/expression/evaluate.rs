//! Evaluates expressions under a budget.

use rookery_engine::domain::catalog::Device;
use smol_str::SmolStr;

use super::error::{Evaluated, NoValue};
use super::functions::Builtin;
use super::tree::{Expression, LiteralItem, Term};
use super::{operators, scalars};
use crate::budget::{Budget, OverBudget};
use crate::datum::{Datum, DatumKey};

/// The cost of one node of the tree.
const TERM_STEPS: usize = 4;
/// The cost of building an error that `&&` or `||` then discards.
const FAILURE_STEPS: usize = 32;

/// Computes the variable with a given name.
type Source<'a> = &'a dyn Fn(&str) -> Result<Datum, NoValue>;

/// The variables of one message or device. Each is computed when it is first read.
pub struct Variables<'a> {
    source: Source<'a>,
    budget: &'a Budget,
    known: Vec<(SmolStr, Evaluated)>,
    /// Whether `has(a.b)` is false if `a` is null or missing. Otherwise it has no value.
    pub has_accepts_missing: bool,
}

/// The value of the variable `device`. Name and labels are empty for a device that does not exist.
///
/// # Errors
/// [`OverBudget`].
pub fn device_variable(id: &str, device: Option<&Device>, budget: &Budget) -> Result<Datum, OverBudget> {
    let name = Datum::text(device.map_or("", |device| &device.name), budget)?;
    let labels = Datum::texts(device.into_iter().flat_map(|device| device.labels.iter()), budget)?;
    Datum::object([("id", Datum::text(id, budget)?), ("name", name), ("labels", labels)], budget)
}

impl<'a> Variables<'a> {
    /// All evaluations share `budget`, which `source` must charge too.
    pub fn new(source: Source<'a>, budget: &'a Budget) -> Self {
        Self { source, budget, known: Vec::new(), has_accepts_missing: false }
    }

    /// Overrides a variable.
    pub(crate) fn set(&mut self, name: &'static str, value: Datum) {
        self.reset(name);
        self.known.push((SmolStr::new_static(name), Ok(value)));
    }

    /// Ends an override.
    pub(crate) fn reset(&mut self, name: &str) {
        self.known.retain(|(known, _)| known != name);
    }

    /// The value of an expression.
    ///
    /// # Errors
    /// [`NoValue`].
    pub fn evaluate(&mut self, expression: &Expression) -> Result<Datum, NoValue> {
        let value = self.term(&expression.root);
        self.budget.check()?;
        value
    }

    /// Whether an `&&` term that reads only these variables keeps the condition from being true.
    pub(crate) fn is_ruled_out_by(&mut self, condition: &Expression, variables: &[&str]) -> bool {
        let mut terms = condition.root.conjuncts().into_iter();
        terms.any(|term| {
            !term.reads(|name| !variables.contains(&name))
                && matches!(
                    self.term(term),
                    Ok(Datum::Bool(false) | Datum::Null) | Err(NoValue::MissingKey(_))
                )
        })
    }

    /// Whether the condition has several `&&` terms, and one that reads any of these variables is true.
    pub(crate) fn meets_a_term(&mut self, condition: &Expression, variables: &[&str]) -> bool {
        matches!(condition.root, Term::And(_))
            && condition.root.conjuncts().into_iter().any(|term| {
                term.reads(|name| variables.contains(&name))
                    && matches!(self.term(term), Ok(Datum::Bool(true)))
            })
    }

    fn term(&mut self, term: &Term) -> Evaluated {
        let budget = self.budget;
        budget.step(TERM_STEPS)?;
        match term {
            Term::Constant(value) => Ok(value.clone()),
            Term::Variable(name) => self.variable(name),
            Term::Select(map, key) => {
                self.object(map)?.get(key).cloned().ok_or_else(|| NoValue::missing(&key.text))
            }
            Term::Has(map, key) => match self.object(map) {
                Err(NoValue::MissingKey(_)) if self.has_accepts_missing => Ok(Datum::Bool(false)),
                map => Ok(Datum::Bool(map?.get(key).is_some())),
            },
            Term::OptionalAccess(operands) => {
                operators::optional_access(&self.term(&operands[0])?, &self.term(&operands[1])?, budget)
            }
            Term::OrValue(operands) => {
                self.optional(&operands[0])?.map_or_else(|| self.term(&operands[1]), Ok)
            }
            Term::HasValue(operand) => Ok(Datum::Bool(self.optional(operand)?.is_some())),
            Term::Conditional(operands) => {
                let [condition, then, otherwise] = &**operands;
                let branch = if boolean(&self.term(condition)?)? { then } else { otherwise };
                self.term(branch)
            }
            Term::And(operands) => self.logical(operands, false),
            Term::Or(operands) => self.logical(operands, true),
            Term::Not(operand) => Ok(Datum::Bool(!boolean(&self.term(operand)?)?)),
            Term::Negate(operand) => {
                scalars::negate(&self.term(operand)?, budget).map_err(|error| error.in_function("-"))
            }
            Term::Binary(operator, operands) => {
                operator.apply(&self.term(&operands[0])?, &self.term(&operands[1])?, budget)
            }
            Term::Call { function, receiver, arguments } => {
                self.call(function, receiver.as_deref(), arguments)
            }
            Term::List(items) => {
                Datum::list(items.iter().filter_map(|item| self.item(item).transpose()), budget)
            }
            Term::Map(entries) => self.map(entries),
        }
    }

    fn variable(&mut self, name: &SmolStr) -> Evaluated {
        if let Some((_, value)) = self.known.iter().find(|(known, _)| known == name) {
            return value.clone();
        }
        let value = (self.source)(name);
        self.known.push((name.clone(), value.clone()));
        value
    }

    /// Evaluates a term to a map. Any other value, such as the payload `21.5`, counts as a missing key.
    fn object(&mut self, term: &Term) -> Evaluated {
        match self.term(term)? {
            map @ Datum::Map(_) => Ok(map),
            _ => Err(NoValue::MissingKey(SmolStr::new_static("any, because the value is not an object"))),
        }
    }

    /// `None` for a missing key and for null.
    fn optional(&mut self, term: &Term) -> Result<Option<Datum>, NoValue> {
        match self.term(term) {
            Ok(Datum::Null) | Err(NoValue::MissingKey(_)) => Ok(None),
            other => other.map(Some),
        }
    }

    /// An operand with the value `decisive` decides the result, even if the other operand fails.
    fn logical(&mut self, [left, right]: &[Term; 2], decisive: bool) -> Evaluated {
        let left = self.term(left).and_then(|value| boolean(&value));
        match left {
            Ok(flag) if flag == decisive => return Ok(Datum::Bool(decisive)),
            Err(NoValue::Failed(_)) => self.budget.step(FAILURE_STEPS)?,
            _ => {}
        }
        let right = boolean(&self.term(right)?);
        if right == Ok(decisive) { Ok(Datum::Bool(decisive)) } else { left.and(right).map(Datum::Bool) }
    }

    fn call(&mut self, function: &Builtin, receiver: Option<&Term>, arguments: &[Term]) -> Evaluated {
        let mut values =
            arguments.iter().map(|argument| self.term(argument)).collect::<Result<Vec<_>, _>>()?;
        if let Some(receiver) = receiver {
            values.insert(0, self.term(receiver)?);
        }
        function.call(&values, receiver.is_some(), self.budget)
    }

    fn item(&mut self, item: &LiteralItem) -> Result<Option<Datum>, NoValue> {
        if item.is_optional { self.optional(&item.value) } else { self.term(&item.value).map(Some) }
    }

    fn map(&mut self, terms: &[(Term, LiteralItem)]) -> Evaluated {
        let mut entries: Vec<(DatumKey, Datum)> = Vec::with_capacity(terms.len());
        for (key, item) in terms {
            let key = operators::map_key(&self.term(key)?)?;
            let Some(value) = self.item(item)? else { continue };
            self.budget.scan(entries.len() * key.text.len())?;
            self.budget.step(entries.len())?;
            if entries.iter().any(|(earlier, _)| *earlier == key) {
                return Err(NoValue::failed(format_args!("duplicate map key {}", key.text)));
            }
            entries.push((key, value));
        }
        Datum::map(entries.into_iter().map(Ok), self.budget)
    }
}

fn boolean(value: &Datum) -> Result<bool, NoValue> {
    match value {
        Datum::Bool(flag) => Ok(*flag),
        other => Err(NoValue::failed(format_args!("expected a bool, got {}", other.type_name()))),
    }
}
