//! Each leader of a partition starts a new term for the messages of outputs.
//!
//! A target recognizes duplicates by term and number. Data directories that are restored from copies give out old
//! numbers again, but only under a new leader. So the leader's first command starts a term that no other copy has.
//! Terms need format 4, so the same batch switches the partition to that format. It switches on the sharing of
//! messages between outputs likewise.

use bytes::Bytes;

use super::directory::QueueDirectory;
use crate::domain::queue::command::{QueueBatch, QueueCommand};
use crate::domain::stamp::Stamp;
use crate::store::wire::queue::encode_batch;

/// The term of one leadership.
#[derive(Default)]
pub(super) struct OutputTerm {
    is_proposed: bool,
    is_sharing_proposed: bool,
}

impl OutputTerm {
    /// The commands that start the term and the sharing. Each is returned once, as soon as the cluster's format
    /// allows it.
    pub(super) fn take_command(&mut self, directory: &dyn QueueDirectory) -> Option<Bytes> {
        let mut commands = Vec::new();
        if !self.is_proposed {
            commands =
                vec![QueueCommand::BeginTerm(directory.new_output_term()?), QueueCommand::BeginLedgers];
            self.is_proposed = true;
        }
        if !self.is_sharing_proposed && directory.supports_output_sharing() {
            commands.push(QueueCommand::BeginOutputSharing);
            self.is_sharing_proposed = true;
        }
        (!commands.is_empty()).then(|| encode_batch(&QueueBatch { stamp: Stamp::default(), commands }))
    }
}
