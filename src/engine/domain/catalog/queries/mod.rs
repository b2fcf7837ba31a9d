//! Read-only queries, and the indices that serve them.
//!
//! Reading order: [`query`]; [`listing`] and [`record_index`] in [`orders`], by [`page`]; [`device_search`],
//! [`recently_offline`], [`session_query`] and [`stored_query`]. `reference` resolves text that may be an ID or a name.
//! [`insertion_order`] makes the trees of a loaded catalog compact. [`certificate_query`] lists certificates in their
//! [`certificate_order`], and [`alias_query`] lists topic aliases. Listings across registries [`merge`] sorted lists.
//! [`memory_estimate`] sizes the tables.

pub(super) mod alias_query;
pub(super) mod certificate_order;
pub(super) mod certificate_query;
pub(super) mod device_search;
pub(super) mod insertion_order;
pub(super) mod listing;
mod memory_estimate;
pub(super) mod merge;
pub(super) mod orders;
pub mod page;
pub(super) mod query;
pub(super) mod recently_offline;
pub(super) mod record_index;
pub(super) mod reference;
pub(super) mod session_query;
pub(super) mod stored_query;
