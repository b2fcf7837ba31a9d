//! Payload decoding errors.

use std::fmt::Display;

use crate::budget::OverBudget;

/// The deepest nesting of CBOR and protobuf. The JSON library has its own limit of 127.
pub(super) const DEPTH_MAX: usize = 100;

/// Why a payload cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Undecodable {
    #[error("the payload is not {encoding}: {reason}")]
    Malformed { encoding: &'static str, reason: String },
    #[error(transparent)]
    OverBudget(#[from] OverBudget),
}

impl Undecodable {
    pub(super) fn malformed(encoding: &'static str, reason: impl Display) -> Self {
        Self::Malformed { encoding, reason: reason.to_string() }
    }
}

pub(super) fn check_depth(encoding: &'static str, depth: usize) -> Result<(), Undecodable> {
    if depth > DEPTH_MAX {
        return Err(Undecodable::malformed(
            encoding,
            format_args!("nested more than {DEPTH_MAX} levels deep"),
        ));
    }
    Ok(())
}
