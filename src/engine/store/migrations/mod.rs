//! One-time migrations of what older releases have stored: their [`certificates`], and the [`strictness`] of their CAs.

pub(super) mod certificates;
pub(super) mod strictness;
