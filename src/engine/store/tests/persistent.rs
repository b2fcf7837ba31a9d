//! Tests of persistent sessions and last wills: encoding, the leader's background work, waiters and backups.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use rookery_cluster::{Formats, MembershipError, Release};

use super::restart::{Recorder, context, fill, start_with};
use super::sample::{self, NODE};
use super::sessions::epoch;
use crate::clock;
use crate::domain::address::CanonicalTopic;
use crate::domain::catalog::{
    AttributesPatch, Catalog, Change, ChangeSubscriptions, CloseSession, Command, Event, OpenSession,
    OutputChange, QueueLimitsPatch, Record, SessionRequest, SetPermanent, SpaceSettingsPatch, UpdateRegistry,
    WillFate,
};
use crate::domain::id::RegistryId;
use crate::domain::index::Matches;
use crate::domain::output::{Intake, Output};
use crate::domain::placement::{PlacementChange, PlacementKind, StorageSettings, home, node_of};
use crate::domain::principal::SpaceId;
use crate::domain::queue::once::PublishTag;
use crate::domain::queue::policy::LimitSetting::Exact;
use crate::domain::queue::{QueueAddress, QueueId, QueueLimits};
use crate::domain::quota::CatalogLimits;
use crate::domain::running_time::{ExpiryPause, PauseChange};
use crate::domain::session::{SessionId, Will};
use crate::domain::stamp::Stamp;
use crate::domain::timestamp::Timestamp;
use crate::mqtt::qos::QoS;
use crate::store::hashing::{hash_of, state_hash};
use crate::store::isolation::exceeds_share;
use crate::store::queues::destinations::{SubscriberIndex, pending_partitions};
use crate::store::{CatalogHandle, Effects, FORMATS, NoPeers, Store, StoreOptions, directory::backup, wire};

pub(super) fn configure(expiry_s: u32) -> Change {
    let sessions = SpaceSettingsPatch {
        expiry_s: Some(expiry_s),
        device_queue: QueueLimitsPatch {
            messages_max: Some(Exact(None)),
            bytes_max: Some(Exact(5)),
            age_max_s: None,
        },
        backend_queue: QueueLimitsPatch {
            messages_max: Some(Exact(Some(0))),
            bytes_max: None,
            age_max_s: Some(Exact(6)),
        },
        mailbox_s: None,
        ..SpaceSettingsPatch::default()
    };
    let attributes = AttributesPatch { sessions, ..AttributesPatch::default() };
    Change::UpdateRegistry(UpdateRegistry { id: RegistryId::new("r1"), attributes, log_options: None })
}

pub(super) fn request(index: u32) -> SessionRequest {
    SessionRequest {
        clean_start: false,
        expiry_s: 900,
        queue: QueueId(index.into()),
        partitions: 2,
        stopped_partitions: 0,
        displace: None,
    }
}

fn open(index: u32, epoch: u64, delay_s: u32) -> Command {
    let (topic, payload) = ("$devices/d1/commands".into(), Bytes::from_static(b"gone"));
    let will =
        Will { topic, payload, properties: Bytes::new(), qos: QoS::ExactlyOnce, retain: true, delay_s };
    Command::OpenSession(OpenSession {
        request: Some(request(index)),
        will: Some(will),
        ..sample::open_session(index, epoch)
    })
}

fn close(index: u32, epoch: u64, at: Timestamp) -> Command {
    let id = sample::open_session(index, epoch).id;
    Command::CloseSession(CloseSession {
        id,
        epoch,
        at,
        publishes_will: true,
        expiry_s: Some(800),
        reason: None,
    })
}

pub(super) fn output() -> Arc<Output> {
    Arc::new(Output {
        id: QueueId(u64::MAX - 1),
        space: SpaceId::Registry(RegistryId::new("r1")),
        name: "history".into(),
        created_at: Timestamp::from_nanoseconds(3),
        revision: 1,
        intake: Intake::Topics(vec!["$lifecycle/#".into(), "a/+".into()]),
        limits: QueueLimits { messages_max: None, bytes_max: 4096, age_max_s: 60 },
        stated_limits: Default::default(),
        is_paused: false,
        is_paused_by_restore: false,
        alarm: None,
        is_trusted: true,
        reads_client_id: false,
        removed_filters: Vec::new(),
        definition: "{}".into(),
        secrets: [("password".into(), "sealed".into())].into(),
    })
}

/// The restore of a format 10 backup did not record why it had paused an output, so `resume --all` skipped it.
#[test]
fn a_restore_records_its_pauses_in_format_10_without_changing_the_state_hash() {
    let mut catalog = sample::state();
    let put = OutputChange::Put { output: output(), partitions: 2 };
    catalog.apply(200, Command::ChangeOutput(put), &mut Vec::new()).unwrap();
    let mut snapshot = Vec::new();
    wire::write_snapshot(&catalog.with_outputs_paused(|_| true), 10, &mut snapshot).unwrap();
    let (restored, _) = wire::read_snapshot(&mut &snapshot[..], FORMATS.newest()).unwrap();
    assert!(restored.output_of_queue(output().id).unwrap().is_paused_by_restore);

    // What a node of format 10 reads.
    let records = restored.records().map(|record| match record {
        Record::Output(_) => {
            Record::Output(Arc::new(Output { is_paused: true, ..Arc::unwrap_or_clone(output()) }))
        }
        other => other,
    });
    assert_eq!(state_hash(&restored), hash_of(records));
}

/// The commands for persistent sessions. Applied to the sample state, they create every related kind of record.
fn commands() -> Vec<Command> {
    let (now, stamp) = (Timestamp::from_nanoseconds(7), Stamp { term: 1, index: 2, serial: 3 });
    let Command::OpenSession(OpenSession { principal, client_id, request: Some(request), .. }) =
        open(13, 100, 0)
    else {
        panic!("it asks for a session")
    };
    let publisher =
        QueueAddress { partition: home(&principal, &client_id, request.partitions), queue: request.queue };
    let tag = PublishTag { publisher, serial: 9, lowest: 7 };
    let place = |partition| PlacementChange {
        partition,
        replaces: Stamp::default(),
        wanted: vec![u64::MAX, 2],
        kind: PlacementKind::Continue(9),
    };
    let Some(Command::Mutate(mut mutation)) = sample::history().into_iter().next() else {
        panic!("it begins with one")
    };
    (mutation.change, mutation.operation_id, mutation.idempotency_key) =
        (configure(1_000), crate::domain::id::OperationId::new("new"), None);
    let output = output();
    vec![
        Command::Mutate(mutation),
        Command::SetLimits(CatalogLimits {
            sessions_per_device_max: 1,
            sessions_per_login_max: 9,
            outputs_per_space_max: Some(3),
            outputs_max: 4,
            output_queue_bytes_max: 1 << 20,
            ..CatalogLimits::default()
        }),
        open(11, 100, 0),
        open(12, 100, 60),
        open(13, 100, 0),
        Command::ChangeSubscriptions(ChangeSubscriptions {
            wants_stored: vec![true, false],
            ..sample::subscribe(11, 100)
        }),
        Command::ChangeSubscriptions(ChangeSubscriptions {
            added: vec![("$share/g/$me/device/commands".into(), QoS::AtLeastOnce.into())],
            ..sample::subscribe(13, 100)
        }),
        Command::SetPermanent(SetPermanent {
            tag: Some(tag),
            ..sample::permanent("$devices/d1/state", b"off")
        }),
        close(11, 100, now),
        close(12, 100, now),
        Command::Tick { now },
        Command::Place(vec![place(0), place(1)]),
        Command::SettlePartitions(vec![(1, stamp)]),
        Command::SpoolTaken(vec![(0, stamp)]),
        Command::DiscardSpooled(vec![stamp]),
        Command::DiscardOperations(vec![crate::domain::id::OperationId::new("op1")]),
        Command::Evacuate { node: 3, until: Some(now) },
        Command::Evacuate { node: 4, until: None },
        Command::SetStorage {
            node: 3,
            settings: Some(StorageSettings { zone: "a".into(), ..Default::default() }),
        },
        Command::SetStorage { node: 4, settings: None },
        Command::ChangeOutput(OutputChange::Put { output: Arc::clone(&output), partitions: 2 }),
        Command::ChangeOutput(OutputChange::Pause(output.id, true)),
    ]
}

#[test]
fn every_command_reads_back() {
    let deletions = [
        Command::DeleteSession { id: sample::open_session(1, 1).id },
        Command::ChangeOutput(OutputChange::Delete(QueueId(2))),
    ];
    for command in commands().into_iter().chain(deletions) {
        assert_eq!(sample::decode_up_to(wire::encode_command(&command, 3), 3), Ok(command));
    }
}

#[test]
fn a_snapshot_holds_every_state_on_the_way_and_its_stamp() {
    let mut state = sample::state();
    let check = |state: &Catalog| {
        let mut bytes = Vec::new();
        wire::write_snapshot(state, 3, &mut bytes).unwrap();
        let restored = wire::read_snapshot(&mut &bytes[..], 3).unwrap().0;
        assert_eq!((&restored, state_hash(&restored)), (state, state_hash(state)));
    };
    for (command, index) in commands().into_iter().zip(200..) {
        state.enter(5, index);
        state.apply(index, command, &mut Vec::new()).unwrap();
        check(&state);
    }
    state.node_changed(300, NODE, None, &mut Vec::new());
    check(&state);
    assert_eq!(state.spool_after(Stamp::default()).count(), 5, "subscription, message, will, fence, event");
    assert!(state.records().any(|it| matches!(it, Record::PersistentSession { seen: Some(_), .. })));
    assert_eq!(state.shared_subscription_count(), 1);
    let orphans = state.records().filter(|record| !matches!(record, Record::Partitions { .. }));
    assert!(Catalog::from_records(0, orphans).is_err(), "a session needs its partition");
}

#[test]
fn pauses_and_postponed_sessions_read_back() {
    let mut state = sample::state();
    for (command, index) in commands().into_iter().zip(200..) {
        state.apply(index, command, &mut Vec::new()).unwrap();
    }
    let offline = |state: &Catalog| {
        let mut all = state.all_persistent_sessions().filter_map(|it| state.persistence(it.id()));
        all.find(|it| it.left_at.is_some()).expect("a session is offline").into_owned()
    };
    let from = offline(&state).left_at.unwrap();
    let pause = ExpiryPause { from, to: from.plus_seconds(2000) };
    let now = from.plus_seconds(1000);
    let changes = [PauseChange::Add(pause), PauseChange::Remove(ExpiryPause { from: now, ..pause })];
    for (command, index) in
        changes.map(Command::ChangePauses).into_iter().chain([Command::Tick { now }]).zip(300..)
    {
        assert_eq!(sample::decode_up_to(wire::encode_command(&command, 5), 5).as_ref(), Ok(&command));
        state.apply(index, command, &mut Vec::new()).unwrap();
    }
    assert!(offline(&state).postponed_from.is_some());
    let mut bytes = Vec::new();
    wire::write_snapshot(&state, 5, &mut bytes).unwrap();
    assert_eq!(wire::read_snapshot(&mut &bytes[..], 5).unwrap().0, state);
}

struct NoSubscribers;

impl SubscriberIndex for NoSubscribers {
    fn subscribers(&self, _: &SpaceId, _: &CanonicalTopic, _: &Catalog) -> Matches<SessionId> {
        Matches::default()
    }
}

#[test]
fn messages_for_a_stopped_partition_leave_room_in_the_spool_for_others() {
    let apply = |state: &mut Catalog, command| {
        let index = state.applied_index() + 1;
        state.enter(5, index);
        state.apply(index, command, &mut Vec::new()).unwrap();
    };
    let mut state = sample::state();
    apply(&mut state, Command::SetLimits(CatalogLimits::default()));
    apply(&mut state, Command::ChangeOutput(OutputChange::Put { output: output(), partitions: 2 }));
    let for_output = SetPermanent { payload: vec![0; 1 << 20].into(), ..sample::permanent("a/b", b"") };
    for _ in 0..48 {
        assert!(!exceeds_share(&state, &NoSubscribers, &for_output, 0b11));
        apply(&mut state, Command::SetPermanent(for_output.clone()));
    }
    let affected = pending_partitions(&state, &NoSubscribers, state.newest_spooled().unwrap());
    assert_eq!(affected.count_ones(), 1);
    assert!(exceeds_share(&state, &NoSubscribers, &for_output, affected));
    assert!(!exceeds_share(&state, &NoSubscribers, &for_output, !affected));
    assert!(!exceeds_share(&state, &NoSubscribers, &sample::permanent("other", b"1"), 0b11));
}

pub(super) async fn start(directory: &std::path::Path, formats: Formats) -> (Store, Arc<Recorder>) {
    let mut options = StoreOptions::new(directory, "test");
    options.node.reserve_bytes = Some(0);
    options.node.release = Release { version: "test".to_owned(), formats };
    start_with(options).await
}

async fn until(catalog: &CatalogHandle, what: &str, condition: impl Fn(&Catalog) -> bool) {
    let mut checks = tokio::time::interval(Duration::from_millis(5));
    let polling = async {
        while !catalog.read(&condition) {
            checks.tick().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), polling).await.unwrap_or_else(|_| panic!("{what} in time"));
}

/// A store whose registry `r1` has a connected persistent session with a will.
async fn with_session(directory: &std::path::Path) -> Store {
    let (store, _) = start(directory, FORMATS).await;
    let catalog = store.catalog();
    fill(&catalog).await;
    catalog.mutate(configure(1_000), context()).await.unwrap();
    catalog.propose(open(1, epoch(&store), 0)).await.unwrap();
    store
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leader_places_partitions_and_ends_sessions_and_its_only_node_cannot_be_removed() {
    let directory = tempfile::tempdir().unwrap();
    let store = with_session(directory.path()).await;
    let catalog = store.catalog();
    until(&catalog, "the placement", |it| it.placements().len() == 2).await;
    let placement = catalog.read(|it| it.placements()[0].clone());
    assert_eq!(placement.wanted.iter().map(|it| node_of(*it)).collect::<Vec<_>>(), [NODE]);
    assert!(placement.version.term > 0, "stamps have the term of their entry");
    catalog.propose(Command::SettlePartitions(vec![(0, placement.version)])).await.unwrap();
    let removed = store.remove_node(NODE.into()).await;
    assert_matches!(&removed, Err(MembershipError::Refused { reason }) if reason.contains("majority"));

    // Backdate the disconnect, so that the session is about to expire.
    let left_at = Timestamp::from_nanoseconds(clock::now().nanoseconds - 799_900_000_000);
    catalog.propose(close(1, epoch(&store), left_at)).await.unwrap();
    until(&catalog, "the expiry", |it| it.all_persistent_sessions().count() == 0).await;
    store.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn waiters_wake_when_a_last_will_is_published_and_when_partitions_consume_it() {
    let directory = tempfile::tempdir().unwrap();
    let store = with_session(directory.path()).await;
    let (catalog, epoch) = (store.catalog(), epoch(&store));
    let mut ended = Box::pin(catalog.until_will_ended((sample::open_session(1, epoch).id, epoch)));
    assert_eq!((&mut ended).now_or_never(), None);
    catalog.propose(close(1, epoch, clock::now())).await.unwrap();
    assert_eq!(ended.now_or_never(), Some(()));

    let stamp = catalog.read(Catalog::newest_spooled).expect("the will is there");
    let awaited = [0b00, 0b01, 0b10, 0b11].map(std::sync::Arc::new);
    awaited.iter().for_each(|guard| catalog.hold_until_spool_taken(**guard, stamp, guard));
    let is_waiting = || awaited.each_ref().map(|guard| std::sync::Arc::strong_count(guard) > 1);
    assert_eq!(is_waiting(), [false, true, true, true]);
    catalog.propose(Command::SpoolTaken(vec![(0, stamp)])).await.unwrap();
    assert_eq!(is_waiting(), [false, false, true, true]);
    let all = catalog.read(|it| it.spool_after(Stamp::default()).map(|(stamp, _)| stamp).collect());
    catalog.propose(Command::DiscardSpooled(all)).await.unwrap();
    assert_eq!(is_waiting(), [false; 4], "a partition never reports an item that was discarded");
    store.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_keeps_the_session_and_publishes_its_will_and_a_restored_backup_has_neither() {
    let (directory, other) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let store = with_session(directory.path()).await;
    let file = other.path().join("backup");
    std::io::copy(&mut store.backup().await.unwrap().1, &mut std::fs::File::create(&file).unwrap()).unwrap();
    store.shutdown().await;
    drop(store);
    let restored = other.path().join("data");
    std::fs::create_dir(&restored).unwrap();
    let opened = std::fs::File::open(&file).unwrap();
    let source = backup::BackupSource::plain(&opened, &file);
    backup::restore(source, &restored, backup::RestoreOptions::default(), FORMATS).unwrap();

    // The restored snapshot was labelled format 4, so release 0.4.0 would open it and drop the newer fields.
    let mut older = StoreOptions::new(restored.join(crate::store::STORAGE_DIRECTORY), "test");
    older.node.reserve_bytes = Some(0);
    older.node.release =
        Release { version: "test".to_owned(), formats: Formats::new(1, crate::store::features::FORMAT_4) };
    let opened = crate::store::open(older, Arc::new(Recorder::default()), Effects::new(), Arc::new(NoPeers));
    let error = opened.await.err().expect("an older release rejects the directory").to_string();
    assert!(error.contains("format"), "{error}");

    for (directory, count) in [(directory.path(), 1), (&restored.join(crate::store::STORAGE_DIRECTORY), 0)] {
        let (store, recorder) = start(directory, FORMATS).await;
        let catalog = store.catalog();
        until(&catalog, "the end of its wills", |it| store.lease().is_valid() && !it.has_wills()).await;
        let is_will = |(_, event): &&(u64, Event)| {
            matches!(event, Event::WillEnded { fate: WillFate::Published { .. }, .. })
        };
        assert_eq!(recorder.take().iter().filter(is_will).count(), count);
        assert_eq!(
            (catalog.read(Catalog::offline_session_count), catalog.read(|it| it.counts().1)),
            (count, 1)
        );
        store.shutdown().await;
    }
}
