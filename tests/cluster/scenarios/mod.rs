//! The scenarios. `tests/suites.toml` sets how many run at once. Scenarios that leave a cluster unchanged share it.

mod backlog;
mod balancers;
mod delivery;
mod digests;
mod disasters;
mod disk;
mod exactly_once;
mod five;
mod groups;
mod hanging_files;
mod joining;
mod large;
mod leader;
mod membership;
mod minority;
mod moves;
mod pause;
mod power_loss;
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
mod slow_links;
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
        Arc, Mutex,
        atomic::{AtomicU32, Ordering},
    },
    thread,
};

use rookery_harness::cluster::{Cluster, Options, network::Way};

use crate::binary;

/// Healthy clusters that earlier tests of this process have left.
static IDLE_CLUSTERS: Mutex<Vec<Arc<Cluster>>> = Mutex::new(Vec::new());

/// Runs a test on a shared cluster of three nodes, and heals it afterwards. A cluster on which a test has failed is not
/// used again.
fn on_three_nodes(test: impl FnOnce(&Arc<Cluster>)) {
    let idle = IDLE_CLUSTERS.lock().expect("no test panics while holding the lock").pop();
    let cluster = idle.unwrap_or_else(|| {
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
    IDLE_CLUSTERS.lock().expect("no test panics while holding the lock").push(cluster);
}

/// Runs a test on a cluster of its own.
fn on_own_nodes(options: Options, test: impl FnOnce(&Arc<Cluster>)) {
    on_nodes_of(binary(), options, test);
}

/// Runs a test on a cluster of its own, whose nodes are another program.
fn on_nodes_of(program: &str, options: Options, test: impl FnOnce(&Arc<Cluster>)) {
    let cluster = Arc::new(Cluster::start(program, options));
    let _logs = KeptLogs(Arc::clone(&cluster));
    test(&cluster);
    digests::expect_equal_replicas(&cluster);
}

fn start(options: Options) -> Arc<Cluster> {
    Arc::new(Cluster::start(binary(), options))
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
