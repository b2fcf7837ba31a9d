//! A relay between nodes, in this process, that can hold bytes back, refuse connections and delay.
//!
//! Node `i` listens on 127.0.1.(i+1) and advertises its *door*, the relay's listener on 127.0.2.(i+1). Nodes connect
//! from their listening address, so the relay knows both ends. Bytes that a cut holds back arrive when it heals, like
//! TCP retransmissions.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket},
    process::id,
    sync::atomic::{AtomicU32, Ordering},
    thread,
    time::Duration,
};

use rand::RngExt as _;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpStream, tcp},
    sync::{mpsc, oneshot, watch},
    time::Instant,
};

use super::network::Delay;
use crate::latency::Latency;

/// Bytes read at once.
const CHUNK_BYTES: usize = 16 * 1024;
/// The delayed chunks of one direction (4 MiB). Beyond this, the relay stops reading from the sender.
const CHUNKS_MAX: usize = 256;
/// How long the relay keeps a connection that was opened during a cut.
const HELD: Duration = Duration::from_secs(60);
/// The ports of nodes, below the ephemeral range.
const PORTS: std::ops::Range<u16> = 10_000..30_000;

/// The link state of one ordered pair of nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct PairFault {
    /// Bytes are held back, new connections hang.
    pub(super) cut: bool,
    /// The source's connections are closed, and new ones are refused.
    pub(super) refuse: bool,
}

/// All faults.
#[derive(Clone, Debug)]
pub(super) struct Table {
    places: usize,
    pairs: Vec<PairFault>,
    pub(super) delay: Delay,
    /// The time that a healthy network takes.
    pub(super) round_trip: Duration,
}

impl Table {
    fn new(places: usize) -> Self {
        let pairs = vec![PairFault::default(); places * places];
        Self { places, pairs, delay: Delay::default(), round_trip: Latency::of_run().round_trip }
    }

    /// The entry of an ordered pair.
    pub(super) fn pair(&mut self, from: usize, to: usize) -> &mut PairFault {
        &mut self.pairs[from * self.places + to]
    }

    /// Removes all faults.
    pub(super) fn clear(&mut self) {
        *self = Self { round_trip: self.round_trip, ..Self::new(self.places) };
    }

    /// The fault between two ends. Ends that are not nodes (`None`) have no faults.
    fn fault(&self, from: Option<usize>, to: usize) -> PairFault {
        from.map_or_else(PairFault::default, |from| self.pairs[from * self.places + to])
    }

    fn back(&self, from: usize, to: Option<usize>) -> PairFault {
        to.map_or_else(PairFault::default, |to| self.pairs[from * self.places + to])
    }
}

/// The relay of one cluster. Ends when dropped.
pub struct Proxy {
    table: watch::Sender<Table>,
    doors: Vec<SocketAddr>,
    targets: Vec<SocketAddr>,
    _reserved: Vec<UdpSocket>,
    _stop: oneshot::Sender<()>,
}

impl Proxy {
    /// Opens a door for each of up to `places` nodes.
    pub fn new(places: usize) -> Self {
        let host =
            |third: u8, node: usize| Ipv4Addr::new(127, 0, third, u8::try_from(node + 1).expect("few"));
        let (targets, reserved): (Vec<_>, _) = (0..places).map(|node| free_port(host(1, node))).unzip();
        let listeners: Vec<_> = (0..places)
            .map(|node| TcpListener::bind((host(2, node), 0)).expect("a loopback address can be bound"))
            .collect();
        let address = |listener: &TcpListener| listener.local_addr().expect("it is bound");
        let doors = listeners.iter().map(address).collect();
        let (table, watched) = watch::channel(Table::new(places));
        let (stop, stopped) = oneshot::channel();
        let ends = targets.clone();
        thread::Builder::new()
            .name("fault-proxy".to_owned())
            .spawn(move || serve(listeners, &ends, &watched, stopped))
            .expect("a thread can be started");
        Self { table, doors, targets, _reserved: reserved, _stop: stop }
    }

    /// The maximum number of nodes.
    pub fn places(&self) -> usize {
        self.doors.len()
    }

    /// Where a node listens.
    pub fn target(&self, node: usize) -> SocketAddr {
        self.targets[node]
    }

    /// Where its peers dial.
    pub fn door(&self, node: usize) -> SocketAddr {
        self.doors[node]
    }

    /// Changes the faults, for open connections as well.
    pub(super) fn change(&self, change: impl FnOnce(&mut Table)) {
        self.table.send_modify(change);
    }
}

/// A free port outside the ephemeral range. Binding the same UDP port reserves it against concurrent suites, even while
/// its node is down.
fn free_port(host: Ipv4Addr) -> (SocketAddr, UdpSocket) {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let count = u32::from(PORTS.end - PORTS.start);
    for _ in 0..count {
        let offset = (id().wrapping_mul(101) + NEXT.fetch_add(1, Ordering::Relaxed)) % count;
        let address = (host, PORTS.start + u16::try_from(offset).expect("below the number of ports"));
        if let Ok(reservation) = UdpSocket::bind(address)
            && TcpListener::bind(address).is_ok()
        {
            return (address.into(), reservation);
        }
    }
    panic!("no port of {host} is free");
}

fn serve(
    listeners: Vec<TcpListener>,
    targets: &[SocketAddr],
    table: &watch::Receiver<Table>,
    stopped: oneshot::Receiver<()>,
) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.expect("a runtime can be made");
    runtime.block_on(async {
        for (node, (listener, target)) in listeners.into_iter().zip(targets).enumerate() {
            listener.set_nonblocking(true).expect("a listener can be set so");
            let listener = tokio::net::TcpListener::from_std(listener).expect("it is a listener");
            let (table, target) = (table.clone(), *target);
            tokio::spawn(async move {
                loop {
                    if let Ok((stream, from)) = listener.accept().await {
                        let pair = Pair { from: place(from.ip(), &table), to: node, table: table.clone() };
                        tokio::spawn(pair.relay(stream, target));
                    }
                }
            });
        }
        // Nothing is ever sent: the channel closes when the proxy is dropped.
        let _ = stopped.await;
    });
}

/// The node that dials from an address.
fn place(address: IpAddr, table: &watch::Receiver<Table>) -> Option<usize> {
    let IpAddr::V4(address) = address else { return None };
    match address.octets() {
        [127, 0, 1, last] => usize::from(last).checked_sub(1).filter(|node| *node < table.borrow().places),
        _ => None,
    }
}

/// The source and destination of a connection.
#[derive(Clone)]
struct Pair {
    from: Option<usize>,
    to: usize,
    table: watch::Receiver<Table>,
}

impl Pair {
    /// Relays one connection until it closes.
    async fn relay(self, near: TcpStream, target: SocketAddr) {
        let mut refusal = self.table.clone();
        let (from, to) = (self.from, self.to);
        tokio::select! {
            _ = self.carry(near, target) => {}
            _ = refusal.wait_for(|table| table.fault(from, to).refuse) => {}
        }
    }

    async fn carry(&self, near: TcpStream, target: SocketAddr) -> io::Result<()> {
        let (from, to) = (self.from, self.to);
        let mut table = self.table.clone();
        let open = table.wait_for(|table| !table.fault(from, to).cut && !table.back(to, from).cut);
        if tokio::time::timeout(HELD, open).await.is_err() {
            return Ok(());
        }
        let far = TcpStream::connect(target).await?;
        near.set_nodelay(true)?;
        far.set_nodelay(true)?;
        let ((near_read, near_write), (far_read, far_write)) = (near.into_split(), far.into_split());
        let forth = self.direction(near_read, far_write, move |table| table.fault(from, to).cut);
        let back = self.direction(far_read, near_write, move |table| table.back(to, from).cut);
        tokio::join!(forth, back);
        Ok(())
    }

    /// Relays one direction: reads as fast as the queue allows, and writes each chunk after its delay.
    async fn direction(
        &self,
        mut read: tcp::OwnedReadHalf,
        mut write: tcp::OwnedWriteHalf,
        is_cut: impl Fn(&Table) -> bool,
    ) {
        let (queue, mut due) = mpsc::channel::<(Instant, Vec<u8>)>(CHUNKS_MAX);
        let reading = async move {
            loop {
                let mut chunk = Vec::with_capacity(CHUNK_BYTES);
                let length = read.read_buf(&mut chunk).await.unwrap_or(0);
                let (delay, one_way) = {
                    let table = self.table.borrow();
                    (table.delay, table.round_trip / 2)
                };
                let random = rand::rng().random_range(Duration::ZERO..=delay.random);
                if length == 0
                    || queue.send((Instant::now() + one_way + delay.fixed + random, chunk)).await.is_err()
                {
                    break;
                }
            }
        };
        let mut table = self.table.clone();
        let writing = async move {
            while let Some((time, chunk)) = due.recv().await {
                tokio::time::sleep_until(time).await;
                if table.wait_for(|table| !is_cut(table)).await.is_err()
                    || write.write_all(&chunk).await.is_err()
                {
                    return;
                }
            }
            // EOF is delayed and held back like data.
            if table.wait_for(|table| !is_cut(table)).await.is_ok() {
                let _ = write.shutdown().await;
            }
        };
        tokio::join!(reading, writing);
    }
}

#[cfg(test)]
#[path = "proxy_tests.rs"]
mod tests;
