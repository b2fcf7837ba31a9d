//! Log entries and their encoding.
//!
//! [`command`] defines the payload of an entry, and [`raft`] the openraft types. [`record`]
//! encodes them for storage, and [`convert`] for peer messages. [`nodes`] is the replicated node table.

pub(crate) mod command;
pub(crate) mod convert;
pub(crate) mod nodes;
pub(crate) mod raft;
pub(crate) mod record;
