//! How long clients of the other nodes wait to connect and subscribe when a node is lost.
//!
//! Each round has a new cluster of three. From the moment of the loss on, a client at each of the others connects and
//! subscribes again and again; the time is that at which the last one had to wait no more.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use rookery_test_packets::codec;
use rookery_test_packets::packet::{Connect, subscribe};
use rustix::process::Signal;

use crate::broker::{Broker, Kind, SETTLING};
use crate::plan::{Addressing, Login};
use crate::scenario;
use crate::suite::median;

/// A scenario of three nodes with free topics.
const SCENARIO: &str = "cluster-apart";
/// Timeout after which a client gives up connecting.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// An attempt that takes less did not wait for the lost node.
const ORDINARY: Duration = Duration::from_millis(150);
/// Between a refusal and the next attempt.
const PAUSE: Duration = Duration::from_millis(10);

/// How a node is lost, and which.
const LOSSES: [(&str, Signal, bool); 4] = [
    ("a follower, killed", Signal::KILL, false),
    ("a follower, frozen", Signal::STOP, false),
    ("the leader, killed", Signal::KILL, true),
    ("the leader, frozen", Signal::STOP, true),
];

/// Loses nodes of `program` and returns a table of what clients of the others saw.
pub fn measure(program: &Path, rounds: u32) -> anyhow::Result<String> {
    let mut seconds: BTreeMap<usize, Vec<f64>> = BTreeMap::new();
    // Side by side, so that whatever else the machine does hits all of them.
    for round in 1..=rounds {
        for (index, (lost, signal, is_leader)) in LOSSES.into_iter().enumerate() {
            let waited = lose(program, signal, is_leader).with_context(|| lost.to_owned())?;
            eprintln!("[loss] round {round}, {lost}: {:.2} s", waited.as_secs_f64());
            seconds.entry(index).or_default().push(waited.as_secs_f64());
        }
    }
    let mut table = "| Lost | Median | Longest |\n| --- | --- | --- |\n".to_owned();
    for (index, times) in seconds {
        let longest = times.iter().copied().fold(0.0, f64::max);
        let middle = median(times).unwrap_or_default();
        writeln!(table, "| {} | {middle:.1} s | {longest:.1} s |", LOSSES[index].0)?;
    }
    Ok(table)
}

fn lose(program: &Path, signal: Signal, is_leader: bool) -> anyhow::Result<Duration> {
    let scenario = scenario::find(&scenario::built_in()?, SCENARIO)?;
    let broker = Broker::start(&Kind::Rookery(program.to_owned()), &scenario, None)?;
    let Addressing::Free(Some(login)) = &broker.access.addressing else { bail!("there is no login") };
    let addresses = broker.addresses(false)?;
    thread::sleep(SETTLING);
    let leader = broker.leader(program)?;
    let lost = if is_leader { leader } else { (leader + 1) % addresses.len() };
    // The way in is known before it counts.
    addresses.iter().try_for_each(|address| attempt(*address, login))?;

    broker.signal(lost, signal)?;
    let lost_at = Instant::now();
    let others = addresses.iter().enumerate().filter(|(node, _)| *node != lost);
    let waited = thread::scope(|scope| {
        let waiting: Vec<_> =
            others.map(|(_, address)| scope.spawn(|| until_ordinary(*address, login, lost_at))).collect();
        let waited = waiting.into_iter().map(|client| client.join().expect("a client does not panic"));
        waited.collect::<anyhow::Result<Vec<_>>>()
    })?;
    // A stopped process would not handle SIGTERM.
    broker.signal(lost, Signal::KILL)?;
    waited.into_iter().max().context("there are others")
}

/// Connects and subscribes until that takes no longer than usual; when the last one that waited had waited enough.
fn until_ordinary(address: SocketAddr, login: &Login, lost_at: Instant) -> anyhow::Result<Duration> {
    let mut served = Duration::ZERO;
    loop {
        let began = lost_at.elapsed();
        let refused = attempt(address, login).err();
        let ended = lost_at.elapsed();
        match refused {
            None if ended - began < ORDINARY => return Ok(served),
            None => served = ended,
            Some(error) => {
                ensure!(ended < WAIT_MAX, "clients are still refused: {error:#}");
                served = ended;
                thread::sleep(PAUSE);
            }
        }
    }
}

/// One client that connects, subscribes and leaves.
fn attempt(address: SocketAddr, login: &Login) -> anyhow::Result<()> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(WAIT_MAX))?;
    stream.write_all(&Connect::new("").login(&login.username, &login.password).keep_alive_s(0).encode())?;
    let connack = answer::<4>(&mut stream)?;
    ensure!(connack[0] >> 4 == codec::CONNACK && connack[3] == 0, "CONNECT was answered {connack:?}");
    stream.write_all(&subscribe(1, &[("loss/#", 0)]))?;
    let suback = answer::<5>(&mut stream)?;
    ensure!(suback[0] >> 4 == codec::SUBACK && suback[4] == 0, "SUBSCRIBE was answered {suback:?}");
    Ok(())
}

fn answer<const N: usize>(stream: &mut TcpStream) -> anyhow::Result<[u8; N]> {
    let mut bytes = [0; N];
    stream.read_exact(&mut bytes)?;
    Ok(bytes)
}
