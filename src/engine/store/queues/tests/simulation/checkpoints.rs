//! Checkpoints that no command causes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rookery_cluster::partitions::Tree as _;

use super::clients::Clients;
use super::until;
use super::world::{NODES, World};
use crate::domain::queue::command::{QueueBatch, QueueChange, QueueCommand};
use crate::domain::queue::{QueueId, QueuedMessage};
use crate::domain::stamp::Stamp;
use crate::mqtt::qos::QoS;
use crate::store::Urgency;
use crate::store::queues::saved::UNRELEASED_KEY;

/// Six pieces of a release, with the tiny thresholds.
const MESSAGES: u8 = 48;
const PAYLOAD_BYTES: usize = 1200;

/// The batch is ahead of the catalog, so that the leader keeps its queues although they have no owner.
fn submit(world: &World, commands: Vec<QueueCommand>) {
    let batch = QueueBatch { stamp: Stamp { term: 2, index: 1 << 20, serial: 0 }, commands };
    let (process, epoch) = world.serving(NODES).unwrap();
    process.queues.submit(0, epoch, &batch, Urgency::Immediate);
}

/// Whether a state machine of node 1 has saved such a record.
fn has_record(world: &World, fits: impl Fn(&[u8], &[u8]) -> bool) -> bool {
    let [from, to] = [1, u64::MAX].map(u64::to_be_bytes);
    let records = world.nodes[&1].disk.scan(&from, &to);
    records.map(Result::unwrap).any(|(key, value)| fits(&key[size_of::<u64>()..], &value[..]))
}

/// With the usual 30 s between checkpoints, a deleted backlog would keep its disk space for hours. The partition has a
/// single replica, so no comparison saves it in between.
#[tokio::test(start_paused = true)]
async fn an_idle_node_continues_a_deferred_release_every_two_seconds() {
    let _tiny = rookery_thresholds::select_on_this_thread(true);
    let mut world = World::new(0, None);
    let _sessions = Clients::new(&mut world);
    until(&mut world, |world| world.serving(NODES).is_some()).await;

    let queues = [QueueId(1 << 20), QueueId(1 << 21)];
    let mut commands = vec![QueueCommand::BeginOutputSharing];
    for byte in 1..=MESSAGES {
        let payload = vec![byte; PAYLOAD_BYTES].into();
        let message = QueuedMessage::new(world.now(), "t".into(), QoS::AtLeastOnce, Bytes::new(), payload);
        commands.push(QueueCommand::Append(queues.to_vec(), Arc::new(message)));
    }
    submit(&world, commands);
    let last = [MESSAGES; PAYLOAD_BYTES];
    until(&mut world, |world| has_record(world, |_, value| value.windows(last.len()).any(|it| it == last)))
        .await;

    submit(&world, vec![QueueCommand::Change(queues[0], QueueChange::Drop)]);
    let is_deferred = |world: &World| has_record(world, |key, _| key.first() == Some(&UNRELEASED_KEY));
    until(&mut world, is_deferred).await;
    let deferred_at = world.elapsed();
    until(&mut world, |world| !is_deferred(world)).await;
    let duration = world.elapsed() - deferred_at;
    assert!(duration < Duration::from_secs(15), "{duration:?}");
}
