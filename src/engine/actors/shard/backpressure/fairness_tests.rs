//! Tests that a shortage of memory slows down those who cause it, and disconnects nobody who keeps up.

use std::sync::Arc;

use super::buffer_scan::BACKLOG_TICKS_MAX;
use super::memory_tests::{SmallNode, TestClient};
use super::waiters::ConnectionWork;
use crate::actors::read_ahead::{ReadAhead, ReadAheadPool};
use crate::actors::shard::pause::PauseReason;
use crate::actors::space::traffic::{Presence, TenantKey, Traffic};
use crate::domain::id::BrokerId;
use crate::domain::memory::READ_AHEAD_STEP_BYTES;
use crate::domain::principal::SpaceId;
use crate::domain::queue::QueueId;

fn credit(node: &SmallNode) -> usize {
    node.shard.handle().budget.credit()
}

/// One phone's download left no credit for any tenant, and `status` did not say who waited.
#[tokio::test]
async fn one_tenants_backlog_leaves_the_others_a_spare_credit() {
    for (used_percent, does_neighbor_wait) in [(82, false), (85, true)] {
        let mut node = SmallNode::new();
        let (clients, tenants) = (node.clients(3), [(); 2].map(|()| Arc::new(Traffic::default())));
        for ((target, _), tenant) in clients.iter().zip([0, 0, 1]) {
            node.shard.get(*target).unwrap().presence = Some(Presence::new(&tenants[tenant]));
        }
        node.broadcast(&clients[..1], 5_000_000);
        node.turn();
        node.measure(used_percent).await;
        for (target, link) in &clients[1..] {
            assert!(!node.shard.may_spend(*target, ConnectionWork::Publish, 20_000));
            link.pause(PauseReason::Memory);
        }
        node.turn();
        assert_eq!((clients[1].1.is_paused(), clients[2].1.is_paused()), (true, does_neighbor_wait));
        node.measure(used_percent).await;
        let waiters = tenants.each_ref().map(|it| node.waiters.get(&TenantKey::of(it)).copied());
        assert_eq!(waiters, [Some(1), does_neighbor_wait.then_some(1)]);
    }
}

/// Reads a paused publisher as far as it may be read. Returns whether there was any room.
fn read_on((_, link): &TestClient, read_bytes: &mut usize) -> bool {
    let room = link.with_ahead(|ahead| ahead.room(true)).unwrap();
    *read_bytes += room;
    link.with_ahead(|ahead| ahead.recount(*read_bytes));
    room > 0
}

fn pause((_, link): &TestClient, pool: &Arc<ReadAheadPool>) {
    let ahead = ReadAhead::new(Arc::clone(pool), SpaceId::Broker(BrokerId::new("sites")), 0);
    *link.ahead.borrow_mut() = Some(Box::new(ahead));
    link.pause(PauseReason::Memory);
}

/// Sites whose PUBACKs followed their own bursts kept getting credit, until they were closed as slow subscribers.
#[tokio::test]
async fn unread_acknowledgements_stop_the_credit_until_reading_ahead_no_longer_pays_off() {
    let (mut node, pool) = (SmallNode::new(), Arc::default());
    let sites = node.clients(10);
    sites.chunks(1).for_each(|site| node.broadcast(site, 400_000));
    node.turn();
    // A client whose socket is full would not be read ahead.
    sites.iter().for_each(|(_, link)| link.write_blocked.set(false));
    node.measure(80).await;
    let mut read_bytes = [0; 10];
    let mut read_all = || {
        sites
            .iter()
            .zip(&mut read_bytes)
            .map(|(site, bytes)| usize::from(read_on(site, bytes)))
            .sum::<usize>()
    };
    for site in &sites {
        pause(site, &pool);
    }
    assert_eq!(read_all(), 10);
    node.measure(80).await;
    assert_eq!((credit(&node), read_all()), (0, 5));
    for _ in 0..10 {
        node.exhaust_credit();
        node.measure(80).await;
        read_all();
    }
    assert_eq!(
        (credit(&node), read_all()),
        (750_000, 0),
        "only publishing can reach the acknowledgements now"
    );
    assert!(read_bytes.iter().all(|bytes| *bytes as u64 == 192 * 1024 + 4 * READ_AHEAD_STEP_BYTES));
}

#[tokio::test]
async fn a_paused_publisher_that_is_read_withholds_credit_only_while_it_acknowledges() {
    let mut node = SmallNode::new();
    let site = node.clients(1);
    node.broadcast(&site, 4_000_000);
    node.turn();
    pause(&site[0], &Arc::default());
    node.measure(80).await;
    assert_eq!(credit(&node), 0);
    node.pass_ticks(BACKLOG_TICKS_MAX);
    node.measure(80).await;
    assert_eq!(credit(&node), 750_000);
}

/// A pool of workers loaded its backlog until the node closed most of them.
#[tokio::test]
async fn members_of_shared_subscriptions_hold_only_a_share_while_memory_is_scarce() {
    let mut node = SmallNode::new();
    let workers = node.clients(10);
    node.shard.groups.set_members(QueueId(1), workers.iter().map(|(target, _)| *target).collect());
    node.broadcast(&workers[1..2], 100_000);
    node.broadcast(&workers[2..3], 200_000);
    let have_room = |node: &mut SmallNode| {
        [0, 1, 2]
            .map(|it| node.shard.persistent_shared_subscriptions().room_for_taken(workers[it].0) > Some(0))
    };
    node.measure(64).await;
    assert_eq!(have_room(&mut node), [true, true, true]);
    node.measure(65).await;
    assert_eq!(have_room(&mut node), [true, true, false]);
    node.exhaust_credit();
    assert_eq!(have_room(&mut node), [true, false, false]);
}
