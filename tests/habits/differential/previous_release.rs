//! Plays disrupted scripts on the previous release and on this one. Whatever differs is a change that an existing
//! client can observe: a regression, unless the upgrade notes name it as a corrected result.
//!
//! Scripts run one at a time, because restarts and slow fsyncs affect the whole cluster.

use std::panic::AssertUnwindSafe;

use futures::FutureExt as _;
use rookery_harness::{
    api::Entity,
    cluster::Cluster,
    fixture::PASSWORD,
    paths::{binary, program},
    runtime::run,
};

use super::{
    crowd::Crowd,
    disruptions::disrupt,
    options,
    player::{Broker, Logins, play},
    script::Script,
    seeds, warm_up,
};
use crate::create_broker;

const SCRIPTS: u64 = 12;
const REGISTRY: &str = "plant";

#[test]
fn clients_of_a_broker_namespace_cannot_tell_the_releases_apart() {
    compare_releases(false);
}

#[test]
fn devices_of_a_registry_cannot_tell_the_releases_apart() {
    compare_releases(true);
}

fn compare_releases(is_registry: bool) {
    let previous = Release::start(&program("ROOKERY_TEST_PREVIOUS_RELEASE"), is_registry);
    let current = Release::start(binary(), is_registry);
    for seed in seeds(SCRIPTS) {
        let (script, crowd) = (disrupt(Script::generate(seed)), Crowd::generate(seed));
        let compare = async {
            let devices = (previous.add_device(seed).await, current.add_device(seed).await);
            let (reference, tested) =
                (previous.broker(devices.0.as_ref()), current.broker(devices.1.as_ref()));
            eprintln!("{script}playing on the previous release");
            let expected = play(&script, reference, None).await;
            let expected_statuses = crowd.play(reference).await;
            eprintln!("playing on this release");
            let outcome = play(&script, tested, Some(&expected)).await;
            outcome.assert_matches(&expected);
            assert_eq!(outcome.kept_order, expected.kept_order, "order at the persistent device");
            assert_eq!(crowd.play(tested).await, expected_statuses, "statuses of {crowd:?}");
        };
        let has_passed = run(AssertUnwindSafe(compare).catch_unwind()).is_ok();
        assert!(has_passed, "replay with ROOKERY_HABITS_SEED={seed} ROOKERY_HABITS_SCRIPTS=1");
    }
}

/// A cluster of one release, with the registry or broker namespace of the scripts.
struct Release {
    cluster: Cluster,
    space: Entity,
}

impl Release {
    fn start(program: &str, is_registry: bool) -> Self {
        let cluster = Cluster::start(program, options());
        run(async {
            let api = cluster.api(0);
            let space = if is_registry { create_registry(&cluster).await } else { create_broker(&api).await };
            cluster.wait_until_applied(&api).await;
            let release = Self { cluster, space };
            warm_up(&release.cluster, release.broker(None)).await;
            release
        })
    }

    fn broker<'a>(&'a self, device: Option<&'a Entity>) -> Broker<'a> {
        Broker::Rookery(&self.cluster, Logins { space: &self.space, device })
    }

    /// `None` in a broker namespace. The ID is part of the device's topics, so it is the same in both clusters.
    async fn add_device(&self, seed: u64) -> Option<Entity> {
        let Entity::Registry(_) = self.space else { return None };
        let id = format!("device-{seed}");
        self.cluster.run(0, &["device", "create", &id, "--id", &id, "--registry-id", REGISTRY]);
        let (device, api) = (Entity::Device(id), self.cluster.api(0));
        api.add_password(&device, PASSWORD).await.expect("a password is added");
        self.cluster.wait_until_applied(&api).await;
        Some(device)
    }
}

/// A registry whose devices may use all custom topics.
async fn create_registry(cluster: &Cluster) -> Entity {
    cluster.run(0, &["registry", "create", REGISTRY, "--id", REGISTRY]);
    cluster.run(0, &["registry", "rule", "add", REGISTRY, "--publish", "#", "--subscribe", "#"]);
    let registry = Entity::Registry(REGISTRY.to_owned());
    cluster.api(0).add_password(&registry, PASSWORD).await.expect("a password is added");
    registry
}
