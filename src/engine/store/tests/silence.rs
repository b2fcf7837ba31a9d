//! Tests of the listening clock in a whole store.

use super::persistent::start;
use super::restart::context;
use super::sample;
use crate::domain::catalog::{
    AttributesPatch, Catalog, Change, Command, SilenceChange, SpaceSettingsPatch, UpdateRegistry,
};
use crate::domain::id::RegistryId;
use crate::store::{FORMATS, STORAGE_DIRECTORY, directory::backup};

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_restarts_the_timers_of_a_cluster_without_partitions() {
    let (directory, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (store, _) = start(directory.path(), FORMATS).await;
    let catalog = store.catalog();
    catalog.mutate(sample::create_registry("r1"), context()).await.unwrap();
    let sessions =
        SpaceSettingsPatch { silent_after: Some("1h".parse().unwrap()), ..SpaceSettingsPatch::default() };
    let attributes = AttributesPatch { sessions, ..AttributesPatch::default() };
    let update = UpdateRegistry { id: RegistryId::new("r1"), attributes, log_options: None };
    catalog.mutate(Change::UpdateRegistry(update), context()).await.unwrap();
    let term = catalog.read(|it| it.stamp().term);
    let round = SilenceChange::Listened { term, since_previous_ms: Some(60_000) };
    catalog.propose(Command::ChangeSilence(round)).await.unwrap();
    assert_eq!(catalog.read(Catalog::partition_count), 0);

    let file = other.path().join("backup");
    std::io::copy(&mut store.backup().await.unwrap().1, &mut std::fs::File::create(&file).unwrap()).unwrap();
    store.shutdown().await;
    let restored = other.path().join("data");
    std::fs::create_dir(&restored).unwrap();
    let opened = std::fs::File::open(&file).unwrap();
    let source = backup::BackupSource::plain(&opened, &file);
    backup::restore(source, &restored, backup::RestoreOptions::default(), FORMATS).unwrap();

    let (store, _) = start(&restored.join(STORAGE_DIRECTORY), FORMATS).await;
    let clock = store.catalog().read(Catalog::listening_clock).unwrap();
    assert!(clock.restored >= 60, "{clock:?}");
    store.shutdown().await;
}
