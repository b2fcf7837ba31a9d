//! Connected clients, and the messages that they store.
//!
//! Reading order: [`admission`]; [`sessions`] in their [`session_table`]; the [`session_lookup`] that persistent
//! sessions share, and an offline [`packed_session`]; [`monitoring`] and the packed [`activity`]; stored [`messages`]
//! in their [`message_table`] and its [`space_messages`], with the [`message_scan`], [`retained`], [`entry_reads`],
//! [`monitoring_reader`] and [`backfill`] for new subscribers. [`resend`] publishes stored configs again.
//! [`delayed`] stores the messages that have waited in a node, by their [`write_order`].

pub(super) mod activity;
pub mod admission;
pub(super) mod backfill;
mod delayed;
pub(super) mod entry_reads;
pub(super) mod message_scan;
pub(super) mod message_table;
pub(super) mod messages;
pub(super) mod monitoring;
pub(super) mod monitoring_reader;
pub(super) mod packed_session;
mod resend;
pub(super) mod retained;
pub(super) mod session_lookup;
pub(super) mod session_table;
pub(super) mod sessions;
pub(super) mod space_messages;
pub(super) mod write_order;
