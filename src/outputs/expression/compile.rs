//! Parses an expression, checks its names, and builds its tree.

use std::collections::BTreeSet;

use cel::IdedExpr;
use cel::common::ast::{CallExpr, EntryExpr, Expr, LiteralValue, SelectExpr, SourceInfo, operators};
use smol_str::{SmolStr, format_smolstr};

use super::error::ExpressionError;
use super::functions::{self, Builtin};
use super::operators::BINARY_OPERATORS;
use super::tree::{Expression, LiteralItem, Term};
use super::{scalars, times};
use crate::budget::Budget;
use crate::datum::Datum;

const SOURCE_BYTES_MAX: usize = 1024;
/// The deepest nesting, which bounds the stack.
const DEPTH_MAX: u16 = 48;
/// The stack of a thread that compiles or evaluates. The parser recurses through each level of its grammar.
pub const STACK_BYTES: usize = 32 << 20;
/// `part("NAME")` reads the variable with this prefix and that name.
pub const PART_PREFIX: &str = "part ";
/// `rollout("NAME")` reads the variable with this prefix and that name.
pub const ROLLOUT_PREFIX: &str = "rollout ";
/// In a search, `device.id` and the like are variables of that name, so that the whole `device` need not be built.
/// `device.labels.KEY` reads the variable with this prefix and that key.
pub const LABEL_PREFIX: &str = "label ";
/// `config.KEY` and `state.KEY` select from the variable with such a prefix and that key. Its value is the document,
/// which may lack all other keys.
pub const CONFIG_KEY_PREFIX: &str = "config with ";
pub const STATE_KEY_PREFIX: &str = "state with ";

const MESSAGE_VARIABLES: &[&str] = &[
    "id",
    "time",
    "topic",
    "levels",
    "qos",
    "text",
    "base64",
    "json",
    "is_json",
    "properties",
    "device",
    "item",
    "client_id",
    "content_type",
    "retained",
    "payload",
    "index",
    "addressee",
    "response_topic",
    "correlation_data",
];
const DEVICE_VARIABLES: &[&str] = &[
    "device",
    "online",
    "offline_s",
    "config",
    "state",
    "in_sync",
    "last_report_s",
    "silent",
    "alarms",
    "disabled",
    "certificate_expiring",
    "certificate_expires_in_s",
];
const DEVICE_KEYS: &[&str] = &["id", "name", "labels"];
/// Outputs lack `type`, because a record that contains the whole `device` must not change.
const SEARCHED_DEVICE_KEYS: &[&str] = &["id", "name", "type", "labels"];
/// Type names are values, as in `type(json.t) == string`.
const TYPES: [&str; 10] =
    ["bool", "bytes", "double", "int", "list", "map", "null_type", "string", "type", "uint"];

/// The context of an expression, which determines the available variables.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Vocabulary {
    /// A message.
    Message,
    /// One `item` of a message.
    Item,
    /// A message for an alarm rule, with the config of its device.
    Alarm,
    /// One `item` of such a message.
    AlarmItem,
    /// A device with its twin.
    Device,
}

impl Expression {
    /// Compiles an expression. The thread needs a stack of [`STACK_BYTES`].
    ///
    /// # Errors
    /// [`ExpressionError`].
    pub fn compile(source: &str, vocabulary: Vocabulary) -> Result<Self, ExpressionError> {
        let (syntax, positions) = parse(source)?;
        let mut compiler = Compiler {
            positions,
            vocabulary,
            depth: 0,
            variables: BTreeSet::new(),
            parts: BTreeSet::new(),
            rollouts: BTreeSet::new(),
        };
        let root = compiler.term(&syntax)?;
        let Compiler { variables, parts, rollouts, .. } = compiler;
        Ok(Self { source: source.into(), root, variables, parts, rollouts })
    }
}

pub(super) fn parse(source: &str) -> Result<(IdedExpr, SourceInfo), ExpressionError> {
    let at_start = |rule| ExpressionError { line: 1, column: 1, rule };
    if source.len() > SOURCE_BYTES_MAX {
        return Err(at_start(format!("must have at most {SOURCE_BYTES_MAX} bytes (got {})", source.len())));
    }
    let parser = scalars::LIBRARY.parser().max_recursion_depth(DEPTH_MAX);
    parser.parse_with_source_info(source).map_err(|found| {
        let Some(error) = found.errors.first() else { return at_start("is not an expression".to_owned()) };
        // The parser has no error kinds, and reports this limit with the debug form of an internal error.
        if found.errors.iter().any(|it| it.msg.contains("Recursion limit of")) {
            return at_start(format!("must be nested at most {DEPTH_MAX} deep"));
        }
        // The rest of the message lists the tokens of the grammar.
        let rule =
            error.msg.split(" expecting {").next().unwrap_or_default().replace("'<EOF>'", "at the end");
        ExpressionError { line: error.pos.0.max(1) as usize, column: error.pos.1.max(1) as usize, rule }
    })
}

/// Whether a node has the optional type in CEL.
fn is_optional(node: &IdedExpr) -> bool {
    match &node.expr {
        Expr::Select(select) => !select.test && is_optional(&select.operand),
        Expr::Call(call) => match call.func_name.as_str() {
            operators::OPT_SELECT | operators::OPT_INDEX | "or" => true,
            operators::INDEX => call.args.first().is_some_and(is_optional),
            _ => false,
        },
        _ => false,
    }
}

fn string_literal(node: &IdedExpr) -> Option<&str> {
    if let Expr::Literal(LiteralValue::String(text)) = &node.expr { Some(text.inner()) } else { None }
}

struct Compiler {
    positions: SourceInfo,
    vocabulary: Vocabulary,
    depth: u16,
    variables: BTreeSet<&'static str>,
    parts: BTreeSet<String>,
    rollouts: BTreeSet<String>,
}

impl Compiler {
    fn error(&self, node: &IdedExpr, rule: impl std::fmt::Display) -> ExpressionError {
        let source = &self.positions.source;
        let offset = self.positions.offset_for(node.id).map_or(0, |range| range.0 as usize);
        let before = &source[..source.floor_char_boundary(offset)];
        let column = before.rsplit('\n').next().unwrap_or_default().chars().count() + 1;
        ExpressionError { line: before.matches('\n').count() + 1, column, rule: rule.to_string() }
    }

    fn term(&mut self, node: &IdedExpr) -> Result<Term, ExpressionError> {
        if self.depth > DEPTH_MAX {
            return Err(self.error(node, format_args!("must be nested at most {DEPTH_MAX} deep")));
        }
        self.depth += 1;
        let term = match &node.expr {
            Expr::Literal(literal) => {
                let constant = scalars::from_library(&*literal.to_val(), &Budget::default());
                constant.map(Term::Constant).map_err(|error| self.error(node, error))
            }
            Expr::Ident(name) => self.identifier(node, name),
            Expr::Select(select) => self.select(node, select),
            Expr::Call(call) => self.call(node, call),
            Expr::List(list) => {
                let items = list.elements.iter().enumerate();
                let items =
                    items.map(|(index, item)| self.item(item, list.optional_indices.contains(&index)));
                items.collect::<Result<_, _>>().map(Term::List)
            }
            Expr::Map(map) => {
                let entries = map.entries.iter().map(|entry| match &entry.expr {
                    EntryExpr::MapEntry(entry) => {
                        Ok((self.term(&entry.key)?, self.item(&entry.value, entry.optional)?))
                    }
                    EntryExpr::StructField(_) => Err(self.error(node, "is not supported")),
                });
                entries.collect::<Result<_, _>>().map(Term::Map)
            }
            Expr::Comprehension(_) => {
                Err(self.error(node, "loops such as all, exists, map and filter are refused; see `each`"))
            }
            Expr::Struct(_) | Expr::Unspecified => Err(self.error(node, "is not supported")),
        };
        self.depth -= 1;
        term
    }

    fn boxed(&mut self, node: &IdedExpr) -> Result<Box<Term>, ExpressionError> {
        self.term(node).map(Box::new)
    }

    fn pair(&mut self, left: &IdedExpr, right: &IdedExpr) -> Result<Box<[Term; 2]>, ExpressionError> {
        Ok(Box::new([self.term(left)?, self.term(right)?]))
    }

    fn item(&mut self, node: &IdedExpr, is_marked: bool) -> Result<LiteralItem, ExpressionError> {
        let mut value = self.term(node)?;
        if is_optional(node) && !is_marked {
            value = Term::OrValue(Box::new([value, Term::Constant(Datum::Null)]));
        }
        Ok(LiteralItem { value, is_optional: is_marked })
    }

    fn identifier(&mut self, node: &IdedExpr, name: &str) -> Result<Term, ExpressionError> {
        if let Some(name) = TYPES.into_iter().find(|known| *known == name) {
            return Ok(Term::Constant(Datum::Type(name)));
        }
        let known = match self.vocabulary {
            Vocabulary::Device => DEVICE_VARIABLES,
            Vocabulary::Message | Vocabulary::Item => MESSAGE_VARIABLES,
            Vocabulary::Alarm | Vocabulary::AlarmItem => &[MESSAGE_VARIABLES, &["config"][..]].concat()[..],
        };
        match known.iter().copied().find(|known| *known == name) {
            Some("item" | "index")
                if !matches!(self.vocabulary, Vocabulary::Item | Vocabulary::AlarmItem) =>
            {
                Err(self
                    .error(node, format_args!("{name} needs `each`, and cannot be used in `each` itself")))
            }
            Some(name) => {
                self.variables.insert(name);
                Ok(Term::Variable(SmolStr::new_static(name)))
            }
            None => Err(self.error(
                node,
                format_args!(
                    "unknown variable {name}; a string needs quotes, and the variables are {}",
                    known.join(", ")
                ),
            )),
        }
    }

    fn select(&mut self, node: &IdedExpr, select: &SelectExpr) -> Result<Term, ExpressionError> {
        let field = SmolStr::new(&select.field);
        let variable = if let Expr::Ident(name) = &select.operand.expr { name.as_str() } else { "" };
        let is_device = matches!(variable, "device" | "addressee");
        let keys = if self.vocabulary == Vocabulary::Device { SEARCHED_DEVICE_KEYS } else { DEVICE_KEYS };
        if is_device && !keys.contains(&field.as_str()) {
            return Err(
                self.error(node, format_args!("{variable} has no {field}; it has {}", keys.join(", ")))
            );
        }
        let operand = match &select.operand.expr {
            // In `type.a`, the name is a variable that does not exist. Stored outputs must still compile.
            Expr::Ident(name) if !select.test && TYPES.contains(&name.as_str()) => {
                Term::Variable(name.into())
            }
            // `json.a` counts as one level of nesting.
            Expr::Ident(name) => self.identifier(&select.operand, name)?,
            _ => self.term(&select.operand)?,
        };
        Ok(if is_optional(&select.operand) {
            let access = Term::OptionalAccess(Box::new([operand, Term::Constant(Datum::Text(field))]));
            if select.test { Term::HasValue(Box::new(access)) } else { access }
        } else if select.test {
            Term::Has(Box::new(self.narrowed(operand, &field)), field.into())
        } else if let Some(variable) = self.device_member(&operand, &field) {
            variable
        } else {
            Term::Select(Box::new(self.narrowed(operand, &field)), field.into())
        })
    }

    /// The name of the variable, if this term of a search is one.
    fn searched_variable<'a>(&self, term: &'a Term) -> Option<&'a str> {
        match term {
            Term::Variable(name) if self.vocabulary == Vocabulary::Device => Some(name.as_str()),
            _ => None,
        }
    }

    /// The variable for a key of `device` or of its labels.
    fn device_member(&self, operand: &Term, key: &str) -> Option<Term> {
        let name = match self.searched_variable(operand)? {
            "device" if SEARCHED_DEVICE_KEYS.contains(&key) => format_smolstr!("device.{key}"),
            "device.labels" => format_smolstr!("{LABEL_PREFIX}{key}"),
            _ => return None,
        };
        Some(Term::Variable(name))
    }

    /// The operand from which only `key` is read.
    fn narrowed(&self, operand: Term, key: &str) -> Term {
        match self.searched_variable(&operand) {
            Some("config") => Term::Variable(format_smolstr!("{CONFIG_KEY_PREFIX}{key}")),
            Some("state") => Term::Variable(format_smolstr!("{STATE_KEY_PREFIX}{key}")),
            _ => operand,
        }
    }

    fn call(&mut self, node: &IdedExpr, call: &CallExpr) -> Result<Term, ExpressionError> {
        if let Some(term) = self.optional_call(node, call)? {
            return Ok(term);
        }
        let binary = BINARY_OPERATORS.iter().find(|operator| operator.name == call.func_name);
        Ok(match (call.func_name.as_str(), &call.args[..], binary) {
            (_, [left, right], Some(operator)) => {
                let operands = self.pair(left, right)?;
                let key = string_literal(right).filter(|_| operator.is_index());
                let member = key.and_then(|key| self.device_member(&operands[0], key));
                member.unwrap_or(Term::Binary(operator, operands))
            }
            (operators::CONDITIONAL, [condition, then, otherwise], _) => {
                Term::Conditional(Box::new([self.term(condition)?, self.term(then)?, self.term(otherwise)?]))
            }
            (operators::LOGICAL_AND, [left, right], _) => Term::And(self.pair(left, right)?),
            (operators::LOGICAL_OR, [left, right], _) => Term::Or(self.pair(left, right)?),
            (operators::LOGICAL_NOT, [operand], _) => Term::Not(self.boxed(operand)?),
            (operators::NEGATE, [operand], _) => Term::Negate(self.boxed(operand)?),
            ("part" | "rollout", ..) if self.vocabulary == Vocabulary::Device => {
                self.named_variable(node, call)?
            }
            _ => Term::Call {
                function: self.function(node, call)?,
                receiver: call.target.as_deref().map(|receiver| self.boxed(receiver)).transpose()?,
                arguments: call.args.iter().map(|argument| self.term(argument)).collect::<Result<_, _>>()?,
            },
        })
    }

    /// `None` if the call has nothing to do with optional values.
    fn optional_call(&mut self, node: &IdedExpr, call: &CallExpr) -> Result<Option<Term>, ExpressionError> {
        Ok(Some(match (call.func_name.as_str(), call.target.as_deref(), &call.args[..]) {
            ("orValue" | "or", Some(value), [fallback]) => Term::OrValue(self.pair(value, fallback)?),
            ("hasValue", Some(value), []) => Term::HasValue(self.boxed(value)?),
            ("value", Some(value), []) => self.term(value)?,
            (name @ ("orValue" | "or"), ..) => {
                return Err(self.error(node, format_args!("must be called as VALUE.{name}(FALLBACK)")));
            }
            (name @ ("hasValue" | "value"), ..) => {
                return Err(self.error(node, format_args!("must be called as VALUE.{name}()")));
            }
            (_, None, [container, key]) if is_optional(node) => {
                Term::OptionalAccess(self.pair(container, key)?)
            }
            _ => return Ok(None),
        }))
    }

    fn function(&mut self, node: &IdedExpr, call: &CallExpr) -> Result<&'static Builtin, ExpressionError> {
        // A leading dot names the root namespace, which is the only one.
        let name = call.func_name.trim_start_matches('.');
        if name == "matches" {
            return Err(
                self.error(node, "regular expressions are refused; use contains, startsWith or endsWith")
            );
        }
        let Some(function) = functions::ALL.iter().find(|function| function.name == name) else {
            let names: Vec<_> = functions::ALL.iter().map(|function| function.name).collect();
            let names = names.join(", ");
            return Err(self.error(
                node,
                format_args!("unknown function {name}; the functions are has, orValue, {names}"),
            ));
        };
        let arguments: Vec<_> = call.target.as_deref().into_iter().chain(&call.args).collect();
        // A stored output may call the oldest functions incorrectly, and must still compile. `check` reports that.
        if function.checks_usage && !function.accepts(call.target.is_some(), call.args.len()) {
            return Err(self.error(node, function.usage_error()));
        }
        if let ("parse_time" | "to_unix", [_, zone, ..]) = (name, &arguments[..]) {
            string_literal(zone).map(times::zone).transpose().map_err(|error| self.error(zone, error))?;
        }
        Ok(function)
    }

    /// Makes a variable of `part("NAME")` or `rollout("NAME")`, so that only what is named has to be read.
    fn named_variable(&mut self, node: &IdedExpr, call: &CallExpr) -> Result<Term, ExpressionError> {
        let name =
            if let (None, [name]) = (&call.target, &call.args[..]) { string_literal(name) } else { None };
        let name = name
            .ok_or_else(|| self.error(node, format_args!("{} needs one name in quotes", call.func_name)))?;
        let (names, prefix) = match call.func_name.as_str() {
            "part" => (&mut self.parts, PART_PREFIX),
            _ => (&mut self.rollouts, ROLLOUT_PREFIX),
        };
        names.insert(name.to_owned());
        Ok(Term::Variable(format_smolstr!("{prefix}{name}")))
    }
}
