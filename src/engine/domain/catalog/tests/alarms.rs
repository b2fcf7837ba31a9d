//! Alarms in the catalog. The tests play the output, and check after each command that a snapshot loses nothing.

use std::assert_matches;
mod people;
mod reviews;

use std::sync::Arc;

use serde_json::{Value as Json, json};

use super::outputs::output;
use super::{Fixture, device};
use crate::domain::alarm::AlarmVerdict::{Clear, Keep, Raise};
use crate::domain::alarm::{
    AlarmFields, AlarmId, AlarmKey, AlarmObservation, AlarmRule, AlarmSeverity, AlarmState, AlarmVerdict,
};
use crate::domain::catalog::{
    AlarmAction, AlarmBatch, AlarmChange, AlarmFilter, AlarmMark, AttributesPatch, Catalog, Change, Command,
    CreateDevice, Event, ManualAlarmChange, Outcome, OutputChange, PageError, PortableRecords, Rejection,
    Resource, SPOOL_BYTES_MAX, UpdateDevice,
};
use crate::domain::device_type::DeviceType;
use crate::domain::fairness::SharedResource;
use crate::domain::id::{DeviceId, FolderId, OperationId, RegistryId};
use crate::domain::lifecycle::LifecycleKind;
use crate::domain::output::Output;
use crate::domain::placement::{PlacementChange, PlacementKind};
use crate::domain::running_time::ExpiryPause;
use crate::domain::stamp::Stamp;
use crate::domain::timestamp::Timestamp;

fn at(seconds: u64) -> Timestamp {
    Timestamp::default().plus_seconds(seconds)
}

/// The registry `r` with the rule `hot`, and an output that reads the events.
struct Plant {
    fixture: Fixture,
    rule: Output,
}

impl Plant {
    fn new(for_s: u32) -> Self {
        let alarm = Some(AlarmRule { for_s, severity: AlarmSeverity::Critical, ..AlarmRule::default() });
        let rule = Output { id: Output::id_of(2), name: "hot".into(), alarm, ..output("r", &["a"]) };
        let mut plant = Self { fixture: Fixture::new(), rule: rule.clone() };
        plant.put(output("r", &["$lifecycle/+/alarm"])).unwrap();
        plant.put(rule).unwrap();
        plant
    }

    fn catalog(&self) -> &Catalog {
        &self.fixture.catalog
    }

    fn apply(&mut self, command: Command) -> Result<Outcome, Rejection> {
        let result = self.fixture.apply(command);
        let loaded = Catalog::from_records(self.catalog().stamp(), self.catalog().records()).unwrap();
        assert!(loaded == *self.catalog(), "a snapshot has lost something");
        result
    }

    fn put(&mut self, output: Output) -> Result<Outcome, Rejection> {
        self.apply(Command::ChangeOutput(OutputChange::Put { output: Arc::new(output), partitions: 1 }))
    }

    fn mark(&self) -> AlarmMark {
        self.catalog().alarms_of_rule(&self.rule).map(|alarms| alarms.mark(0)).unwrap_or_default()
    }

    fn batch(&self, second: u64, verdict: AlarmVerdict, devices: &[&str]) -> AlarmBatch {
        let fields = AlarmFields::new(&json!({ "second": second }).to_string());
        let seen =
            AlarmObservation { fields, ..AlarmObservation::new(AlarmKey::default(), at(second), verdict) };
        AlarmBatch {
            output: self.rule.id,
            revision: self.rule.revision,
            at: at(second + 1),
            marks: vec![(
                0,
                AlarmMark { version: self.mark().version + 1, end: second, item_end: 0, at: at(second) },
            )],
            observations: devices.iter().map(|id| (DeviceId::new(*id), seen.clone())).collect(),
            reviewed: None,
            refused_partitions: 0,
        }
    }

    fn submit(&mut self, batch: AlarmBatch) -> Result<Outcome, Rejection> {
        self.apply(Command::ChangeAlarms(AlarmChange::Observe(batch)))
    }

    fn observe(&mut self, second: u64, verdict: AlarmVerdict, devices: &[&str]) {
        self.submit(self.batch(second, verdict, devices)).unwrap();
    }

    fn by_hand(&mut self, name: &str, action: AlarmAction) -> Result<usize, Rejection> {
        let devices = ["d1", "d2", "d1", "unknown"].map(DeviceId::new).into();
        let (registry, ids) = (RegistryId::new("r"), Vec::new());
        self.count_changes(AlarmChange::Manual(ManualAlarmChange {
            registry,
            name: name.into(),
            devices,
            ids,
            action,
            at: at(90),
        }))
    }

    fn count_changes(&mut self, change: AlarmChange) -> Result<usize, Rejection> {
        match self.apply(Command::ChangeAlarms(change))? {
            Outcome::AlarmsChanged(changed) => Ok(changed.len()),
            other => panic!("{other:?}"),
        }
    }

    fn listed_ids(&self, state: AlarmState) -> Vec<AlarmId> {
        let filter = AlarmFilter { state: Some(state), ..AlarmFilter::default() };
        self.catalog().selected_alarms(&filter, |_| true).map(|it| it.id()).collect()
    }

    fn disable(&mut self, id: &str) {
        let (id, attributes) = (DeviceId::new(id), AttributesPatch::default());
        let update = UpdateDevice { id, attributes, topic_aliases: None, disabled: Some(true) };
        self.fixture.done(Change::UpdateDevice(update));
    }

    fn take_payloads(&mut self) -> Vec<Json> {
        let payload = |event| match event {
            Event::Lifecycle { event, misses_queues } if event.kind == LifecycleKind::Alarm => {
                assert!(!misses_queues);
                Some(serde_json::from_slice(&event.payload(at(99))).unwrap())
            }
            _ => None,
        };
        self.fixture.events.drain(..).filter_map(payload).collect()
    }

    /// The new events, each as its device, and its reason or else its state.
    fn take_events(&mut self) -> Vec<String> {
        let text = |it: &Json| format!("{} {}", it["device_id"], it.get("reason").unwrap_or(&it["state"]));
        self.take_payloads().iter().map(|it| text(it).replace('"', "")).collect()
    }

    fn stored_bytes(&self) -> u64 {
        self.catalog().holding(&FolderId::new("f"), &self.rule.space, SharedResource::StoredBytes).folder
    }
}

fn acknowledge() -> AlarmAction {
    AlarmAction::Acknowledge { by: "alice".into() }
}

#[test]
fn the_events_of_an_alarm_keep_its_time_and_severity_and_name_no_person() {
    let mut plant = Plant::new(20);
    plant.observe(10, Raise, &["d1"]);
    let due =
        |plant: &Plant, until| plant.catalog().due_alarms(&plant.rule, 0, (at(until), at(until)), 9).len();
    assert_eq!((plant.take_events().len(), due(&plant, 29), due(&plant, 30)), (0, 0, 1));
    assert_eq!(plant.by_hand("hot", acknowledge()), Ok(0));
    plant.observe(33, Keep, &["d1"]);
    assert_eq!(due(&plant, 99), 0);
    let id = plant.listed_ids(AlarmState::Raised)[0].to_string();
    plant.rule = Output { revision: 2, alarm: Some(AlarmRule::default()), ..plant.rule };
    plant.put(plant.rule.clone()).unwrap();
    assert_eq!(plant.by_hand("hot", acknowledge()), Ok(1));
    assert_eq!(plant.by_hand("hot", acknowledge()), Ok(0));
    plant.observe(95, Clear, &["d1", "d1"]);

    let mut payloads = plant.take_payloads();
    let sequences: Vec<_> = payloads.iter_mut().map(|it| it["sequence"].take().as_u64().unwrap()).collect();
    assert!(sequences.is_sorted_by(|first, second| first < second));
    let event = |state: &str, time: &str, second: u64| {
        json!({
            "type": "alarm", "device_id": "d1", "device_name": "", "online": false, "sequence": null,
            "time": format!("1970-01-01T00:{time}Z"), "alarm": "hot", "state": state, "severity": "critical",
            "raised_time": "1970-01-01T00:00:30Z", "fields": { "second": second },
            "alarm_id": id, "key": "", "labels": {},
        })
    };
    let mut cleared = event("cleared", "01:36", 95);
    cleared["reason"] = json!("condition");
    cleared["cleared_time"] = json!("1970-01-01T00:01:35Z");
    assert_eq!(payloads, [event("raised", "00:34", 10), event("acknowledged", "01:30", 10), cleared]);
}

#[test]
fn a_late_repeated_or_paused_batch_is_rejected() {
    let mut plant = Plant::new(0);
    let (first, late) = (plant.batch(10, Clear, &[]), plant.batch(9, Raise, &["d1"]));
    plant.submit(first.clone()).unwrap();
    let outdated = AlarmBatch { revision: 2, ..plant.batch(11, Raise, &["d1"]) };
    for batch in [first, late, outdated] {
        assert_matches!(plant.submit(batch), Err(Rejection::ChangedConcurrently { .. }));
    }
    plant.observe(11, Raise, &["d2"]);
    plant.apply(Command::ChangeOutput(OutputChange::Pause(plant.rule.id, true))).unwrap();
    assert!(plant.submit(plant.batch(12, Raise, &["d1"])).is_err());
    assert_eq!(plant.by_hand("hot", AlarmAction::Clear), Ok(1));
    assert_eq!(plant.take_events(), ["d2 raised", "d2 manual"]);
    let no_rule = Rejection::NotFound { resource: Resource::AlarmRule, id: "history".into() };
    assert_eq!(plant.by_hand("history", AlarmAction::Clear), Err(no_rule));
    assert!(plant.put(Output { revision: 2, alarm: None, ..plant.rule.clone() }).is_err());
}

#[test]
fn only_an_enabled_device_of_the_registry_has_alarms() {
    let mut plant = Plant::new(5);
    plant
        .fixture
        .done(Change::CreateDevice(CreateDevice { device_type: DeviceType::User, ..device("u", "r") }));
    plant.fixture.done(Change::CreateDevice(device("d4", "r")));
    plant.observe(0, Raise, &["d4"]);
    assert_eq!(plant.stored_bytes(), 0, "the message is older than its device");
    plant.observe(10, Raise, &["d1", "d2", "d3", "u", "unknown"]);
    plant.observe(20, Raise, &["d1", "d2", "d4"]);
    assert_eq!(plant.stored_bytes(), 3 * (450 + r#"{"second":10}"#.len() as u64));
    plant.disable("d1");
    plant.disable("d4");
    plant.fixture.done(Change::DeleteDevice { id: DeviceId::new("d2") });
    plant.observe(30, Raise, &["d1", "d2", "d4"]);
    assert_eq!(plant.take_events(), ["d1 raised", "d2 raised", "d1 device-disabled", "d2 device-deleted"]);
    assert_eq!(plant.stored_bytes(), 0);
}

#[test]
fn ticks_clear_a_deleted_rule_and_its_successor_waits_for_no_tick() {
    let mut plant = Plant::new(0);
    let ids: Vec<_> = (0..150).map(|number| format!("many{number:03}")).collect();
    for id in &ids {
        plant.fixture.done(Change::CreateDevice(device(id, "r")));
    }
    plant.observe(10, Raise, &ids.iter().map(String::as_str).collect::<Vec<_>>());
    plant.take_events();
    plant.apply(Command::ChangeOutput(OutputChange::Delete(plant.rule.id))).unwrap();
    assert!(plant.catalog().list_alarms(&AlarmFilter::default(), |_| true, 0, "").unwrap().alarms.is_empty());
    plant.rule.id = Output::id_of(4);
    plant.put(plant.rule.clone()).unwrap();
    plant.observe(20, Raise, &["many149"]);
    plant.disable("many148");
    assert_eq!(plant.take_events(), ["many149 rule-deleted", "many149 raised", "many148 device-disabled"]);
    for expected in [100, 48] {
        assert_eq!(plant.fixture.next_due(), Some(Timestamp::default()));
        plant.apply(Command::Tick { now: at(30) }).unwrap();
        assert_eq!(plant.take_events().iter().filter(|it| it.ends_with(" rule-deleted")).count(), expected);
    }
    assert_eq!((plant.fixture.next_due(), plant.catalog().active_alarms(&plant.rule)), (None, 1));
}

#[test]
fn a_full_spool_drops_no_event_of_an_alarm() {
    let mut plant = Plant::new(0);
    plant.observe(10, Raise, &["d1"]);
    plant.fixture.catalog.spool.bytes += 2 * SPOOL_BYTES_MAX;
    plant.disable("d1");
    assert_eq!(plant.take_events(), ["d1 raised", "d1 device-disabled"]);
    assert_eq!(plant.catalog().spool_after(Stamp::default()).count(), 2);
}

#[test]
fn a_restore_keeps_alarms_restarts_timers_and_forgets_marks() {
    let mut plant = Plant::new(20);
    plant.observe(10, Raise, &["d1"]);
    plant.observe(40, Raise, &["d1", "d2"]);
    let (restored, mut portable) = (plant.catalog().without_sessions(), PortableRecords::default());
    assert!(plant.catalog().records().flat_map(|it| portable.convert(it)).eq(restored.records()));
    assert!(
        plant.catalog().restored_with_sessions(ExpiryPause { from: at(0), to: at(0) }, at(0)).alarms
            == restored.alarms
    );
    plant.fixture.catalog = restored;
    assert_eq!((plant.mark(), plant.catalog().active_alarms(&plant.rule)), (AlarmMark::default(), 1));
    assert_eq!(
        plant.catalog().due_alarms(&plant.rule, 0, (at(997), at(1000)), 9),
        [(DeviceId::new("d2"), AlarmKey::default())]
    );
    plant.take_events();
    plant.observe(999, Keep, &["d2"]);
    plant.observe(1019, Keep, &["d2"]);
    assert!(plant.take_events().is_empty());
    plant.observe(1020, Keep, &["d2"]);
    assert_eq!(plant.take_events(), ["d2 raised"]);
}

#[test]
fn a_mark_covers_replays_but_not_a_recreated_partition() {
    let mut mark = AlarmMark::default();
    mark.pass((7, None), at(105), at(100));
    let covers = |number, second, now_s| mark.covers((number, None), at(second), at(now_s));
    assert_eq!(
        [covers(7, 105, 110), covers(8, 99, 110), covers(0, 106, 110), covers(7, 9, 10)],
        [true, false, false, false]
    );
    mark.pass((8, Some(1)), at(105), at(100));
    let covers = |position| mark.covers(position, at(105), at(110));
    assert_eq!([(7, Some(5)), (8, Some(1)), (8, Some(2))].map(covers), [true, true, false]);

    let mut plant = Plant::new(0);
    plant.observe(10, Raise, &["d1"]);
    let late = plant.batch(11, Clear, &["d1"]);
    for kind in [PlacementKind::Found, PlacementKind::Restart] {
        let replaces = plant.catalog().placements().first().map(|it| it.version).unwrap_or_default();
        plant
            .apply(Command::Place(vec![PlacementChange { partition: 0, replaces, wanted: vec![1], kind }]))
            .unwrap();
    }
    assert_eq!(plant.mark().end, 0);
    assert!(plant.submit(late).is_err());
}

#[test]
fn pages_list_each_selected_alarm_once() {
    let mut plant = Plant::new(20);
    plant.observe(10, Raise, &["d2"]);
    plant.observe(40, Raise, &["d1", "d2"]);
    plant.rule =
        Output { id: Output::id_of(4), name: "cold".into(), alarm: Some(AlarmRule::default()), ..plant.rule };
    plant.put(plant.rule.clone()).unwrap();
    plant.observe(50, Raise, &["d2", "d1"]);
    let catalog = plant.catalog();
    let list = |filter: &AlarmFilter, size| {
        let (mut found, mut token) = (Vec::new(), String::new());
        loop {
            let page = catalog.list_alarms(filter, |_| true, size, &token).unwrap();
            found.extend(page.alarms.iter().map(|it| format!("{} {}", it.name, it.device.id)));
            token = page.next_page_token;
            if token.is_empty() {
                return found.join(", ");
            }
        }
    };
    let all = AlarmFilter { includes_pending: true, ..AlarmFilter::default() };
    for (filter, expected) in [
        (all.clone(), "hot d1, hot d2, cold d1, cold d2"),
        (AlarmFilter::default(), "hot d2, cold d1, cold d2"),
        (AlarmFilter { device: Some(DeviceId::new("d1")), ..all.clone() }, "hot d1, cold d1"),
        (AlarmFilter { name: Some("hot".into()), ..all.clone() }, "hot d1, hot d2"),
        (AlarmFilter { severity: Some(AlarmSeverity::Warning), ..all.clone() }, "cold d1, cold d2"),
        (AlarmFilter { state: Some(AlarmState::Pending), ..AlarmFilter::default() }, "hot d1"),
        (AlarmFilter { search: "D2".into(), ..all.clone() }, "hot d2, cold d2"),
        (AlarmFilter { registry: Some(RegistryId::new("r2")), ..all.clone() }, ""),
    ] {
        assert_eq!([list(&filter, 1), list(&filter, 3), list(&filter, 0)], [expected; 3]);
    }
    assert!(catalog.list_alarms(&all, |_| false, 0, "").unwrap().alarms.is_empty());
    assert_eq!(catalog.list_alarms(&all, |_| true, 0, "x").err(), Some(PageError::BadToken));
    let counts = catalog.count_alarms(&all, |_| true);
    assert_eq!((counts.critical, counts.warning, counts.pending), (1, 2, 1));
    let active: Vec<_> = catalog.active_alarms_of(catalog.device("d1").unwrap()).collect();
    assert_eq!((active.len(), active[0].name, active[0].alarm.state()), (1, "cold", AlarmState::Raised));
}

#[test]
fn a_folder_quota_limits_fields_but_refuses_no_alarm() {
    let mut plant = Plant::new(0);
    let quotas = [(SharedResource::StoredBytes, Some(400))].into();
    plant.apply(Command::ChangeQuotas(FolderId::new("f"), quotas)).unwrap();
    assert!(plant.catalog().has_room_for_alarms(&plant.rule.space, 400));
    plant.observe(10, Raise, &["d1", "d2"]);
    assert_eq!(plant.catalog().active_alarms(&plant.rule), 2);
    assert!(!plant.catalog().has_room_for_alarms(&plant.rule.space, 1));
    assert_eq!(plant.rule.queue_policy(plant.rule.dead_letters(), true).ceiling.messages_max, Some(100));
}

/// The event had no time, so it got that of the spool's turn. Rules skipped it if that preceded the device's creation.
#[test]
fn the_events_of_a_put_have_its_time() {
    for (format, times) in [(11, [None, None]), (12, [Some(at(50)), Some(at(60))])] {
        let mut plant = Plant::new(0);
        plant.fixture = plant.fixture.in_format(format);
        plant.put(Output { revision: 2, ..output("r", &["$lifecycle/+/+"]) }).unwrap();
        for (second, description) in [(50, "new"), (60, "changed")] {
            let mut put = super::put::device("pump");
            (put.at, put.operation_id) = (at(second), OperationId::new(description));
            put.attributes.description = Some(description.into());
            plant.fixture.apply(Command::Put(put)).unwrap();
        }
        let events = plant.fixture.events.iter().filter_map(|event| match event {
            Event::Lifecycle { event, .. } => Some((event.kind, event.at)),
            _ => None,
        });
        let expected = [(LifecycleKind::Created, times[0]), (LifecycleKind::Updated, times[1])];
        assert_eq!(events.collect::<Vec<_>>(), expected, "format {format}");
        let pump = plant.catalog().device("freshpump").unwrap();
        assert_eq!([49, 50].map(|second| pump.alarm_obstacle(at(second), at(60)).is_some()), [true, false]);
    }
}
