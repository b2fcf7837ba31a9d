//! Expressions in CEL, the Common Expression Language. No other module names the `cel` library.
//!
//! The library parses expressions, and compares and converts scalars. Its evaluator is not used, because it has no cost
//! limit and copies whole documents. A property test checks that both evaluators give the same results.
//!
//! Reading order: [`compile`] makes a [`tree`]; [`evaluate`] walks the tree under a budget and gives a value or an
//! [`error`]. It applies [`operators`] and [`functions`], which are built on [`scalars`], [`strings`], [`binary`],
//! [`times`] and [`senml`]. When an output is saved, [`check`] compares the tree with the [`shape`] of its payloads,
//! and [`lints`] finds common mistakes.

mod binary;
mod check;
mod compile;
mod error;
mod evaluate;
mod functions;
mod lints;
mod operators;
mod scalars;
mod senml;
mod shape;
mod strings;
mod times;
mod tree;

pub(crate) use self::check::ExpressionFlaw;
pub use self::compile::{
    CONFIG_KEY_PREFIX, LABEL_PREFIX, PART_PREFIX, ROLLOUT_PREFIX, STACK_BYTES, STATE_KEY_PREFIX, Vocabulary,
};
pub use self::error::{ExpressionError, NoValue};
pub use self::evaluate::Variables;
pub(crate) use self::evaluate::device_variable;
pub(crate) use self::shape::ValueShape;
pub use self::tree::Expression;

#[cfg(test)]
mod tests;
