//! The subscriptions of a session.
//!
//! Reading order: the `options` of one subscription; a session's `list`, which is `packed` while it is short and
//! otherwise `indexed`; an `edit` of the list; and the `starts` of a persistent session's subscriptions.
//!
//! Invariant: the form of a list is not observable, neither in snapshots nor in the order of any result.

mod edit;
mod indexed;
mod list;
mod options;
mod packed;
mod starts;

pub use edit::{SubscriptionEdit, SubscriptionLimits};
pub use list::{NulInFilter, Subscriptions};
pub use options::{Grant, SubscriptionOptions, split_shared};
pub use starts::SubscriptionStarts;

#[cfg(test)]
mod tests;
