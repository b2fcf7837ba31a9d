//! Snapshot transfers that never finish.

use rookery_cluster::partitions::Tree as _;
use rookery_proto::rookery::cluster::v1::frame_item::Body;
use rookery_proto::rookery::cluster::v1::{FrameItem, ReplicaRecord, SnapshotPiece, TreeRecord};

use super::clients::Clients;
use super::world::World;
use super::{DRAINED_WITHIN, STEP, place_on, until};

const RECORD: &[u8] = b"a record of an unfinished snapshot";

/// For an append, the first piece of a snapshot that ends with the same entry.
fn first_piece(item: &FrameItem) -> Option<FrameItem> {
    let Some(Body::Append(append)) = &item.body else { return None };
    let piece = SnapshotPiece {
        vote: append.vote,
        replica: Some(ReplicaRecord { applied: append.entries.last()?.id, ..ReplicaRecord::default() }),
        records: vec![TreeRecord { key: RECORD.into(), value: RECORD.into() }],
        ..SnapshotPiece::default()
    };
    Some(FrameItem { call: u64::MAX, body: Some(Body::Piece(piece)), ..item.clone() })
}

fn is_on_a_disk(world: &World) -> bool {
    let mut records = world.nodes.values().flat_map(|node| node.disk.scan(&[0], &[u8::MAX; 9]));
    records.any(|found| found.unwrap().1 == RECORD)
}

/// A leader can fail while it sends a snapshot, and its successor can have the log entries that the replica needs.
#[tokio::test(start_paused = true)]
async fn a_replica_that_catches_up_from_the_log_deletes_its_partial_snapshot() {
    let mut world = World::new(0, None);
    let mut clients = Clients::new(&mut world);
    place_on(&mut world, [1, 2, 3]).await;
    let mut is_sent = false;
    world.edit_frame = Box::new(move |frame| {
        if !is_sent && let Some(piece) = frame.items.iter().find_map(first_piece) {
            frame.items.insert(0, piece);
            is_sent = true;
        }
    });
    let deadline = world.elapsed() + DRAINED_WITHIN;
    while !is_on_a_disk(&world) {
        assert!(world.elapsed() < deadline, "{}", world.describe());
        clients.step(&mut world, true);
        world.step(STEP).await;
    }
    until(&mut world, |world| !is_on_a_disk(world)).await;
}
