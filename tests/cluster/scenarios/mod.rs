//! The tests. A few run at once, each in a place of the [`pool`]. Those that leave a cluster as it was pass it on.

mod backlog;
mod balancers;
mod delivery;
mod digests;
mod disasters;
mod disk;
mod exactly_once;
mod five;
mod groups;
mod joining;
mod large;
mod leader;
mod membership;
mod minority;
mod moves;
mod pause;
mod pool;
mod propagation;
mod queues;
mod quick_start;
mod random;
mod readiness;
mod reads;
mod real_upgrade;
mod rebalance;
mod restart;
mod revocation;
mod rights;
mod sick;
mod site;
mod stopped_partition;
mod storage;
mod storm;
mod takeover;
mod unfit_leader;
mod upgrade;
mod version_5;
mod volumes;
mod wills;

use std::{
    env, process,
    sync::{
        Arc, LazyLock,
        atomic::{AtomicU32, Ordering},
    },
    thread,
};

use rookery_harness::cluster::{Cluster, Options, network::Way};

use self::pool::{Pool, Turn};
use crate::binary;

/// One place more than there are cores: a cluster spends much of a test waiting for leases to end.
static POOL: LazyLock<Pool<Arc<Cluster>>> = LazyLock::new(|| {
    let cores = thread::available_parallelism().map_or(1, usize::from);
    let places = variable("ROOKERY_CLUSTER_POOL", cores as u64 + 1);
    Pool::new(usize::try_from(places).expect("a small number"))
});

/// Runs a test on a shared cluster of three nodes, and heals it afterwards. A cluster on which a test has failed is not
/// used again.
fn on_three_nodes(test: impl FnOnce(&Arc<Cluster>)) {
    on_shared_nodes(POOL.take_one(), test);
}

/// As [`on_three_nodes`], while no other test runs: this one needs the cores.
fn alone_on_three_nodes(test: impl FnOnce(&Arc<Cluster>)) {
    on_shared_nodes(POOL.take_all(), test);
}

fn on_shared_nodes(mut turn: Turn<'_, Arc<Cluster>>, test: impl FnOnce(&Arc<Cluster>)) {
    let cluster = turn.kept().take().unwrap_or_else(|| {
        // Tests wait for the moment at which a fenced node drops its clients; the default is half a minute.
        let environment = vec![("ROOKERY_CLUSTER__FENCED_DROP_S".to_owned(), "8".to_owned())];
        start(Options { environment, ..Options::three(Way::of_choice()) })
    });
    let _logs = KeptLogs(Arc::clone(&cluster));
    // It has stood idle beside other tests, which may have starved it.
    cluster.wait_until_all_ready();
    test(&cluster);
    cluster.heal();
    digests::expect_equal_replicas(&cluster);
    *turn.kept() = Some(cluster);
}

/// Runs a test on a cluster of its own.
fn on_own_nodes(options: Options, test: impl FnOnce(&Arc<Cluster>)) {
    on_nodes_of(binary(), options, test);
}

/// Runs a test on a cluster of its own, whose nodes are another program.
fn on_nodes_of(program: &str, options: Options, test: impl FnOnce(&Arc<Cluster>)) {
    in_turn(|| start_and_test(program, options, test));
}

/// As [`on_own_nodes`], while no other test runs: this one needs the cores.
fn alone_on_own_nodes(options: Options, test: impl FnOnce(&Arc<Cluster>)) {
    exclusively(|| start_and_test(binary(), options, test));
}

fn start_and_test(program: &str, options: Options, test: impl FnOnce(&Arc<Cluster>)) {
    let cluster = Arc::new(Cluster::start(program, options));
    let _logs = KeptLogs(Arc::clone(&cluster));
    test(&cluster);
    digests::expect_equal_replicas(&cluster);
}

fn start(options: Options) -> Arc<Cluster> {
    Arc::new(Cluster::start(binary(), options))
}

fn in_turn(test: impl FnOnce()) {
    let _turn = POOL.take_one();
    test();
}

/// Like [`in_turn`], but no other test of this suite runs meanwhile.
fn exclusively(test: impl FnOnce()) {
    let _turn = POOL.take_all();
    test();
}

/// Keeps the nodes' logs when the test fails, and says where.
struct KeptLogs(Arc<Cluster>);

impl Drop for KeptLogs {
    fn drop(&mut self) {
        static NEXT: AtomicU32 = AtomicU32::new(1);
        if thread::panicking() {
            let number = NEXT.fetch_add(1, Ordering::Relaxed);
            let directory = env::temp_dir().join(format!("rookery-cluster-{}-{number}", process::id()));
            self.0.save_logs(&directory);
            eprintln!("the logs of the nodes are in {}", directory.display());
        }
    }
}

/// A number from the environment.
fn variable(name: &str, default: u64) -> u64 {
    env::var(name).map_or(default, |text| {
        text.parse().unwrap_or_else(|_| panic!("{name} must be a number (got {text})"))
    })
}
