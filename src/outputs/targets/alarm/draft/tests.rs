//! Nodes that take turns at one queue, against a real catalog.

use std::sync::Arc;

use bytes::Bytes;
use proptest::prelude::{any, prop};
use rookery_engine::domain::alarm::AlarmRule;
use rookery_engine::domain::catalog::{AlarmChange, Command, Event, OutputChange};
use rookery_engine::domain::id::RegistryId;
use rookery_engine::domain::output::{Intake, StatedLimits};
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::domain::queue::envelope::{AppendPosition, Envelope};
use rookery_engine::domain::queue::{QueueId, QueueLimits, QueuedMessage};
use rookery_engine::mqtt::qos::QoS;

use super::*;
use crate::record::{AlarmReading, OutputRecord};
use crate::testing::{catalog_with_devices, for_all};

const DEVICES: [&str; 2] = ["d0", "d1"];
const VERDICTS: [AlarmVerdict; 4] =
    [AlarmVerdict::Raise, AlarmVerdict::End, AlarmVerdict::Clear, AlarmVerdict::Keep];
const NOW: Timestamp = Timestamp::from_nanoseconds(0).plus_seconds(1_000_000);

/// A rule with one partition, whose message N has the time of second N + 1.
struct RuleWithQueue {
    catalog: Catalog,
    output: Arc<Output>,
    queue: Vec<(QueuedMessage, OutputRecord)>,
    events: Vec<Event>,
}

impl RuleWithQueue {
    fn new(for_s: u32, messages: impl IntoIterator<Item = (usize, AlarmVerdict)>) -> Self {
        let output = Arc::new(Output {
            id: QueueId(2),
            space: SpaceId::Registry(RegistryId::new("r")),
            name: "door".into(),
            created_at: Timestamp::default(),
            revision: 1,
            // The rule's own filter makes the catalog emit events.
            intake: Intake::Topics(vec!["$lifecycle/#".into()]),
            limits: QueueLimits::UNLIMITED,
            stated_limits: StatedLimits::default(),
            is_paused: false,
            is_paused_by_restore: false,
            is_trusted: false,
            reads_client_id: false,
            removed_filters: Vec::new(),
            alarm: Some(AlarmRule { for_s, ..AlarmRule::default() }),
            definition: "{}".into(),
            secrets: BTreeMap::new(),
        });
        let entry = |(number, (device, verdict)): (u64, (usize, AlarmVerdict))| {
            let (device, place) = (Some(DeviceId::new(DEVICES[device])), AppendPosition { term: 1, number });
            let at = Timestamp::default().plus_seconds(number + 1);
            let message = QueuedMessage {
                envelope: Some(Box::new(Envelope { device, place, ..Envelope::default() })),
                ..QueuedMessage::new(at, "t".into(), QoS::AtLeastOnce, Bytes::new(), Bytes::new())
            };
            (
                message,
                OutputRecord {
                    alarm: Some(Box::new(AlarmReading::new(verdict, Ok(None)))),
                    ..OutputRecord::default()
                },
            )
        };
        let queue = (0..).zip(messages).map(entry).collect();
        let mut rule = Self { catalog: catalog_with_devices(&DEVICES), output, queue, events: Vec::new() };
        let put = OutputChange::Put { output: Arc::clone(&rule.output), partitions: 1 };
        assert!(rule.apply(Command::ChangeOutput(put)));
        rule
    }

    fn apply(&mut self, command: Command) -> bool {
        self.catalog.apply(self.catalog.applied_index() + 1, command, &mut self.events).is_ok()
    }

    fn store(&mut self, batch: AlarmBatch) -> bool {
        self.apply(Command::ChangeAlarms(AlarmChange::Observe(batch)))
    }

    fn plan(&self, own: &OwnMarks, from: usize, count: usize) -> AlarmPlan {
        let mut draft = AlarmDraft::new(&self.catalog, &self.output, own, NOW, AlarmRoom::Free);
        for (message, record) in self.queue.iter().skip(from).take(count) {
            draft.add_message(&BatchEntry { partition: 0, message, record });
        }
        draft.into_plan(1)
    }

    /// The devices and states of the events so far.
    fn emitted(&self) -> Vec<(DeviceId, &'static str)> {
        let of_alarm = |event: &Event| match event {
            Event::Lifecycle { event, .. } => {
                Some((event.device.clone(), event.alarm.as_ref()?.kind.as_str()))
            }
            _ => None,
        };
        self.events.iter().filter_map(of_alarm).collect()
    }

    /// What one reader without any failure would have emitted.
    fn expected(&self) -> Vec<(DeviceId, &'static str)> {
        let (rule, mut alarms, mut events) =
            (self.output.alarm.unwrap(), HashMap::<DeviceId, DeviceAlarms>::new(), Vec::new());
        for (message, record) in &self.queue {
            let device = message.envelope.as_ref().unwrap().device.clone().unwrap();
            let verdict = record.alarm.as_ref().unwrap().verdict;
            let seen = AlarmObservation::new(AlarmKey::default(), message.at, verdict);
            let own = alarms.entry(device.clone()).or_default();
            let context = self.catalog.alarm_context(&self.output, &device, NOW);
            let Some(effect) = own.observe(rule, &seen, &context).unwrap() else { continue };
            *own = effect.alarms;
            for step in effect.steps {
                match step.kind {
                    AlarmStepKind::Raised => events.push((device.clone(), "raised")),
                    AlarmStepKind::Cleared => events.push((device.clone(), "cleared")),
                    _ => {}
                }
            }
        }
        events
    }
}

#[test]
fn unchanging_messages_need_no_command_after_the_claim() {
    let mut rule = RuleWithQueue::new(0, (0..100_000).map(|number| (number % 2, VERDICTS[number % 2 * 2])));
    let (mut own, mut commands) = (OwnMarks::new(), 0);
    for from in (0..100_000).step_by(1000) {
        let plan = rule.plan(&own, from, 1000);
        commands += plan.batch.map_or(0, |batch| usize::from(rule.store(batch)));
        own = plan.marks;
    }
    assert_eq!((commands, rule.emitted().len()), (1, 1));
}

#[test]
fn a_new_leader_fences_the_late_command_of_the_old_one_even_without_a_change() {
    let mut rule = RuleWithQueue::new(0, [(0, AlarmVerdict::Raise), (0, AlarmVerdict::Clear)]);
    let late = rule.plan(&OwnMarks::new(), 0, 1).batch.unwrap();
    // A new label can make the first message harmless for the new leader.
    let claim = rule.plan(&OwnMarks::new(), 1, 1).batch.unwrap();
    assert!(claim.observations.is_empty() && rule.store(claim));
    assert!(!rule.store(late) && rule.emitted().is_empty());
}

/// In each turn, one of two nodes reads on from its position or, as a new leader, from the head of the queue. Its
/// command is stored at once, or arrives in a later turn. Acknowledgements can be lost.
#[test]
fn replays_overlapping_leaders_and_late_commands_emit_each_event_once() {
    let messages = prop::collection::vec((0..2_usize, prop::sample::select(&VERDICTS[..])), 0..60);
    let turns = prop::collection::vec((0..2_usize, 1..8_usize, any::<[bool; 4]>()), 0..60);
    for_all(300, &(0..6_u32, messages, turns), |(for_s, messages, turns)| {
        let mut rule = RuleWithQueue::new(for_s, messages);
        let (mut head, mut late) = (0, Vec::new());
        let mut nodes: [(usize, OwnMarks); 2] = Default::default();
        for (node, count, [rewinds, is_late, acknowledges, delivers]) in
            turns.into_iter().chain([(0, 60, [true, false, true, false])])
        {
            let (position, own) = &mut nodes[node];
            if rewinds {
                *position = head;
            }
            if let Some(batch) = late.pop_if(|_| delivers) {
                rule.store(batch);
            }
            let plan = rule.plan(own, *position, count);
            match plan.batch {
                Some(batch) if is_late => {
                    own.clear();
                    late.push(batch);
                    continue;
                }
                Some(batch) => assert!(rule.store(batch)),
                None => {}
            }
            (*position, *own) = (*position + count, plan.marks);
            head = if acknowledges { head.max(*position) } else { head };
        }
        for batch in late {
            rule.store(batch);
        }
        assert_eq!(rule.emitted(), rule.expected());
    });
}

#[test]
fn timers_take_only_what_was_due() {
    let mut rule = RuleWithQueue::new(10, [(0, AlarmVerdict::Raise), (1, AlarmVerdict::Raise)]);
    let AlarmPlan { batch, marks, .. } = rule.plan(&OwnMarks::new(), 0, 2);
    assert!(rule.store(batch.unwrap()));
    let mut draft = AlarmDraft::new(&rule.catalog, &rule.output, &marks, NOW, AlarmRoom::Free);
    assert!(!draft.add_timers(0, Timestamp::default().plus_seconds(10)));
    assert!(draft.add_timers(0, Timestamp::default().plus_seconds(11)));
    let batch = draft.into_plan(1).batch.unwrap();
    assert!(rule.store(batch));
    assert_eq!(rule.emitted(), [(DeviceId::new("d0"), "raised")]);
}

#[test]
fn new_alarms_wait_for_memory_or_are_refused_while_clearing_goes_on() {
    let mut rule =
        RuleWithQueue::new(0, [(0, AlarmVerdict::Raise), (1, AlarmVerdict::Raise), (0, AlarmVerdict::Clear)]);
    rule.catalog.enter_format(12);
    let AlarmPlan { batch, marks, cost } = rule.plan(&OwnMarks::new(), 0, 1);
    assert!(rule.store(batch.unwrap()) && cost.growth_bytes == ALARM_BYTES);
    let plan_with = |room| {
        let mut draft = AlarmDraft::new(&rule.catalog, &rule.output, &marks, NOW, room);
        for (message, record) in &rule.queue[1..] {
            draft.add_message(&BatchEntry { partition: 0, message, record });
        }
        draft.into_plan(1)
    };
    assert!(plan_with(AlarmRoom::Short).cost.lacks_memory);
    let AlarmPlan { batch, cost, .. } = plan_with(AlarmRoom::Exhausted);
    assert_eq!((cost.lacks_memory, cost.refusal), (false, Some(AlarmRefusal::Memory)));
    assert!(rule.store(batch.unwrap()));
    assert_eq!(rule.emitted(), [(DeviceId::new("d0"), "raised"), (DeviceId::new("d0"), "cleared")]);
    assert!(rule.catalog.alarms_of_rule(&rule.output).unwrap().due_review(0).is_some());
}

#[test]
fn readings_that_only_advance_the_time_need_one_observation() {
    let mut rule = RuleWithQueue::new(0, [(0, AlarmVerdict::Raise); 50]);
    for (message, record) in &mut rule.queue {
        record.alarm.as_mut().unwrap().taken_at = Some(message.at);
    }
    let batch = rule.plan(&OwnMarks::new(), 0, 50).batch.unwrap();
    let times: Vec<_> = batch.observations.iter().map(|(_, seen)| seen.taken_at.unwrap().seconds()).collect();
    assert_eq!(times, [1, 50]);
}
