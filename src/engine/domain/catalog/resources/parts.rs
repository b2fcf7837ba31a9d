//! Reassembles commands that are too large for one log entry.
//!
//! An entry must reach the other nodes within one heartbeat, or replication stalls. The proposing node therefore splits
//! a large message, and the catalog stores the parts as opaque bytes until the last one arrives.

use std::sync::Arc;

use bytes::Bytes;

use crate::domain::catalog::command::CommandPart;
use crate::domain::catalog::event::Outcome;
use crate::domain::catalog::rejection::Rejection;
use crate::domain::catalog::state::Catalog;
use crate::domain::timestamp::Timestamp;

/// Maximum number of stored parts; at the limit, the oldest is evicted. A command's parts are proposed back to back.
const PARTS_MAX: usize = 512;

/// Parts older than this many seconds are discarded, because the proposing node must have failed.
const PARTS_KEPT_S: u64 = 600;

impl Catalog {
    /// Stores a part. The last part removes all parts of its command, and returns them unless one is missing.
    pub(in crate::domain::catalog) fn add_part(&mut self, part: CommandPart) -> Result<Outcome, Rejection> {
        if !part.is_last {
            self.forget_old_parts(part.at);
            if self.parts.len() >= PARTS_MAX
                && let Some(oldest) = self.parts.iter().min_by_key(|(_, part)| part.at).map(|(key, _)| *key)
            {
                self.parts.remove(&oldest);
            }
            self.parts.insert((part.command, part.number), Arc::new(part));
            return Ok(Outcome::Done);
        }
        let earlier = self.parts.range((part.command, 0)..(part.command, part.number));
        let keys: Vec<_> = earlier.map(|(key, _)| *key).collect();
        let taken = keys.iter().filter_map(|key| self.parts.remove(key));
        let pieces: Vec<Bytes> = taken.map(|it| it.bytes.clone()).chain([part.bytes]).collect();
        match keys.len() == part.number as usize {
            true => Ok(Outcome::Parts(pieces)),
            false => Err(Rejection::PartMissing),
        }
    }

    pub(in crate::domain::catalog) fn forget_old_parts(&mut self, now: Timestamp) {
        if self.parts.is_empty() {
            return;
        }
        let old = self.parts.iter().filter(|(_, part)| part.at.plus_seconds(PARTS_KEPT_S) < now);
        for key in old.map(|(key, _)| *key).collect::<Vec<_>>() {
            self.parts.remove(&key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn part(command: u64, number: u32, is_last: bool, seconds: u64) -> CommandPart {
        let (at, bytes) = (Timestamp::default().plus_seconds(seconds), format!("{command}.{number}").into());
        CommandPart { command, number, is_last, at, bytes }
    }

    #[test]
    fn parts_are_joined_across_other_commands_and_a_snapshot() {
        let mut catalog = Catalog::new();
        for (command, number) in [(2, 0), (1, 0), (2, 1)] {
            assert_eq!(catalog.add_part(part(command, number, false, 0)), Ok(Outcome::Done));
        }
        let mut catalog = Catalog::from_records(0, catalog.records()).unwrap();
        let whole = ["2.0", "2.1", "2.2"].map(Bytes::from).to_vec();
        assert_eq!(catalog.add_part(part(2, 2, true, 0)), Ok(Outcome::Parts(whole)));
        assert_eq!(catalog.add_part(part(1, 2, true, 0)), Err(Rejection::PartMissing));
        assert!(catalog.parts.is_empty());
    }

    #[test]
    fn parts_of_a_proposer_that_failed_do_not_pile_up() {
        let mut catalog = Catalog::new();
        for command in 0..2 * PARTS_MAX as u64 {
            catalog.add_part(part(command, 0, false, 0)).unwrap();
        }
        assert_eq!(catalog.parts.len(), PARTS_MAX);
        catalog.add_part(part(u64::MAX, 0, false, PARTS_KEPT_S + 1)).unwrap();
        assert_eq!(catalog.parts.len(), 1);
    }
}
