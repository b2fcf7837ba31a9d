//! Changes by ID, and mutes.

use super::*;
use crate::domain::alarm::AlarmMute;
use crate::domain::catalog::AlarmMuteChange;

impl Plant {
    fn by_ids(&mut self, ids: &[AlarmId], action: AlarmAction) -> usize {
        let (registry, name, devices) = (RegistryId::new("r"), self.rule.name.clone(), Vec::new());
        let change = ManualAlarmChange { registry, name, devices, ids: ids.to_vec(), action, at: at(90) };
        self.count_changes(AlarmChange::Manual(change)).unwrap()
    }

    /// Without an end, this unmutes.
    fn mute(
        &mut self,
        second: u64,
        name: &str,
        device: &str,
        end_s: Option<u64>,
    ) -> Result<usize, Rejection> {
        let mute =
            end_s.map(|end_s| AlarmMute { end: at(end_s), muted_by: "alice".into(), comment: "".into() });
        let (registry, devices) = (RegistryId::new("r"), vec![DeviceId::new(device)]);
        self.count_changes(AlarmChange::Mute(AlarmMuteChange {
            registry,
            name: name.into(),
            devices,
            mute,
            at: at(second),
        }))
    }

    fn due(&self, second: u64) -> usize {
        self.catalog().due_alarms(&self.rule, 0, (at(second), at(second)), 9).len()
    }
}

#[test]
fn a_stale_id_changes_nothing() {
    let mut plant = Plant::new(5);
    plant.observe(10, Raise, &["d1"]);
    let pending = plant.listed_ids(AlarmState::Pending);
    plant.observe(20, Keep, &["d1"]);
    let raised = plant.listed_ids(AlarmState::Raised);
    assert_eq!([plant.by_ids(&pending, AlarmAction::Clear), plant.by_ids(&raised, acknowledge())], [0, 1]);
    assert_eq!(plant.listed_ids(AlarmState::Acknowledged), raised);
    plant.mute(21, "", "d1", Some(99)).unwrap();
    let muted = plant.listed_ids(AlarmState::Muted);
    assert_eq!([plant.by_ids(&raised, AlarmAction::Clear), plant.by_ids(&muted, AlarmAction::Clear)], [0, 1]);
    assert_eq!(plant.take_events(), ["d1 raised", "d1 acknowledged", "d1 muted"]);
}

/// `clear` skipped a pending alarm, which the timer then raised.
#[test]
fn a_person_clears_pending_alarms_from_format_12_on() {
    for (format, expected) in [(11, (0, 312)), (12, (1, 0))] {
        let mut plant = Plant::new(5);
        plant.fixture = plant.fixture.in_format(format);
        plant.observe(1, Raise, &["d1"]);
        assert_eq!((plant.by_hand("hot", AlarmAction::Clear).unwrap(), plant.stored_bytes()), expected);
    }
}

#[test]
fn an_alarm_is_raised_again_when_its_last_mute_ends() {
    let mut plant = Plant::new(0);
    plant.observe(10, Raise, &["d1"]);
    for (name, end_s) in [("", 500), ("hot", 200), ("", 100)] {
        assert_eq!(plant.mute(20, name, "d1", Some(end_s)), Ok(1));
    }
    assert_eq!(
        (plant.take_events(), plant.due(199), plant.due(200)),
        (vec!["d1 raised".into(), "d1 muted".into()], 0, 1)
    );
    let names = |plant: &Plant, second| {
        let (mut names, mut token) = (Vec::new(), String::new());
        loop {
            let page = plant
                .catalog()
                .list_alarm_mutes(&AlarmFilter::default(), |_| true, at(second), 1, &token)
                .unwrap();
            names.extend(page.mutes.iter().map(|it| it.name.to_owned()));
            token = page.next_page_token;
            if token.is_empty() {
                return names;
            }
        }
    };
    assert_eq!(names(&plant, 99), ["", "hot"]);
    assert_eq!(names(&plant, 100), ["hot"]);
    assert_eq!(plant.mute(30, "hot", "d1", None), Ok(1));
    assert_eq!((plant.due(99), plant.due(100), plant.fixture.next_due()), (0, 1, Some(at(100))));
    plant.apply(Command::Tick { now: at(100) }).unwrap();
    assert_eq!((names(&plant, 0).len(), plant.take_events().len()), (0, 0));
    plant.observe(103, Keep, &["d1"]);
    assert_eq!(plant.take_payloads()[0]["raised_time"], "1970-01-01T00:01:40Z");
}

#[test]
fn a_mute_needs_its_device_and_rule_and_ends_with_the_device() {
    let mut plant = Plant::new(0);
    for (name, device, end_s) in [("cold", "d1", Some(9)), ("cold", "d1", None), ("", "d3", Some(9))] {
        assert!(matches!(plant.mute(0, name, device, end_s), Err(Rejection::NotFound { .. })));
    }
    plant.mute(0, "hot", "d1", Some(9)).unwrap();
    assert!(plant.stored_bytes() > 0);
    plant.fixture.done(Change::DeleteDevice { id: DeviceId::new("d1") });
    assert_eq!((plant.stored_bytes(), plant.mute(1, "", "d1", None)), (0, Ok(0)));
}
