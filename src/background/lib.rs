//! Support for background work: a [`task`] has a name and a failure policy, and [`Backoff`] provides retry delays.
//!
//! This package depends on no runtime and no other Rookery package, so every package can use it.

mod backoff;
pub mod task;

pub use backoff::Backoff;
