//! Records the number of partitions and the desired placement of their replicas.

use std::sync::Arc;

use super::spool_table::Spool;
use crate::domain::catalog::clients::session_lookup::SessionLookup;
use crate::domain::catalog::endings::ending_table::SweepScope;
use crate::domain::catalog::event::Event;
use crate::domain::catalog::state::Catalog;
use crate::domain::placement::{PARTITIONS_MAX, Placement, PlacementChange, PlacementKind, StorageSettings};
use crate::domain::session::{CloseCause, SessionId};
use crate::domain::stamp::Stamp;
use crate::domain::timestamp::Timestamp;

impl Catalog {
    /// The number of partitions. It is 0 until the first persistent session or output, and never changes afterwards.
    pub fn partition_count(&self) -> u16 {
        u16::try_from(self.spool.taken.len()).unwrap_or(u16::MAX)
    }

    /// The placement of each partition. Empty until the catalog's leader makes its first plan, after the first
    /// persistent session or output is created.
    pub fn placements(&self) -> &[Placement] {
        &self.placements
    }

    /// The nodes being evacuated, with expiry times. Evacuations expire because the caller may fail before canceling.
    pub fn evacuations(&self) -> impl Iterator<Item = (u32, Timestamp)> {
        self.evacuations.iter().map(|(node, until)| (*node, *until))
    }

    /// The replica settings of each node. Nodes report them once partitions exist.
    pub fn storage_settings(&self) -> impl Iterator<Item = (u32, &StorageSettings)> {
        self.storage.iter().map(|(node, settings)| (*node, settings))
    }

    /// The replica settings of one node.
    pub fn storage_of(&self, node: u32) -> Option<&StorageSettings> {
        self.storage.get(&node)
    }

    /// When the node's evacuation expires.
    pub fn evacuated_until(&self, node: u32) -> Option<Timestamp> {
        self.evacuations.get(&node).copied()
    }

    /// The persistent sessions whose queues are in a partition.
    pub fn sessions_of_partition(&self, partition: u16) -> impl Iterator<Item = SessionId> {
        let first = SessionId { shard: partition, ..SessionId::first_of(0) };
        let last = SessionId { shard: partition, ..SessionId::last_of(0) };
        self.persistent.rows(first, last).map(|it| it.id())
    }

    /// Sets the number of partitions, unless it is already set.
    pub(in crate::domain::catalog) fn begin_partitions(&mut self, count: u16, events: &mut Vec<Event>) {
        if self.partition_count() == 0 {
            self.spool = Spool::new(count.clamp(1, PARTITIONS_MAX));
            events.push(Event::PlacementChanged);
        }
    }

    /// Applies placement changes, and skips any that are based on an outdated version.
    pub(in crate::domain::catalog) fn place(
        &mut self,
        changes: Vec<PlacementChange>,
        events: &mut Vec<Event>,
    ) {
        if self.placements.is_empty() {
            // The first plan must cover all partitions.
            let is_first = |it: &PlacementChange| it.replaces == Stamp::default() && !it.wanted.is_empty();
            if !changes.iter().filter(|it| is_first(it)).map(|it| it.partition).eq(0..self.partition_count())
            {
                return;
            }
            self.placements = Arc::new(vec![Placement::default(); self.partition_count().into()]);
        }
        for change in changes.into_iter().filter(|change| !change.wanted.is_empty()) {
            let (number, partition, kind) = (usize::from(change.partition), change.partition, change.kind);
            let is_current = |it: &&Placement| {
                it.version == change.replaces && !(kind == PlacementKind::Found && it.is_founded())
            };
            let Some(before) = self.placements.get(number).filter(is_current).cloned() else { continue };
            let after = before.changed(change, self.next_stamp());
            Arc::make_mut(&mut self.placements)[number] = after;
            if kind == PlacementKind::Restart {
                self.alarms.reset_marks(partition);
            }
            if let PlacementKind::Restart | PlacementKind::Continue(_) = kind {
                self.interrupt_partition(partition, kind == PlacementKind::Restart, events);
            }
        }
        events.push(Event::PlacementChanged);
    }

    /// Closes the connections of a recovered partition, because they may have received messages that the partition has
    /// lost. If the partition `is_empty`, their sessions end too, and the next CONNACK has Session Present = 0.
    fn interrupt_partition(&mut self, partition: u16, is_empty: bool, events: &mut Vec<Event>) {
        let scope = if is_empty { SweepScope::LostPartition } else { SweepScope::RecoveredPartition };
        if self.sweep_if_large(scope(partition), events) {
            return;
        }
        for id in self.sessions_of_partition(partition).collect::<Vec<_>>() {
            if is_empty {
                self.end_persistent(id, CloseCause::QueueLost, events);
            } else if let Some(connection) = self.connection_of(id) {
                self.end_session(connection, CloseCause::QueueLost, None, events);
            }
        }
    }

    /// Records that these partitions have reached the desired voters of the given placement versions.
    pub(in crate::domain::catalog) fn settle_partitions(
        &mut self,
        reports: &[(u16, Stamp)],
        events: &mut Vec<Event>,
    ) {
        let mut is_changed = false;
        for (partition, version) in reports {
            let number = usize::from(*partition);
            if self.placements.get(number).is_some_and(|it| it.version == *version && !it.is_settled) {
                Arc::make_mut(&mut self.placements)[number].settle();
                is_changed = true;
            }
        }
        events.extend(is_changed.then_some(Event::PlacementChanged));
    }

    pub(in crate::domain::catalog) fn set_storage(
        &mut self,
        node: u32,
        settings: Option<StorageSettings>,
        events: &mut Vec<Event>,
    ) {
        match settings {
            Some(settings) => self.storage.insert(node, settings),
            None => self.storage.remove(&node),
        };
        events.push(Event::PlacementChanged);
    }

    pub(in crate::domain::catalog) fn evacuate(
        &mut self,
        node: u32,
        until: Option<Timestamp>,
        events: &mut Vec<Event>,
    ) {
        match until {
            Some(until) => self.evacuations.insert(node, until),
            None => self.evacuations.remove(&node),
        };
        events.push(Event::PlacementChanged);
    }
}
