//! Tests the limit of an inbox, and the acknowledgements of other nodes.

use super::*;

fn batch(bytes: usize) -> ShardBatch {
    ShardBatch { arena: vec![0; bytes], ..ShardBatch::default() }
}

#[test]
fn a_full_inbox_leaves_the_batches_with_their_sender_and_records_it() {
    let (shard, mut batches) = (ShardHandle::default(), vec![batch(1)]);
    assert!(shard.offer(&mut vec![batch(INBOX_BYTES_MAX + 1)], 3));
    assert!(!shard.offer(&mut batches, 4) && !shard.offer(&mut batches, 4));
    let received = shard.take();
    assert_eq!((received.batches.len(), received.refused_shards, batches.len()), (1, vec![4], 1));
    shard.set_undelivered_bytes(INBOX_BYTES_MAX);
    assert!(!shard.offer(&mut batches, 4));
    shard.set_undelivered_bytes(INBOX_BYTES_MAX - 1);
    assert!(shard.offer(&mut batches, 4) && batches.is_empty());
}

#[tokio::test]
async fn push_when_room_waits_until_the_inbox_is_drained() {
    let shard = ShardHandle::default();
    shard.push_when_room(batch(INBOX_BYTES_MAX)).await;
    let mut second = std::pin::pin!(shard.push_when_room(batch(1)));
    assert!(futures::poll!(second.as_mut()).is_pending());
    assert!(futures::poll!(second.as_mut()).is_pending());
    assert_eq!(shard.take().batches.len(), 1);
    assert!(futures::poll!(second).is_ready());
    assert_eq!(shard.take().batches.len(), 1);
}

#[test]
fn acknowledgements_are_merged_per_node_and_ignored_unless_awaited() {
    let shard = ShardHandle::default();
    let ticket = |node_id, sequence| Ticket { node_id, sequence };
    shard.settle(ticket(2, 1));
    assert_eq!(shard.take().settled, []);
    shard.wait_for_nodes(true);
    for told in [ticket(2, 5), ticket(3, 1), ticket(2, 7), ticket(2, 6)] {
        shard.settle(told);
    }
    assert_eq!(shard.take().settled, [ticket(2, 7), ticket(3, 1)]);
}
