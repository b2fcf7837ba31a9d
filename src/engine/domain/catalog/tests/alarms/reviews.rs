//! Requests for reviews.

use super::*;
use crate::domain::output::Intake;

impl Plant {
    /// The rule takes states, and reads the config.
    fn with_states(format: u32) -> Self {
        let mut plant = Self::new(0);
        plant.fixture = plant.fixture.in_format(format);
        let (intake, definition) = (Intake::Topics(vec!["$devices/+/state".into()]), "config.max".into());
        plant.rule = Output { intake, definition, revision: 2, ..plant.rule };
        plant.put(plant.rule.clone()).unwrap();
        plant
    }

    /// The devices that are due, and the last request.
    fn due_review(&self) -> Option<(String, u64)> {
        let due = self.catalog().alarms_of_rule(&self.rule)?.due_review(0)?;
        let devices = self.catalog().devices_to_review_for(&self.rule, (0, due), None);
        Some((devices.map(|it| it.id.as_str()).collect::<Vec<_>>().join(" "), due.last_request()))
    }

    /// Finishes the review that is due, and returns its devices.
    fn review(&mut self) -> String {
        let Some((devices, last_request)) = self.due_review() else { return String::new() };
        self.submit(AlarmBatch { reviewed: Some((0, last_request)), ..self.batch(1, Keep, &[]) }).unwrap();
        devices
    }

    fn enable(&mut self, id: &str) {
        let (id, attributes) = (DeviceId::new(id), AttributesPatch::default());
        self.fixture.done(Change::UpdateDevice(UpdateDevice {
            id,
            attributes,
            topic_aliases: None,
            disabled: Some(false),
        }));
    }
}

#[test]
fn changes_of_a_rule_or_a_device_request_a_review() {
    let mut plant = Plant::with_states(12);
    assert_eq!([plant.review(), plant.review()], ["d1 d2", ""]);
    for (topic, expected) in
        [("$devices/d2/config", "d2"), ("$devices/d2/config/a", ""), ("$devices/d2/state", "")]
    {
        plant.fixture.set_permanent(topic, "{}").unwrap();
        assert_eq!(plant.review(), expected, "{topic}");
    }
    plant.enable("d2");
    plant.disable("d1");
    assert_eq!(plant.review(), "");
    plant.enable("d1");
    assert_eq!(plant.review(), "d1");
    for (is_paused, expected) in [(false, ""), (true, ""), (false, "d1 d2")] {
        plant.apply(Command::ChangeOutput(OutputChange::Pause(plant.rule.id, is_paused))).unwrap();
        assert_eq!(plant.review(), expected);
    }
}

#[test]
fn a_finished_review_leaves_the_requests_that_came_meanwhile() {
    let mut plant = Plant::with_states(12);
    let (_, last_request) = plant.due_review().unwrap();
    plant.fixture.set_permanent("$devices/d2/config", "{}").unwrap();
    plant.submit(AlarmBatch { reviewed: Some((0, last_request)), ..plant.batch(1, Keep, &[]) }).unwrap();
    assert_eq!(plant.review(), "d2");
}

#[test]
fn the_format_switch_reviews_nothing() {
    let mut plant = Plant::with_states(11);
    plant.fixture.set_permanent("$devices/d2/config", "{}").unwrap();
    plant.fixture.catalog.switch_format(12, &mut Vec::new());
    assert_eq!(plant.due_review(), None);
}
