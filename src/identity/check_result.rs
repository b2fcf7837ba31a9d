//! What `issuer test` and `authenticator test` report for each step.

use std::fmt::Display;

/// The result of one step of a test.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IdentityCheck {
    /// The name of the step.
    pub step: &'static str,
    /// Whether the check passed.
    pub ok: bool,
    /// The explanation of the result.
    pub detail: String,
}

pub(crate) fn passed(step: &'static str, detail: impl Display) -> IdentityCheck {
    IdentityCheck { step, ok: true, detail: detail.to_string() }
}

pub(crate) fn failed(step: &'static str, detail: impl Display) -> IdentityCheck {
    IdentityCheck { ok: false, ..passed(step, detail) }
}
