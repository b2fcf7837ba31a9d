//! Session state that outlives a connection.
//!
//! Reading order: [`persistent`] sessions in their [`persistent_table`] and its [`persistent_rows`], with
//! [`displacement`] at the quota, [`expiry_caps`] after a lowered setting, and [`resubscription`] without a log entry;
//! [`shared_subscriptions`] in their [`shared_subscription_table`]; last [`wills`] in their [`will_table`].

pub(super) mod displacement;
pub(super) mod expiry_caps;
pub(super) mod persistent;
pub(super) mod persistent_rows;
pub(super) mod persistent_table;
pub(super) mod resubscription;
pub(super) mod shared_subscription_table;
pub(super) mod shared_subscriptions;
pub(super) mod will_table;
pub(super) mod wills;
