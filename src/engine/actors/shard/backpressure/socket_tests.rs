//! Tests how shards limit the data in the kernel's buffers.

use std::cell::Cell;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::buffer_scan::BACKLOG_TICKS_MAX;
use super::memory_tests::{SmallNode, TestClient};
use super::receive_buffers::CALM_TICKS;
use super::send_limits::SPILL_TICKS;
use crate::actors::shard::buffer::Transport;
use crate::actors::shard::link::ConnectionState;
use crate::budget::ReceiveLimit;
use crate::domain::memory::MemoryUse;

#[derive(Default)]
struct KernelSocket {
    unread_bytes: Cell<u64>,
    receive_bytes_max: Cell<Option<u32>>,
    send_buffer_bytes: Cell<usize>,
    is_spilling: Cell<bool>,
}

/// A transport that never becomes readable or writable.
struct BlockedTransport(Rc<KernelSocket>);

impl AsyncRead for BlockedTransport {
    fn poll_read(self: Pin<&mut Self>, _: &mut Context<'_>, _: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Poll::Pending
    }
}

impl AsyncWrite for BlockedTransport {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, _: &[u8]) -> Poll<io::Result<usize>> {
        Poll::Pending
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Pending
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Pending
    }
}

impl Transport for BlockedTransport {
    fn set_unsent_limited(&mut self, is_limited: bool) -> bool {
        self.0.is_spilling.set(!is_limited);
        true
    }

    fn send_buffer_bytes(&mut self) -> usize {
        self.0.send_buffer_bytes.get()
    }

    fn unread_bytes(&mut self) -> u64 {
        self.0.unread_bytes.get()
    }

    fn limit_receive_buffer(&mut self, bytes_max: Option<u32>) {
        self.0.receive_bytes_max.set(bytes_max);
    }
}

fn connect(node: &mut SmallNode, count: usize) -> (Vec<TestClient>, Vec<Rc<KernelSocket>>) {
    let mut connect_one = || {
        let socket = Rc::new(KernelSocket::default());
        let link = Rc::new(ConnectionState::new(Box::new(BlockedTransport(Rc::clone(&socket)))));
        link.is_live.set(true);
        ((node.shard.insert(Rc::clone(&link)).into(), link), socket)
    };
    (0..count).map(|_| connect_one()).unzip()
}

/// Reports a measurement with 50% in use, and lets the shard read on.
fn report_buffers(node: &mut SmallNode, buffer_bytes: u64, sockets: u64) {
    let memory = MemoryUse { used_bytes: 50_000_000, limit_bytes: 100_000_000 };
    if let Some(buffer_bytes_max) = memory.receive_buffer_bytes_max(buffer_bytes, sockets) {
        let limit = ReceiveLimit { unread_bytes_max: memory.unread_bytes_max(), buffer_bytes_max };
        node.shard.handle().budget.propose_receive_limit(limit);
    }
    (0..3).for_each(|_| node.shard.charge(1 << 20));
}

fn count_limited(sockets: &[Rc<KernelSocket>], bytes: u32) -> usize {
    sockets.iter().filter(|socket| socket.receive_bytes_max.get() == Some(bytes)).count()
}

/// Hundreds of uploading clients got a container killed by their receive buffers.
#[tokio::test]
async fn all_receive_buffers_shrink_while_much_data_is_unread() {
    let mut node = SmallNode::new();
    let (_, mut sockets) = connect(&mut node, 3000);
    sockets[..300].iter().for_each(|socket| socket.unread_bytes.set(100_000));
    report_buffers(&mut node, 12_000_000, 3000);
    assert_eq!(count_limited(&sockets, 16_384), 0, "memory is free");
    report_buffers(&mut node, 13_000_000, 3000);
    sockets.extend(connect(&mut node, 1).1);
    assert_eq!(count_limited(&sockets, 16_384), 3001);
    assert_eq!(node.shard.handle().counters.receive_buffers_shrunk.get(), 1);

    (0..2 * CALM_TICKS).for_each(|_| node.shard.tick_receive_buffers());
    assert_eq!(count_limited(&sockets, 16_384), 3001);
    sockets.iter().for_each(|socket| socket.unread_bytes.set(0));
    (0..CALM_TICKS + 2).for_each(|_| node.shard.tick_receive_buffers());
    assert!(sockets.iter().all(|socket| socket.receive_bytes_max.get().is_none()));
}

#[tokio::test]
async fn a_few_large_senders_shrink_the_buffers_but_the_publisher_of_a_broadcast_does_not() {
    for (senders, limited) in [(1, 0), (3, 500)] {
        let mut node = SmallNode::new();
        let (clients, sockets) = connect(&mut node, 500);
        for ((target, _), socket) in clients.iter().zip(&sockets).take(senders) {
            socket.unread_bytes.set(6_000_000);
            node.shard.list_for_scan(target.index);
        }
        (0..100).for_each(|_| report_buffers(&mut node, 20_000_000, 500));
        assert_eq!(count_limited(&sockets, 20_000), limited);
    }
}

/// Each measurement admitted further slow senders, whose packets then arrived together and exceeded the limit.
#[tokio::test]
async fn the_rest_of_an_admitted_packet_is_reserved_while_its_client_sends() {
    let mut node = SmallNode::new();
    let (senders, sockets) = connect(&mut node, 200);
    sockets.iter().for_each(|socket| socket.unread_bytes.set(1000));
    node.begin_packets(&senders, 8192);
    node.measure(80).await;
    node.exhaust_credit();
    assert_eq!(node.count_reading(&senders), 0);
    for wave in [0..23, 23..46] {
        for _ in 0..50 {
            node.measure(80).await;
        }
        node.exhaust_credit();
        assert_eq!(node.count_reading(&senders[wave]), 23);
        assert_eq!(node.count_reading(&senders), 23);
        node.pass_ticks(BACKLOG_TICKS_MAX);
    }
}

/// Sends QoS 0 messages of 1,000 bytes, and returns how many of them each client has pending.
fn feed(node: &mut SmallNode, clients: &[TestClient], count: usize) -> Vec<usize> {
    for (target, _) in clients {
        (0..count).for_each(|_| node.shard.deliver_plain(*target, &[0x30; 1000], &None));
    }
    node.turn();
    clients.iter().map(|(target, _)| node.shard.get(*target).unwrap().bytes() / 1000).collect()
}

/// Every outbox held 4 MiB more than configured, although the socket of a small device takes only 100 kB.
#[tokio::test]
async fn an_outbox_holds_its_limit_plus_what_its_own_socket_would_take() {
    let mut node = SmallNode::new();
    node.shard.limits.plain_bytes_max = 128_000;
    let (clients, sockets) = connect(&mut node, 3);
    sockets.iter().zip([87_000, 2_500_000, 64 << 20]).for_each(|(it, bytes)| it.send_buffer_bytes.set(bytes));
    assert_eq!(feed(&mut node, &clients, 5000), [216, 2629, 4323]);
}

/// A small device lost the end of a 10 MB file, which the default outbox is meant to hold.
#[tokio::test]
async fn the_default_outbox_holds_as_much_for_every_socket() {
    let mut node = SmallNode::new();
    let (clients, sockets) = connect(&mut node, 1);
    sockets[0].send_buffer_bytes.set(87_000);
    assert_eq!(feed(&mut node, &clients, 13_000), [12_583]);
}

/// While the total was exceeded, even a subscriber without a backlog lost every burst above 64 KiB.
#[tokio::test]
async fn the_total_limit_stops_only_the_backlogs_that_exceed_their_sockets() {
    let mut node = SmallNode::new();
    node.outboxes_bytes_max = 1_000_000;
    let (clients, sockets) = connect(&mut node, 3);
    sockets.iter().zip([100_000, 2_000_000, 100_000]).for_each(|(it, bytes)| it.send_buffer_bytes.set(bytes));
    feed(&mut node, &clients[..2], 800);
    node.measure(10).await;
    assert_eq!(feed(&mut node, &clients[..2], 700), [1500, 1500], "the sockets would hold most of it");
    node.measure(10).await;
    assert_eq!(feed(&mut node, &clients, 300), [1500, 1800, 300]);
    node.measure(65).await;
    assert_eq!(feed(&mut node, &clients, 100), [1500, 1800, 300], "memory is scarce");
    node.outboxes_bytes_max = 1 << 30;
    node.measure(65).await;
    assert_eq!(feed(&mut node, &clients, 100), [1600, 1900, 400]);
    assert!(clients.iter().all(|(_, link)| !link.is_closing()));
}

/// Paused backends were closed for backlogs that their sockets could hold outside a configured limit.
#[tokio::test]
async fn a_backlog_moves_into_the_kernel_instead_of_being_shed_if_there_is_room() {
    for (spill_bytes, spilling) in [(0, 0), (5_000_000, 2), (50_000_000, 4)] {
        let mut node = SmallNode::new();
        node.spill_bytes = spill_bytes;
        let (clients, sockets) = connect(&mut node, 5);
        sockets[1..].iter().for_each(|socket| socket.send_buffer_bytes.set(2_400_000));
        feed(&mut node, &clients, 2000);
        node.measure(88).await;
        node.pass_ticks(BACKLOG_TICKS_MAX);
        node.measure(88).await;
        let open = || clients.iter().filter(|(_, link)| !link.is_closing()).count();
        assert_eq!((sockets.iter().filter(|it| it.is_spilling.get()).count(), open()), (spilling, spilling));
        node.pass_ticks(SPILL_TICKS);
        node.measure(88).await;
        assert_eq!(open(), 0, "these sockets have taken nothing");
    }
}
