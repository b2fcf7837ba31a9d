//! Converts between domain types and their protobuf encoding in the log and in snapshots. The generated types of
//! `rookery.storage.v1` appear only in this module.
//!
//! Encoding never fails, and is deterministic: equal values have equal bytes. Decoding rejects unknown data instead of
//! skipping it, because a node that skips a change that its peers apply would silently diverge.
//!
//! Reading order: [`resource`] and [`rules`] encode values. [`command`] is the envelope for the commands in [`change`],
//! [`put`], [`session`], [`persistent`], [`partitions`], [`outputs`], [`identity`], [`external`], [`mailbox`],
//! [`provisioning`], [`revocations`], [`rollouts`], [`silence`], [`delayed`], [`alarms`], [`quotas`] and [`writers`].
//! [`operation`] encodes the API's record of a change, and
//! [`snapshot`] the whole catalog with its [`endings`]. [`queue`], [`queue_request`] and [`exchanges`] encode the data
//! of partitions. [`loading`] runs the threads that turn decoded records into a catalog. [`per_device`] decodes
//! the most frequent snapshot items faster, from their [`fields`], and [`stored_command`] the most frequent command.

mod alarms;
mod change;
mod command;
mod delayed;
mod device_type;
mod endings;
mod exchanges;
mod external;
mod fields;
mod identity;
mod loading;
mod mailbox;
mod operation;
mod outputs;
mod partitions;
mod per_device;
mod persistent;
mod provisioning;
mod put;
pub mod queue;
pub(super) mod queue_request;
mod quotas;
mod resource;
mod revocations;
mod rollouts;
mod rules;
mod session;
mod silence;
mod snapshot;
mod stored_command;
mod writers;

#[cfg(test)]
mod decoder_tests;

pub use command::{decode_command, encode_command};
pub use snapshot::{SnapshotError, read_snapshot, read_snapshot_sharing, write_snapshot};
pub(super) use snapshot::{encode_records, scan_snapshot};

/// Whether a release whose newest format is `newest` can read `format`. It reads all older formats too.
fn is_known(format: u32, newest: u32) -> bool {
    (1..=newest).contains(&format)
}

/// A decoding error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    /// The bytes are not valid protobuf.
    #[error("not a valid encoding: {0}")]
    Encoding(#[from] prost::DecodeError),
    /// Written by a newer version of the server.
    #[error("version {found} is not known (the newest known is {newest_known})")]
    UnknownVersion {
        /// The version found.
        found: u32,
        /// The newest that can be read.
        newest_known: u32,
    },
    /// A part is absent, or of a kind that this version does not know.
    #[error("{field} is missing or of an unknown kind")]
    Missing {
        /// Which part.
        field: &'static str,
    },
    /// A numeric field has an unknown value.
    #[error("{field} has the unknown value {value}")]
    UnknownValue {
        /// Which field.
        field: &'static str,
        /// Its value.
        value: i64,
    },
    /// A field has an impossible form.
    #[error("{field} is malformed")]
    Malformed {
        /// Which field.
        field: &'static str,
    },
}

fn required<T>(value: Option<T>, field: &'static str) -> Result<T, WireError> {
    value.ok_or(WireError::Missing { field })
}
