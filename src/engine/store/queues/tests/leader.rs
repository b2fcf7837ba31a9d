//! The leader's checks of queues in unusual states.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rookery_cluster::partitions::simulation::MemoryDisk;
use rookery_cluster::partitions::{MachineRecords, PartitionActions, RequestOrigin};

use crate::domain::address::CanonicalTopic;
use crate::domain::catalog::{BackfillSettings, Catalog};
use crate::domain::index::Matches;
use crate::domain::principal::SpaceId;
use crate::domain::queue::command::{NewHead, QueueBatch, QueueChange, QueueCommand};
use crate::domain::queue::{QueueId, QueueLimits, QueuePosition, QueuedMessage, WEEK_S};
use crate::domain::session::SessionId;
use crate::domain::stamp::Stamp;
use crate::domain::timestamp::Timestamp;
use crate::mqtt::qos::QoS;
use crate::store::queues::QueueDirectory;
use crate::store::queues::saved::SavedPartition;
use crate::store::queues::trimming::Trimmer;
use crate::store::queues::turn::{CheckedQueue, LeaderTurn, MaintenanceStep};

const ID: QueueId = QueueId(1);

/// A node that the leader must not need.
struct UnusedNode;

impl QueueDirectory for UnusedNode {
    fn served_epoch(&mut self) -> Option<(u32, u64)> {
        None
    }

    fn view(&self) -> Catalog {
        unreachable!()
    }

    fn matches(&self, _: &SpaceId, _: &CanonicalTopic, _: &Catalog) -> Matches<SessionId> {
        unreachable!()
    }

    fn settings(&self) -> BackfillSettings {
        unreachable!()
    }

    fn now(&self) -> Timestamp {
        unreachable!()
    }

    fn report_taken(&self, _: Vec<(u16, Stamp)>, _: bool) {}

    fn report_settled(&self, _: Vec<(u16, Stamp)>) {}
}

impl PartitionActions for UnusedNode {
    fn propose(&mut self, _: u16, _: Bytes) {
        unreachable!()
    }

    fn answer(&mut self, _: RequestOrigin, _: Bytes) {}

    fn is_local(&self, _: RequestOrigin) -> bool {
        false
    }

    fn answer_locally(&mut self, _: RequestOrigin, _: Box<dyn std::any::Any + Send>) {}

    fn has_room(&self, _: u64) -> bool {
        true
    }
}

/// Appends a one-byte message, applies `commands`, and runs `check` when the message has reached its age limit.
fn check_after(mut commands: Vec<QueueCommand>, check: impl FnOnce(CheckedQueue<'_>, &mut LeaderTurn<'_>)) {
    let start = Timestamp::default();
    let message = QueuedMessage::new(start, "t".into(), QoS::AtLeastOnce, Bytes::new(), Bytes::new());
    commands.insert(0, QueueCommand::Append(vec![ID], Arc::new(message)));
    let mut saved = SavedPartition::open(MachineRecords::new(MemoryDisk::default().open().1, 1)).unwrap();
    saved.machine.apply(None, QueueBatch { stamp: Stamp::default(), commands }, |_, _| {});
    let queue = &*saved.machine.queue(ID).unwrap();
    let mut turn = LeaderTurn {
        partition: 0,
        saved: &saved,
        directory: &UnusedNode,
        actions: &mut UnusedNode,
        catalog: &OnceCell::new(),
        lowered_limits: &BTreeMap::new(),
        pinned_groups: &BTreeSet::new(),
        elapsed: Duration::ZERO,
        now: start.plus_seconds(WEEK_S.into()),
        may_expire: true,
        spent_bytes: 0,
        unapplied_commands: 0,
    };
    check(CheckedQueue { id: ID, queue, limits: QueueLimits::DEVICE, session: None }, &mut turn);
}

#[test]
fn an_upgraded_queue_with_only_acknowledged_messages_needs_no_timer() {
    let acknowledged = vec![QueuePosition::default()..QueuePosition { number: 1, offset: 1 }];
    let receipt = QueueChange::Receipt { acknowledged, received: Vec::new() };
    check_after(vec![QueueCommand::Change(ID, receipt), QueueCommand::BeginLedgers], |checked, turn| {
        assert!(matches!(Trimmer::default().check(checked, turn), Ok(MaintenanceStep::Idle)));
    });
}

#[test]
fn a_scan_ends_even_if_the_head_has_a_wrong_offset() {
    let head = NewHead { position: QueuePosition { number: 1, offset: 0 }, oldest_at: Timestamp::default() };
    check_after(vec![QueueCommand::Change(ID, QueueChange::Progress(head))], |checked, turn| {
        turn.visit_waiting(ID, checked.queue, head.position, |_, _| panic!("the queue is empty")).unwrap();
    });
}
