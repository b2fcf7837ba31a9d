//! Rebuilds the last replica of a partition from the readable parts of damaged files.
//!
//! The result is a tree without a log, like a restored backup. The replicas in it are then continued as survivors.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use rookery_proto::rookery::cluster::v1::{OriginProgress, ReplicaRecord};

use super::applied::{self, LEADER_ORIGIN};
use super::environment::SalvageSource;
use super::log::ReadableLog;
use super::owner::CommandOrigin;
use super::records::{self, MachineRecords, REPLICA};
use super::{raft, survivor};

/// Makes the records of one state machine consistent, and applies the commands to them. Runs in a background job.
pub type SalvageMachine = Arc<dyn Fn(MachineRemains<'_>) -> io::Result<()> + Send + Sync>;

/// The readable remains of one state machine.
pub struct MachineRemains<'a> {
    /// The number of the partition.
    pub partition: u16,
    /// Any record may be missing, or older than the others.
    pub records: MachineRecords,
    /// The readable commands since the last readable checkpoint.
    pub commands: &'a mut dyn Iterator<Item = io::Result<SalvagedCommand>>,
}

/// A command from a damaged node's log.
pub struct SalvagedCommand {
    /// As in [`super::PartitionOwner::apply`].
    pub origin: Option<CommandOrigin>,
    /// The encoded command.
    pub command: Bytes,
    /// Whether earlier records or commands may be lost, so that the state differs from what the command expects.
    pub follows_loss: bool,
}

/// A replica that an operator has chosen to continue.
pub(super) struct SalvagedReplica {
    pub(super) partition: u16,
    pub(super) survivor: u64,
    pub(super) successor: u64,
}

/// Leaves exactly `replicas` in the source's tree. Blocks.
pub(super) fn rebuild(
    source: &SalvageSource<'_>,
    replicas: &[SalvagedReplica],
    salvage_machine: &SalvageMachine,
) -> io::Result<()> {
    let tree = &*source.tree;
    let log = ReadableLog::scan(source.log)?;
    // A garbage range can be newer than the state that is left, and would then cover keys that are written again.
    records::collect_garbage(tree, &records::list_garbage(tree)?)?;
    let mut found = records::take_replica_records(tree)?;
    let mut unused_prefixes = records::list_prefixes(tree)?;
    for replica in replicas {
        let (prefix, mut replay) = plan_replay(&log, &mut found, replica, source.is_tree_intact);
        unused_prefixes.remove(&prefix);
        let partition = replica.partition;
        let records = MachineRecords::new(Arc::clone(&source.tree), prefix);
        salvage_machine(MachineRemains { partition, records, commands: &mut replay })?;
        if replay.lost_entries > 0 {
            let entries = replay.lost_entries;
            tracing::error!(partition, entries, "unreadable log entries are lost, with any messages in them");
        }
        let record = survivor::first_record(replica.survivor, prefix);
        tree.write(vec![records::replica_record(REPLICA, replica.survivor, Some(&record))]);
    }
    tree.write(unused_prefixes.into_iter().map(records::discard).collect());
    for error in &log.damage {
        tracing::error!(%error, "any messages in the unreadable part of a log segment are lost");
    }
    Ok(())
}

/// Chooses the state to start from. Returns its prefix, and the entries that follow it.
fn plan_replay<'a>(
    log: &'a ReadableLog<'a>,
    found: &mut BTreeMap<u64, ReplicaRecord>,
    salvaged: &SalvagedReplica,
    is_tree_intact: bool,
) -> (u64, LogReplay<'a>) {
    // The damage may have been found just after the successor had taken over.
    let replica =
        if found.contains_key(&salvaged.successor) { salvaged.successor } else { salvaged.survivor };
    let mut indices: VecDeque<u64> = log.indices(replica).into();
    let next_index_of = |record: &ReplicaRecord| record.applied.map_or(0, |applied| applied.index + 1);
    // A log that reaches back to the first entry is better than a damaged tree.
    let complete_entries =
        indices.iter().zip(0..).take_while(|(index, expected)| **index == *expected).count();
    let record =
        found.remove(&replica).filter(|it| is_tree_intact || next_index_of(it) > complete_entries as u64);
    if record.is_none() && complete_entries == 0 {
        tracing::error!(
            partition = salvaged.partition,
            "no checkpoint of the partition is readable; any messages in it are lost"
        );
    }
    let follows_loss = record.is_some() && !is_tree_intact;
    let record = record.unwrap_or_else(|| ReplicaRecord {
        prefix: records::new_prefix(rand::random()),
        ..Default::default()
    });
    let next_index = next_index_of(&record);
    indices.retain(|index| *index >= next_index);
    let replay = LogReplay {
        log,
        replica,
        indices,
        next_index,
        origins: record.origins,
        commands: VecDeque::new(),
        follows_loss,
        lost_entries: 0,
    };
    (record.prefix, replay)
}

/// The deduplicated commands in one replica's readable entries.
struct LogReplay<'a> {
    log: &'a ReadableLog<'a>,
    replica: u64,
    indices: VecDeque<u64>,
    next_index: u64,
    origins: Vec<OriginProgress>,
    /// The rest of the current entry.
    commands: VecDeque<SalvagedCommand>,
    follows_loss: bool,
    lost_entries: u64,
}

impl LogReplay<'_> {
    fn read_entry(&mut self, index: u64) -> io::Result<()> {
        self.lost_entries += index - self.next_index;
        self.next_index = index + 1;
        self.follows_loss |= self.lost_entries > 0;
        let follows_loss = self.follows_loss;
        let entry = self.log.entry(self.replica, index)?;
        let Some(commands) = entry.commands else { return Ok(()) };
        for mut run in commands.runs {
            if follows_loss {
                // The node's earlier commands may have been in a lost entry, and will not be sent again.
                run.known_applied = run.first_sequence.saturating_sub(1);
            }
            let (origin, skipped) = match run.node_id {
                LEADER_ORIGIN if entry.id.is_some_and(|id| id.term == commands.term) => (None, 0),
                LEADER_ORIGIN => continue,
                node_id => {
                    let (_, skipped) = applied::admit(&mut self.origins, &run);
                    (Some(CommandOrigin { node_id, epoch: raft::point(run.epoch) }), skipped)
                }
            };
            let fresh = run.commands.into_iter().skip(skipped).filter(|command| !command.is_empty());
            self.commands.extend(fresh.map(|command| SalvagedCommand { origin, command, follows_loss }));
        }
        Ok(())
    }
}

impl Iterator for LogReplay<'_> {
    type Item = io::Result<SalvagedCommand>;

    fn next(&mut self) -> Option<Self::Item> {
        while self.commands.is_empty() {
            let index = self.indices.pop_front()?;
            if let Err(error) = self.read_entry(index) {
                return Some(Err(error));
            }
        }
        self.commands.pop_front().map(Ok)
    }
}
