//! Applies the entries of a replica: a command that a node has sent twice takes effect once.

use std::io;

use openraft::EntryPayload;
use rookery_proto::rookery::cluster::v1::{CommandRun, OriginProgress, ReplicaRecord};

use super::owner::{CommandOrigin, PartitionOwner};
use super::raft::{self, GroupEntry};
use crate::entries::convert;

/// Applies an entry to the machine and to `record`. `progressed` is told how far the commands of each node in it are.
pub(super) fn apply(
    record: &mut ReplicaRecord,
    entry: &GroupEntry,
    (owner, partition): (&mut dyn PartitionOwner, u16),
    mut progressed: impl FnMut(OriginProgress),
) -> io::Result<()> {
    record.applied = Some(convert::log_id_message(&entry.log_id));
    let commands = match &entry.payload {
        EntryPayload::Blank => return Ok(()),
        EntryPayload::Membership(members) => {
            (record.members_id, record.members) = (record.applied, Some(raft::members_message(members)));
            return Ok(());
        }
        EntryPayload::Normal(commands) => commands,
    };
    record.placed = raft::point_message(raft::point(record.placed).max(raft::point(commands.placed)));
    for run in &commands.runs {
        let (origin, fresh) = match run.node_id {
            0 if commands.term == entry.log_id.leader_id.term => (None, &run.commands[..]),
            0 => continue,
            node_id => {
                let (progress, repeated) = admit(&mut record.origins, run);
                progressed(progress);
                (Some(CommandOrigin { node_id, epoch: raft::point(run.epoch) }), &run.commands[repeated..])
            }
        };
        for command in fresh.iter().filter(|command| !command.is_empty()) {
            owner.apply(partition, origin, command.clone())?;
        }
    }
    Ok(())
}

/// Notes the commands of a run that take effect. Returns how many at its front do not: those that were applied before;
/// or all, if their epoch is over or an earlier one is missing. Their node then sends them again.
fn admit(origins: &mut Vec<OriginProgress>, run: &CommandRun) -> (OriginProgress, usize) {
    let first = OriginProgress { node_id: run.node_id, epoch: run.epoch, sequence: 0 };
    let at = origins.iter().position(|known| known.node_id == run.node_id).unwrap_or_else(|| {
        origins.push(first);
        origins.len() - 1
    });
    let (known, count) = (&mut origins[at], run.commands.len());
    if raft::point(run.epoch) < raft::point(known.epoch) {
        return (*known, count);
    }
    if run.epoch != known.epoch {
        *known = first;
    }
    // A partition that was founded anew knows less than the node.
    known.sequence = known.sequence.max(run.known_applied);
    let Some(repeated) = (known.sequence + 1).checked_sub(run.first_sequence) else { return (*known, count) };
    let repeated = repeated.min(count as u64);
    known.sequence += count as u64 - repeated;
    (*known, repeated as usize)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn commands_take_effect_once_and_in_their_order() {
        let mut origins = Vec::new();
        let mut offer = |epoch, known_applied, first_sequence, count| {
            let (epoch, commands) = (raft::point_message(epoch), vec![Bytes::new(); count]);
            let run = CommandRun { node_id: 7, epoch, first_sequence, known_applied, commands };
            let (progress, skipped) = admit(&mut origins, &run);
            (progress.sequence, count - skipped)
        };
        assert_eq!(offer(5, 0, 1, 3), (3, 3));
        assert_eq!(offer(5, 0, 1, 2), (3, 0), "all are repeated");
        assert_eq!(offer(5, 0, 3, 3), (5, 2), "the first is repeated");
        assert_eq!(offer(5, 0, 7, 1), (5, 0), "the sixth is missing");
        assert_eq!(offer(9, 0, 1, 1), (1, 1), "a new epoch counts anew");
        assert_eq!(offer(5, 5, 6, 1), (1, 0), "the old epoch is over");
        assert_eq!(offer(9, 40, 41, 1), (41, 1), "the partition has forgotten");
    }
}
