//! Tests how a shard works off its inbox: in turns, by tenant, and with credit.

use std::sync::Arc;

use super::deferred_lists::DeferredLists;
use super::memory_tests::{SmallNode, TestClient};
use crate::actors::address::slot::LocalSlot;
use crate::actors::close::CloseReason;
use crate::actors::shard::inbox::{Control, Delivery, ShardBatch};
use crate::actors::shard::pause::PauseReason;
use crate::actors::space::traffic::{Presence, TenantKey, Traffic};

struct Tenant {
    key: TenantKey,
    clients: Vec<TestClient>,
}

impl Tenant {
    fn new(node: &mut SmallNode, count: usize) -> Self {
        let (traffic, clients) = (Arc::new(Traffic::default()), node.clients(count));
        for (target, _) in &clients {
            node.shard.get(*target).unwrap().presence = Some(Presence::new(&traffic));
        }
        Self { key: TenantKey::of(&traffic), clients }
    }

    /// Messages of 1 kB for the first clients. Each has its own list of them, as last wills do.
    fn batch(&self, messages: usize, subscribers: usize) -> ShardBatch {
        let mut batch = ShardBatch::new(self.key);
        for _ in 0..messages {
            let targets: Arc<[LocalSlot]> = self.clients[..subscribers].iter().map(|(it, _)| *it).collect();
            batch.push_plain(&[0x30; 1000], &None, &targets);
        }
        batch
    }

    fn has_received(&self, node: &mut SmallNode) -> bool {
        node.shard.get(self.clients[0].0).unwrap().output.pending_bytes() > 0
    }
}

fn congested(node: &SmallNode) -> Vec<TenantKey> {
    node.shard.nodes.shared().congestion.own_tenants()
}

/// Another tenant's message, and the close of a connection, waited for the whole burst.
#[tokio::test]
async fn with_free_memory_tenants_take_turns_and_nobody_pauses() {
    let mut node = SmallNode::new();
    let (busy, other) = (Tenant::new(&mut node, 1000), Tenant::new(&mut node, 1));
    node.shard.credit.turn_bytes_max = 2_000_000;
    node.shard.handle().push(busy.batch(20, 1000));
    node.shard.handle().push(other.batch(1, 1));
    node.shard.handle().control(Control::Close(busy.clients[1].0, CloseReason::Kicked));
    assert!(node.turn());
    assert_eq!((node.sent_messages(), busy.clients[1].1.is_closing()), (2000, true));
    assert!(node.turn());
    assert_eq!((other.has_received(&mut node), congested(&node)), (true, vec![]));
    assert!(node.sent_messages() < 5000);
    while node.turn() {}
    assert!(node.sent_messages() == 20_001 && node.shard.pending_deliveries.is_empty());
}

/// A broadcast with a large fan-out paused the other publishers of its tenant for seconds, although memory was free.
#[tokio::test]
async fn with_free_memory_the_cost_of_the_pending_deliveries_pauses_nobody() {
    let mut node = SmallNode::new();
    let tenant = Tenant::new(&mut node, 1000);
    node.measure(10).await;
    node.exhaust_credit();
    node.shard.handle().push(tenant.batch(1100, 1000));
    node.turn();
    assert_eq!((node.shard.pending_deliveries.has(tenant.key), congested(&node)), (true, vec![]));
}

/// Messages from other nodes were copied without credit, until their subscribers were disconnected.
#[tokio::test]
async fn without_credit_a_broadcast_waits_and_congests_only_its_tenant() {
    let mut node = SmallNode::new();
    let (busy, other) = (Tenant::new(&mut node, 1000), Tenant::new(&mut node, 1));
    node.measure(80).await;
    node.exhaust_credit();
    node.shard.handle().push(busy.batch(20, 1000));
    node.shard.handle().push(other.batch(1, 1));
    while node.turn() {}
    assert_eq!((node.sent_messages(), congested(&node)), (1, vec![busy.key]));
    assert!(node.shard.pending_deliveries.bytes() < 40_000, "the equal lists of subscribers are merged");
    assert_eq!(node.shard.paid_bytes(), 0, "what waits for credit must not withhold it");
    for _ in 0..20 {
        node.measure(10).await;
        while node.turn() {}
    }
    assert_eq!((node.sent_messages(), congested(&node)), (20_001, vec![]));
}

#[tokio::test]
async fn a_message_that_its_publisher_has_paid_for_does_not_wait_again() {
    let mut node = SmallNode::new();
    let tenant = Tenant::new(&mut node, 1000);
    node.measure(80).await;
    node.exhaust_credit();
    node.shard.handle().push(ShardBatch { is_paid: true, ..tenant.batch(5, 1000) });
    node.turn();
    assert_eq!(node.shard.paid_bytes(), 3000 * 1128);
    for _ in 0..2 {
        node.renew_without_credit();
        while node.turn() {}
    }
    assert_eq!(node.sent_messages(), 5000);
}

/// An older node does not pause its publishers, and a full inbox would stop its link for all tenants.
#[tokio::test]
async fn full_pending_deliveries_are_delivered_without_credit() {
    let mut node = SmallNode::new();
    let (flooding, modest) = (Tenant::new(&mut node, 20), Tenant::new(&mut node, 20));
    node.measure(80).await;
    node.exhaust_credit();
    node.shard.pending_deliveries.bytes_max = 100_000;
    node.shard.credit.turn_bytes_max = 500_000;
    node.shard.handle().push(modest.batch(1, 20));
    (0..20).for_each(|_| node.shard.handle().push(flooding.batch(10, 20)));
    for _ in 0..3 {
        while node.turn() {}
        node.renew_without_credit();
    }
    assert!((50_000..100_000).contains(&node.shard.pending_deliveries.bytes()));
    assert!(flooding.has_received(&mut node) && !modest.has_received(&mut node));
}

/// Full pending deliveries were delivered faster than the node measured its memory, and could shed their subscribers.
#[tokio::test]
async fn full_pending_deliveries_overdraw_the_credit_only_until_a_measurement_is_due() {
    let mut node = SmallNode::new();
    let tenant = Tenant::new(&mut node, 100);
    node.measure(80).await;
    node.exhaust_credit();
    node.shard.pending_deliveries.bytes_max = 100_000;
    node.shard.handle().push(tenant.batch(1000, 100));
    while node.turn() {}
    let sent = node.sent_messages();
    assert!((1300..3500).contains(&sent), "{sent}");
    node.renew_without_credit();
    while node.turn() {}
    assert!(node.sent_messages() > sent);
}

/// The messages of publishers that were about to pause forced the last wills before them out.
#[tokio::test]
async fn paid_messages_do_not_fill_the_pending_deliveries() {
    let mut node = SmallNode::new();
    let tenant = Tenant::new(&mut node, 100);
    node.measure(80).await;
    node.exhaust_credit();
    node.shard.pending_deliveries.bytes_max = 100_000;
    node.shard.handle().push(tenant.batch(10, 100));
    node.shard.handle().push(ShardBatch { is_paid: true, ..tenant.batch(200, 1) });
    while node.turn() {}
    assert_eq!((node.sent_messages(), congested(&node)), (0, vec![tenant.key]));
}

#[tokio::test]
async fn only_a_connection_that_is_owed_messages_waits_for_the_pending_deliveries() {
    let mut node = SmallNode::new();
    let tenant = Tenant::new(&mut node, 101);
    node.measure(80).await;
    node.exhaust_credit();
    node.shard.handle().push(tenant.batch(1, 100));
    let asking = &tenant.clients[99..];
    for (target, link) in asking {
        link.pause(PauseReason::Inbox);
        node.shard.handle().control(Control::Resume(*target, PauseReason::Inbox));
    }
    while node.turn() {}
    assert_eq!([asking[0].1.is_paused(), asking[1].1.is_paused()], [true, false]);
    node.measure(10).await;
    while node.turn() {}
    assert_eq!((asking[0].1.is_paused(), node.sent_messages()), (false, 100));
}

/// A takeover during a burst to many topics kept one list of subscribers for each, far beyond the memory limit.
#[tokio::test]
async fn the_messages_of_a_closing_connection_share_their_lists_within_a_limit() {
    let mut node = SmallNode::new();
    let slots: Vec<LocalSlot> = node.clients(100).iter().map(|(target, _)| *target).collect();
    // An eighth of this holds one list.
    let mut lists = DeferredLists::new(8000);
    node.shard.send_unpaid();
    for subscribers in [100, 100, 99, 100, 1] {
        let ends = node.shard.unsent_ends();
        node.shard.transfer_plain(0, &[0x30; 10], &None, &Arc::from(&slots[..subscribers]));
        lists.merge(&mut node.shard, &ends);
    }
    let Delivery::Plain { targets, .. } = &node.shard.outgoing[0][0].deliveries[0] else { panic!("QoS 0") };
    assert_eq!(Arc::strong_count(targets), 4, "three messages and the set of known lists");
    while node.turn() {}
    let dropped = node.shard.handle().counters.messages_dropped_at_close.get();
    assert_eq!((node.sent_messages(), dropped), (301, 1));
}
