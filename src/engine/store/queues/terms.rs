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
}

impl OutputTerm {
    /// The commands that start the term. They are returned once.
    pub(super) fn take_command(&mut self, directory: &dyn QueueDirectory) -> Option<Bytes> {
        if self.is_proposed {
            return None;
        }
        let term = QueueCommand::BeginTerm(directory.new_output_term()?);
        let commands = vec![term, QueueCommand::BeginLedgers, QueueCommand::BeginOutputSharing];
        self.is_proposed = true;
        Some(encode_batch(&QueueBatch { stamp: Stamp::default(), commands }))
    }
}
