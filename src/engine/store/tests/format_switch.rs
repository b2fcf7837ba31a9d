//! The catalog takes the rules of a new data format without waiting for a user's command.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rookery_cluster::{ClusterNode, Effects, NoPeers};

use super::restart::{Recorder, start, start_with};
use crate::store::replica::CatalogReplica;
use crate::store::{FORMATS, Store, StoreOptions};

fn options(directory: &Path) -> StoreOptions {
    let mut options = StoreOptions::new(directory, "test");
    options.node.reserve_bytes = Some(0);
    options
}

fn has_newest_rules(store: &Store) -> bool {
    store.catalog().read(|catalog| catalog.has_entered_format(FORMATS.newest()))
}

async fn directory_at_the_floor() -> tempfile::TempDir {
    let directory = tempfile::tempdir().expect("a directory");
    let mut held = options(directory.path());
    held.node.release.formats = FORMATS.up_to(FORMATS.oldest()).expect("the floor can be held");
    let (store, _) = start_with(held).await;
    assert!(!has_newest_rules(&store));
    store.shutdown().await;
    directory
}

async fn until(condition: impl Fn() -> bool) {
    let mut ticks = tokio::time::interval(Duration::from_millis(20));
    let polling = async {
        while !condition() {
            ticks.tick().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), polling).await.expect("the switch comes in time");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_catalog_follows_a_switch() {
    let directory = directory_at_the_floor().await;
    let (store, _) = start(directory.path()).await;
    until(|| has_newest_rules(&store)).await;
    store.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_stopped_right_after_the_switch_takes_the_rules_at_its_next_start() {
    let directory = directory_at_the_floor().await;
    let replica = Arc::new(CatalogReplica::new(Arc::new(Recorder::default()), FORMATS));
    let bare = options(directory.path()).node;
    let node = ClusterNode::start(bare, Arc::clone(&replica), Effects::new(), Arc::new(NoPeers)).await;
    let node = node.expect("the directory opens");
    until(|| node.proposer().recorded_format() == FORMATS.newest()).await;
    node.shutdown().await;
    assert!(!replica.read(|catalog| catalog.has_entered_format(FORMATS.newest())));

    let (store, _) = start(directory.path()).await;
    assert!(has_newest_rules(&store));
    store.shutdown().await;
}
