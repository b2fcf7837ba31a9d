//! Runs generated client scripts on a real Mosquitto and on three delayed Rookery nodes, and compares the outcomes.
//!
//! A [`script`] is played by the [`player`], which returns an [`outcome`]. A [`crowd`] follows each script.
//! [`mosquitto`] starts the reference. Odd seeds run on nodes with tiny thresholds.
//! `ROOKERY_HABITS_SEED` is the first seed, `ROOKERY_HABITS_SCRIPTS` the number of scripts, and
//! `ROOKERY_TEST_LATENCY_MS` replaces the default latency of 2 ms and 2 ms. [`previous_release`] plays the same
//! scripts, with [`disruptions`], on two releases of Rookery.
//!
//! # Deliberate differences
//!
//! | Difference | Reason | In this test |
//! | --- | --- | --- |
//! | A QoS 2 message is delivered on arrival; Mosquitto waits for PUBREL. | MQTT allows both, and waiting would cost a commit. | Each QoS has its own topics, and unreleased messages are not compared. |
//! | A retained QoS 0 message is queued for an offline session; Mosquitto drops it. | A sleeping device must end up with the last value. | Persistent sessions are compared on QoS 1 and 2 only. |
//! | Mosquitto resends PUBREC after a reconnect. | MQTT leaves the retransmission to the publisher. | Unexpected PUBRECs are ignored. |
//!
//! Mosquitto stands for a broker that answers at once. Its client therefore uses plain TCP, and lets the broker read
//! everything before it closes the socket. Rookery's client does not.

mod crowd;
mod disruptions;
mod mosquitto;
mod outcome;
mod player;
mod previous_release;
mod script;

use std::{env, ops::Range, panic::AssertUnwindSafe};

use futures::{FutureExt as _, StreamExt as _, stream};
use rookery_harness::{
    cluster::{Cluster, Options, network::Way},
    latency::Latency,
    paths::binary,
    runtime::run,
};

use self::{
    crowd::Crowd,
    mosquitto::Mosquitto,
    player::{Broker, Logins, play},
    script::Script,
};
use crate::create_broker;

const SCRIPTS: u64 = 12;
const CONCURRENT_SCRIPTS: usize = 4;

fn variable(name: &str) -> Option<u64> {
    let text = env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} must be a number (got {text})")))
}

#[test]
fn clients_cannot_tell_rookery_from_mosquitto() {
    compare_seeds(false);
}

#[test]
fn clients_cannot_tell_rookery_from_mosquitto_past_every_threshold() {
    compare_seeds(true);
}

fn seeds(default_count: u64) -> Range<u64> {
    let first = variable("ROOKERY_HABITS_SEED").or_else(|| variable("ROOKERY_TEST_SEED")).unwrap_or(1);
    first..first + variable("ROOKERY_HABITS_SCRIPTS").unwrap_or(default_count)
}

fn usual_latency() -> Latency {
    Latency::asked().unwrap_or(Latency::CLOUD)
}

fn options() -> Options {
    // On a busy machine the default lease can expire, which disconnects the node's clients.
    let environment = vec![("ROOKERY_CLUSTER__LEASE_MS".to_owned(), "10000".to_owned())];
    Options { environment, ..Options::three(Way::Proxy) }
}

/// Creates the partitions, which takes a persistent session, and then slows the disks and the network down.
async fn warm_up(cluster: &Cluster, broker: Broker<'_>) {
    broker.client(0, "first", true).await.disconnect().await;
    cluster.run(0, &["cluster", "wait"]);
    cluster.set_latency(usual_latency());
}

fn compare_seeds(is_tiny: bool) {
    let seeds = seeds(SCRIPTS).filter(|seed| (seed % 2 == 1) == is_tiny);
    let cluster = Cluster::start(binary(), options().with_tiny_thresholds(is_tiny));
    let mosquitto = Mosquitto::start();
    let failed: Vec<u64> = run(async {
        let api = cluster.api(0);
        let entity = create_broker(&api).await;
        cluster.wait_until_applied(&api).await;
        let reference = Broker::Mosquitto(mosquitto.address);
        let rookery = Broker::Rookery(&cluster, Logins { space: &entity, device: None });
        warm_up(&cluster, rookery).await;
        let failure = async |seed| {
            let (script, crowd) = (Script::generate(seed), Crowd::generate(seed));
            let compare = async {
                let expected = play(&script, reference, None).await;
                play(&script, rookery, Some(&expected)).await.assert_matches(&expected);
                assert_eq!(crowd.play(rookery).await, crowd.play(reference).await, "statuses of {crowd:?}");
            };
            let has_failed = AssertUnwindSafe(compare).catch_unwind().await.is_err();
            has_failed.then(|| {
                eprintln!("{script}replay with ROOKERY_HABITS_SEED={seed} ROOKERY_HABITS_SCRIPTS=1\n");
                seed
            })
        };
        let results = stream::iter(seeds).map(failure).buffer_unordered(CONCURRENT_SCRIPTS);
        results.filter_map(async |it| it).take(CONCURRENT_SCRIPTS).collect().await
    });
    assert!(failed.is_empty(), "failed scripts: {failed:?}");
}
