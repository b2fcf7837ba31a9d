//! What all work that nobody waits for has in common: a [`task`] has a name and a policy for its failure, and a retry
//! waits for a [`Backoff`].
//!
//! This package knows no runtime and nothing else of the program, so that every other package can use it.

mod backoff;
pub mod task;

pub use backoff::Backoff;
