//! Fair shares and folder quotas.
//!
//! Reading order: [`accounting`] fills the [`usage_table`], and [`sharing`] enforces the limits.

pub(super) mod accounting;
pub(super) mod sharing;
pub(super) mod usage_table;
