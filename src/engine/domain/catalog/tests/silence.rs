//! Silent devices, with a driven listening clock. The test plays the leader, with a round and a review every 5 s.

use super::sessions::{fixture, id};
use super::{Fixture, device};
use crate::domain::catalog::{
    AttributesPatch, Catalog, Change, Command, CreateDevice, Event, LastSeen, PortableRecords, SilenceChange,
    SpaceSettingsPatch, UpdateDevice, UpdateRegistry,
};
use crate::domain::device_type::DeviceType;
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::labels::Labels;
use crate::domain::lifecycle::LifecycleKind;
use crate::domain::monitoring::{Access, MonitoringRecord};
use crate::domain::timestamp::Timestamp;
use crate::domain::visits;
use crate::mqtt::qos::QoS;

const ROUND_S: u64 = 5;
const YEAR_S: i64 = 365 * 86_400;

/// The registry `r` of the fixture, whose device `d1` reports at minute 0. `d2` never connects.
struct Plant {
    fixture: Fixture,
    elapsed_s: u64,
    /// How wrong the wall clock is.
    step_s: i64,
    has_previous_round: bool,
    /// The changes of `d1`'s mark, with their minutes.
    seen: Vec<String>,
}

impl Plant {
    fn new(setting: &str) -> Self {
        let fixture = fixture();
        let mut plant =
            Self { fixture, elapsed_s: 0, step_s: 0, has_previous_round: false, seen: Vec::new() };
        plant.set(setting);
        plant.note("d1", Access::Publish);
        plant
    }

    fn catalog(&self) -> &Catalog {
        &self.fixture.catalog
    }

    fn now(&self) -> Timestamp {
        Timestamp::default().plus_seconds((1_800_000_000 + self.elapsed_s).strict_add_signed(self.step_s))
    }

    fn set(&mut self, setting: &str) {
        let sessions = SpaceSettingsPatch {
            silent_after: Some(setting.parse().unwrap()),
            ..SpaceSettingsPatch::default()
        };
        let attributes = AttributesPatch { sessions, ..AttributesPatch::default() };
        let id = RegistryId::new("r");
        self.fixture.done(Change::UpdateRegistry(UpdateRegistry { id, attributes, log_options: None }));
    }

    fn update(&mut self, role: Option<&str>, disabled: Option<bool>) {
        let labels = role.map(|role| Labels::parse([("role", role)]).unwrap());
        let attributes = AttributesPatch { labels, ..AttributesPatch::default() };
        let id = DeviceId::new("d1");
        self.fixture.done(Change::UpdateDevice(UpdateDevice {
            id,
            attributes,
            topic_aliases: None,
            disabled,
        }));
    }

    fn note(&mut self, device: &str, access: Access) {
        let mut monitoring = MonitoringRecord::default();
        monitoring.note(access, self.now());
        let batch = vec![LastSeen { device_id: DeviceId::new(device), monitoring }];
        self.fixture.apply(Command::LastSeen(batch)).unwrap();
    }

    fn restart_node(&mut self) {
        self.fixture.register(1, Some(self.fixture.step));
    }

    fn change(&mut self, change: SilenceChange) {
        self.fixture.apply(Command::ChangeSilence(change)).unwrap();
    }

    fn review(&mut self, devices: Vec<DeviceId>) {
        self.change(SilenceChange::Review { at: self.now(), devices });
    }

    /// Listens until this minute.
    fn until(&mut self, minute: u64) -> &mut Self {
        let d1 = DeviceId::new("d1");
        while self.elapsed_s < minute * 60 {
            self.elapsed_s += ROUND_S;
            let since_previous_ms = std::mem::replace(&mut self.has_previous_round, true).then_some(5000);
            self.change(SilenceChange::Listened { term: 0, since_previous_ms });
            let was_silent = self.catalog().is_silent(&d1);
            self.review(self.catalog().devices_to_review());
            if self.catalog().is_silent(&d1) != was_silent {
                let kind = if was_silent { "resumed" } else { "silent" };
                self.seen.push(format!("{kind} {}", self.elapsed_s / 60));
            }
        }
        self
    }

    /// No round succeeds until this minute.
    fn deaf_until(&mut self, minute: u64) -> &mut Self {
        (self.elapsed_s, self.has_previous_round) = (minute * 60, false);
        self
    }

    /// Also checks that a snapshot has the whole state.
    #[track_caller]
    fn expect(&mut self, events: &[&str]) {
        assert_eq!(self.seen, events);
        let loaded = Catalog::from_records(self.catalog().stamp(), self.catalog().records()).unwrap();
        assert!(loaded == *self.catalog(), "a snapshot has lost something");
    }
}

#[test]
fn only_publishes_are_reports() {
    let mut plant = Plant::new("1h");
    for minute in (10..=100).step_by(10) {
        plant.until(minute);
        for access in
            [Access::Ping, Access::Disconnect, Access::Connect([10, 0, 0, 1].into()), Access::Subscribe]
        {
            plant.note("d1", access);
        }
    }
    plant.expect(&["silent 60"]);
    assert_eq!(plant.catalog().silent_devices(&RegistryId::new("r")), 1, "d2 has never connected");
}

#[test]
fn a_report_resumes_a_device_and_restarts_its_timer() {
    let mut plant = Plant::new("1h");
    plant.until(90).note("d1", Access::Publish);
    plant.expect(&["silent 60"]);
    plant.until(200).expect(&["silent 60", "resumed 90", "silent 150"]);
}

#[test]
fn a_crash_may_have_lost_a_report() {
    let mut plant = Plant::new("1h");
    plant.until(50).restart_node();
    plant.until(200).expect(&["silent 110"]);
}

#[test]
fn the_time_in_which_the_cluster_was_down_or_its_disk_was_full_does_not_count() {
    let mut plant = Plant::new("1h");
    plant.until(30).deaf_until(630).restart_node();
    plant.until(700).expect(&["silent 690"]);
    Plant::new("1h").until(40).deaf_until(200).until(300).expect(&["silent 260"]);
}

#[test]
fn regular_restarts_postpone_an_alarm_by_at_most_three_graces() {
    let mut plant = Plant::new("1h");
    for minute in (40..=240).step_by(40) {
        plant.until(minute).restart_node();
    }
    plant.expect(&["silent 180"]);
}

#[test]
fn a_step_of_the_wall_clock_changes_nothing() {
    for step_s in [YEAR_S, -YEAR_S] {
        let mut plant = Plant::new("1h");
        plant.until(30).step_s = step_s;
        plant.until(90).note("d1", Access::Publish);
        plant.until(200).expect(&["silent 60", "resumed 90", "silent 150"]);
    }
}

#[test]
fn neither_the_same_setting_nor_an_election_restarts_a_timer() {
    let mut plant = Plant::new("1h, role=meter:26h");
    plant.until(30).set("role=meter:26h, 60m");
    plant.until(70).deaf_until(70).until(200).expect(&["silent 60"]);
}

#[test]
fn another_setting_restarts_the_timers_but_unmarks_nothing() {
    let mut plant = Plant::new("1h");
    plant.until(30).set("2h");
    plant.until(160).set("5h");
    plant.until(200).expect(&["silent 150"]);
    plant.set("never");
    plant.until(201).expect(&["silent 150", "resumed 200"]);
    assert!(!plant.catalog().has_silence_to_review());
}

#[test]
fn a_label_restarts_the_timer_only_if_it_changes_the_threshold() {
    let mut plant = Plant::new("1h, role=meter:2h, role=button:never");
    plant.until(20).update(Some("meter"), None);
    plant.until(150).update(Some("button"), None);
    plant.until(160).update(Some("pump"), None);
    plant.until(190).update(Some("valve"), None);
    plant.until(300).expect(&["silent 140", "resumed 150", "silent 220"]);
}

#[test]
fn a_disabled_device_or_registry_is_not_watched() {
    let expected = ["silent 60", "resumed 70", "silent 140"];
    let mut plant = Plant::new("1h");
    plant.until(70).update(None, Some(true));
    plant.until(80).update(None, Some(false));
    plant.until(200).expect(&expected);
    let mut plant = Plant::new("1h");
    plant.until(70).fixture.done(Change::DisableRegistry { id: RegistryId::new("r") });
    plant.until(80).fixture.done(Change::EnableRegistry { id: RegistryId::new("r") });
    plant.until(200).expect(&expected);
}

#[test]
fn a_short_threshold_has_a_long_grace_only_after_a_fault() {
    Plant::new("1m").until(5).expect(&["silent 1"]);
    Plant::new("1m").until(1).deaf_until(60).until(80).expect(&["silent 70"]);
}

#[test]
fn faults_from_before_the_setting_was_turned_on_are_forgotten() {
    let mut plant = Plant::new("1h");
    plant.until(10).restart_node();
    plant.set("never");
    plant.deaf_until(20).set("1m");
    plant.until(30).expect(&["silent 21"]);
}

#[test]
fn stale_proposals_change_nothing() {
    let mut plant = Plant::new("1h");
    let clock = plant.until(59).catalog().listening_clock();
    plant.change(SilenceChange::Listened { term: 7, since_previous_ms: Some(10_000) });
    assert_eq!(plant.catalog().listening_clock(), clock);
    let all = || ["d1", "d2", "d3", "absent"].map(DeviceId::new).to_vec();
    plant.review(all());
    plant.until(61).review(all());
    plant.until(62).expect(&["silent 60"]);
}

#[test]
fn applications_are_not_watched_and_a_deleted_device_is_not_counted() {
    let mut plant = Plant::new("1h");
    plant
        .fixture
        .done(Change::CreateDevice(CreateDevice { device_type: DeviceType::User, ..device("du", "r") }));
    plant.note("du", Access::Publish);
    plant.until(70).fixture.done(Change::DeleteDevice { id: DeviceId::new("d1") });
    assert_eq!(plant.catalog().silent_devices(&RegistryId::new("r")), 0);
    plant.expect(&["silent 60"]);
}

#[test]
fn a_restore_keeps_marks_and_restarts_timers() {
    for (minute, expected) in [(50, "silent 110"), (70, "silent 60")] {
        let mut plant = Plant::new("1h");
        let restored = plant.until(minute).catalog().without_sessions();
        let mut portable = PortableRecords::default();
        let records = plant.catalog().records().flat_map(|record| portable.convert(record));
        assert!(records.eq(restored.records()));
        plant.fixture.catalog = restored;
        plant.until(200).expect(&[expected]);
    }
}

#[test]
fn subscribers_get_both_events_with_their_details() {
    let mut plant = Plant::new("1h");
    plant.fixture.open(id(2, 0), "r", "backend");
    plant.fixture.change(id(2, 0), &[("$lifecycle/#", QoS::AtMostOnce)], &[], 9).unwrap();
    plant.until(90).note("d1", Access::Publish);
    plant.until(160).update(None, Some(true));
    plant.until(161);
    let details = plant.fixture.events.iter().filter_map(|event| match event {
        Event::Lifecycle { event, .. } if event.kind != LifecycleKind::Updated => {
            let json: serde_json::Value = serde_json::from_slice(&event.payload(plant.now())).unwrap();
            let fields = ["type", "last_report_time", "silent_after_s", "reported"];
            Some(fields.map(|field| json[field].to_string()).join(" "))
        }
        _ => None,
    });
    let expected = [
        r#""silent" "2027-01-15T08:00:00Z" 3600 null"#,
        r#""resumed" "2027-01-15T09:30:00Z" null true"#,
        r#""silent" "2027-01-15T09:30:00Z" 3600 null"#,
        r#""resumed" "2027-01-15T09:30:00Z" null false"#,
    ];
    assert_eq!(details.collect::<Vec<_>>(), expected);
}

#[test]
fn no_entry_visits_the_fleet() {
    let work = |devices: u32| {
        let mut plant = Plant::new("1h");
        for id in (0..devices).map(|number| format!("d-{number}")) {
            plant.fixture.done(Change::CreateDevice(device(&id, "r")));
            plant.note(&id, Access::Publish);
        }
        let (work, ()) = visits::during(|| {
            plant.set("10s");
            for _ in 0..8 {
                plant.change(SilenceChange::Listened { term: 0, since_previous_ms: Some(5000) });
            }
            plant.review(vec![DeviceId::new("d1")]);
        });
        assert_eq!(plant.catalog().silent_devices(&RegistryId::new("r")), 1);
        work
    };
    assert_eq!(work(10), work(500));
}
