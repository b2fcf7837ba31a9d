//! Tests how shards limit the data in the kernel's buffers.

use std::cell::Cell;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::buffer::Transport;
use super::census::BACKLOG_TICKS_MAX;
use super::link::Link;
use super::memory_tests::{SmallNode, TestClient};
use super::receive_buffers::CALM_TICKS;
use crate::budget::ReceiveLimit;
use crate::domain::memory::MemoryUse;

#[derive(Default)]
struct KernelSocket {
    unread_bytes: Cell<u64>,
    receive_bytes_max: Cell<Option<u32>>,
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
        let link = Rc::new(Link::new(Box::new(BlockedTransport(Rc::clone(&socket)))));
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
            node.shard.list_holder(target.index);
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

#[tokio::test]
async fn backlogs_spill_only_near_the_total_limit_and_into_free_memory() {
    let mut node = SmallNode::new();
    let (clients, sockets) = connect(&mut node, 10);
    clients.chunks(1).for_each(|client| node.broadcast(client, 1_000_000));
    node.turn();
    for (bytes_max, used_percent, spilling) in [(1 << 30, 10, 0), (8 << 20, 10, 6), (8 << 20, 65, 0)] {
        node.outboxes_bytes_max = bytes_max;
        node.measure(used_percent).await;
        node.measure(used_percent).await;
        assert_eq!(sockets.iter().filter(|socket| socket.is_spilling.get()).count(), spilling);
    }
}
