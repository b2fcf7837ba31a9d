//! Tracks the last chunk accepted from one peer.
//!
//! The state outlives connections, so resent chunks are neither duplicated nor reordered.

/// The two epochs that a link belongs to. When either ends, the link starts afresh.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct EpochPair {
    /// The sender's epoch; 0 if one of the two nodes has no epoch. Then the link carries no chunks and only tests
    /// whether the other node can be reached.
    pub(crate) sender: u64,
    /// The receiver's epoch; 0 while it has none.
    pub(crate) receiver: u64,
}

/// The receive position for one peer.
#[derive(Debug, Default)]
pub(crate) struct LinkIntake {
    epochs: EpochPair,
    accepted: u64,
}

/// Whether to deliver a chunk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ChunkVerdict {
    /// Deliver the chunk, then call [`LinkIntake::accepted`].
    Next,
    /// The chunk was already delivered.
    Duplicate,
}

/// A protocol violation by the sender.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum IntakeError {
    /// A sequence number was skipped.
    #[error("chunk {sequence} does not follow chunk {accepted}")]
    Gap {
        /// The sequence of the chunk that arrived.
        sequence: u64,
        /// The last accepted sequence number.
        accepted: u64,
    },
    /// A reconnect within the same epochs announces a first sequence number that would leave a gap.
    #[error("the link begins with chunk {first} although only {accepted} was accepted")]
    BeginsLate {
        /// The announced first sequence number.
        first: u64,
        /// The last accepted sequence number.
        accepted: u64,
    },
    /// The announced first sequence number is 0, but numbering starts at 1.
    #[error("the opening names no first sequence")]
    NoSequence,
}

impl LinkIntake {
    /// Handles a new connection, and returns the last accepted sequence number. The caller must have checked that
    /// `epochs` are current. `first` is the link's first sequence number in these epochs.
    pub(crate) fn open(&mut self, epochs: EpochPair, first: u64) -> Result<u64, IntakeError> {
        let before = first.checked_sub(1).ok_or(IntakeError::NoSequence)?;
        if self.epochs != epochs {
            *self = LinkIntake { epochs, accepted: before };
        }
        if before > self.accepted {
            return Err(IntakeError::BeginsLate { first, accepted: self.accepted });
        }
        Ok(self.accepted)
    }

    /// Checks the sequence number of an incoming chunk.
    pub(crate) fn admit(&self, sequence: u64) -> Result<ChunkVerdict, IntakeError> {
        if sequence <= self.accepted {
            Ok(ChunkVerdict::Duplicate)
        } else if sequence == self.accepted + 1 {
            Ok(ChunkVerdict::Next)
        } else {
            Err(IntakeError::Gap { sequence, accepted: self.accepted })
        }
    }

    /// Records that the last admitted chunk was delivered, and returns its sequence number.
    pub(crate) fn accepted(&mut self) -> u64 {
        self.accepted += 1;
        self.accepted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EPOCHS: EpochPair = EpochPair { sender: 5, receiver: 6 };

    #[test]
    fn a_second_connection_resumes_where_the_first_ended() {
        let mut intake = LinkIntake::default();
        assert_eq!(intake.open(EPOCHS, 10), Ok(9));
        assert_eq!(intake.admit(10), Ok(ChunkVerdict::Next));
        assert_eq!(intake.accepted(), 10);
        assert_eq!(intake.open(EPOCHS, 10), Ok(10));
        assert_eq!(intake.admit(10), Ok(ChunkVerdict::Duplicate));
        assert_eq!(intake.admit(12), Err(IntakeError::Gap { sequence: 12, accepted: 10 }));
        assert_eq!(intake.open(EPOCHS, 12), Err(IntakeError::BeginsLate { first: 12, accepted: 10 }));
        assert_eq!(intake.open(EPOCHS, 0), Err(IntakeError::NoSequence));
    }

    #[test]
    fn a_new_epoch_of_either_node_resets_the_position() {
        let mut intake = LinkIntake::default();
        assert_eq!(intake.open(EPOCHS, 1), Ok(0));
        intake.accepted();
        assert_eq!(intake.open(EpochPair { sender: 9, ..EPOCHS }, 30), Ok(29));
        assert_eq!(intake.open(EpochPair { sender: 9, receiver: 12 }, 40), Ok(39));
    }
}
