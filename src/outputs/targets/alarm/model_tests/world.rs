//! A catalog with one rule and one partition, and the leader that works on its queue.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use rookery_engine::domain::alarm::AlarmMute;
use rookery_engine::domain::catalog::{
    AlarmAction, AlarmBatch, AlarmChange, AlarmMuteChange, AttributesPatch, Catalog, Change, ChangedAlarm,
    Command, DueReview, Event, ManualAlarmChange, Mutation, Outcome, OutputChange, SetPermanent,
    UpdateDevice,
};
use rookery_engine::domain::id::{DeviceId, OperationId, RegistryId};
use rookery_engine::domain::labels::Labels;
use rookery_engine::domain::output::Output;
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::domain::queue::envelope::{
    AppendPosition, Envelope, MessageIdGenerator, MessageIdSource,
};
use rookery_engine::domain::queue::{QueueId, QueuedMessage};
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::mqtt::qos::QoS;
use rookery_engine::store::AlarmRoom;
use serde_json::json;

use super::super::draft::{AlarmDraft, AlarmPlan, OwnMarks};
use super::super::review::ReviewScan;
use super::{DEVICES, ModelStep, ProbeReading, RuleSettings, RuleShape, START, StateFate};
use crate::definition::Definition;
use crate::record::{OutputRecord, Renderer};
use crate::targets::contract::BatchEntry;
use crate::testing::catalog_with_devices;

const RULE: &str = "too-warm";

fn registry() -> RegistryId {
    RegistryId::new("r")
}

/// Compiling a rule takes longer than a whole run.
#[derive(Default)]
pub(super) struct RendererCache(RefCell<HashMap<(RuleShape, RuleSettings), Arc<Renderer>>>);

impl RendererCache {
    fn get(&self, shape: RuleShape, settings: RuleSettings) -> Arc<Renderer> {
        let compile = || {
            let (kind, value) = (
                if shape.takes_states { "state" } else { "events" },
                if shape.is_batched { "item" } else { "json" },
            );
            let mut keys = json!({
                "topics": [format!("$devices/+/{kind}/+")],
                "when": "is_json && device.labels.?region.orValue('1') != '0'",
                "alarm": {
                    "raise": format!("{value}.celsius > config.?max.orValue({})", settings.limit),
                    "for": format!("{}s", settings.for_s),
                    "labels": { "region": "device.labels.region" },
                },
            });
            if shape.is_batched {
                keys["each"] = json!("json");
                (keys["alarm"]["key"], keys["alarm"]["time"]) = (json!("item.probe"), json!("item.at"));
            } else if settings.states_key {
                keys["alarm"]["key"] = json!("levels[3]");
            }
            if settings.merges_keys {
                keys["alarm"]["key"] = json!("levels[1]");
            }
            let space = SpaceId::Registry(registry());
            Arc::new(Renderer::new(Arc::new(Definition::read(&keys, &space).unwrap()), space, String::new()))
        };
        Arc::clone(self.0.borrow_mut().entry((shape, settings)).or_insert_with(compile))
    }
}

/// How far a review has come. Each stage waits until the queue's head has reached a position.
enum ReviewStage {
    Requested(DueReview, usize),
    Scanned(ReviewScan, usize),
}

/// What a leader forgets when it stops.
#[derive(Default)]
struct Leader {
    /// The next message to render.
    position: usize,
    /// The rendered records that are not stored yet, each with the number of its message.
    records: VecDeque<(usize, OutputRecord)>,
    marks: OwnMarks,
    review: Option<ReviewStage>,
}

pub(super) struct AlarmWorld<'a> {
    pub catalog: Catalog,
    pub events: Vec<Event>,
    pub now: Timestamp,
    /// The number of observations in each stored batch.
    pub batch_sizes: Vec<usize>,
    shape: RuleShape,
    renderers: &'a RendererCache,
    renderer: Option<Arc<Renderer>>,
    queue: Vec<QueuedMessage>,
    /// The first message that is not acknowledged.
    head: usize,
    leader: Leader,
    late_commands: Vec<AlarmBatch>,
}

impl<'a> AlarmWorld<'a> {
    /// The rule is created by the first [`Self::edit`].
    pub fn new(shape: RuleShape, devices: &[&str], renderers: &'a RendererCache) -> Self {
        let mut catalog = catalog_with_devices(devices);
        catalog.enter_format(12);
        let (events, batch_sizes, queue, leader, late_commands) = Default::default();
        Self {
            catalog,
            events,
            now: START,
            batch_sizes,
            shape,
            renderers,
            renderer: None,
            queue,
            head: 0,
            leader,
            late_commands,
        }
    }

    pub fn pass(&mut self, seconds: u64) {
        self.now = self.now.plus_seconds(seconds);
    }

    /// Whether every message has had its effect, and will not be read again.
    pub fn is_idle(&self) -> bool {
        self.head == self.queue.len()
    }

    /// Returns the alarms that a person has cleared.
    pub fn take_step(&mut self, step: &ModelStep) -> Vec<ChangedAlarm> {
        match *step {
            ModelStep::Publish { device, ref readings, fate } => self.publish(device, readings, fate),
            ModelStep::Repeat(_) => unreachable!("the run turns this into a message"),
            ModelStep::Edit(settings) => self.edit(settings),
            ModelStep::SetLimit(device, max) => {
                self.store(
                    &format!("$devices/{}/config", DEVICES[device]),
                    json!({ "max": max }).to_string(),
                );
            }
            ModelStep::Move(device, region) => {
                self.update(device, Some(Labels::parse([("region", region.to_string())]).unwrap()), None);
            }
            ModelStep::Disable(device, stays_disabled) => {
                self.update(device, None, Some(true));
                self.update(device, None, Some(stays_disabled));
            }
            ModelStep::Mute(device, seconds) => {
                let mute = AlarmMute {
                    end: self.now.plus_seconds(seconds),
                    muted_by: "".into(),
                    comment: "".into(),
                };
                let (devices, mute) = (vec![DeviceId::new(DEVICES[device])], (seconds > 0).then_some(mute));
                let change =
                    AlarmMuteChange { registry: registry(), name: "".into(), devices, mute, at: self.now };
                self.apply(Command::ChangeAlarms(AlarmChange::Mute(change)));
            }
            ModelStep::Acknowledge(device) => {
                drop(self.by_hand(device, AlarmAction::Acknowledge { by: "".into() }))
            }
            ModelStep::Clear(device) => return self.by_hand(device, AlarmAction::Clear),
            ModelStep::Pause(is_paused) => self.pause(is_paused),
            ModelStep::DeliverLateCommand => self.deliver_late_command(),
            ModelStep::ChangeLeader => self.restart(),
            ModelStep::Drain { waits_for_timers } => self.drain(waits_for_timers),
            _ if self.rule().is_paused => {}
            ModelStep::Process { count, is_late, acknowledges } => self.process(count, is_late, acknowledges),
            ModelStep::Review { is_late } => drop(self.review(is_late)),
            ModelStep::RunTimers => self.run_timers(),
        }
        Vec::new()
    }

    fn rule(&self) -> Arc<Output> {
        Arc::clone(self.catalog.output_of_queue(QueueId(2)).unwrap())
    }

    fn apply(&mut self, command: Command) -> Outcome {
        self.catalog.apply(self.catalog.applied_index() + 1, command, &mut self.events).unwrap()
    }

    fn deliver_late_command(&mut self) {
        if let Some(batch) = self.late_commands.pop() {
            let command = Command::ChangeAlarms(AlarmChange::Observe(batch));
            let _may_be_fenced =
                self.catalog.apply(self.catalog.applied_index() + 1, command, &mut self.events);
        }
    }

    pub fn edit(&mut self, settings: RuleSettings) {
        let (renderer, before) =
            (self.renderers.get(self.shape, settings), self.catalog.output_of_queue(QueueId(2)));
        let (definition, alarm) = (&renderer.definition, renderer.definition.alarm.as_ref().unwrap());
        let earlier = self.renderer.as_ref().and_then(|it| it.definition.alarm.as_ref());
        let mut rule = alarm.rule;
        rule.key_scheme = before.and_then(|it| it.alarm).map_or(0, |it| it.key_scheme)
            + u32::from(earlier.is_some_and(|earlier| !alarm.key.continues(&earlier.key)));
        let output = Output {
            id: QueueId(2),
            space: SpaceId::Registry(registry()),
            name: RULE.into(),
            created_at: START,
            revision: before.map_or(0, |it| it.revision) + 1,
            intake: definition.intake.clone(),
            limits: definition.queue,
            stated_limits: definition.stated_limits,
            is_paused: false,
            is_paused_by_restore: false,
            is_trusted: false,
            reads_client_id: false,
            removed_filters: Vec::new(),
            alarm: Some(rule),
            definition: json!({ "when": "config" }).to_string().into(),
            secrets: BTreeMap::new(),
        };
        self.apply(Command::ChangeOutput(OutputChange::Put { output: Arc::new(output), partitions: 1 }));
        self.renderer = Some(renderer);
        self.restart();
    }

    fn pause(&mut self, is_paused: bool) {
        if self.rule().is_paused != is_paused {
            self.apply(Command::ChangeOutput(OutputChange::Pause(QueueId(2), is_paused)));
            self.restart();
        }
    }

    fn restart(&mut self) {
        self.leader = Leader { position: self.head, ..Leader::default() };
    }

    fn update(&mut self, device: usize, labels: Option<Labels>, disabled: Option<bool>) {
        let attributes = AttributesPatch { labels, ..AttributesPatch::default() };
        let update =
            UpdateDevice { id: DeviceId::new(DEVICES[device]), attributes, topic_aliases: None, disabled };
        self.apply(Command::Mutate(Mutation {
            at: self.now,
            operation_id: OperationId::new(format!("update{}", self.catalog.applied_index())),
            subject: "".into(),
            idempotency_key: None,
            change: Change::UpdateDevice(update),
        }));
    }

    fn by_hand(&mut self, device: usize, action: AlarmAction) -> Vec<ChangedAlarm> {
        let (devices, ids) = (vec![DeviceId::new(DEVICES[device])], Vec::new());
        let change =
            ManualAlarmChange { registry: registry(), name: RULE.into(), devices, ids, action, at: self.now };
        match self.apply(Command::ChangeAlarms(AlarmChange::Manual(change))) {
            Outcome::AlarmsChanged(changed) => changed,
            other => panic!("{other:?}"),
        }
    }

    pub fn store(&mut self, topic: &str, payload: String) {
        self.apply(Command::SetPermanent(SetPermanent {
            space: SpaceId::Registry(registry()),
            topic: topic.into(),
            payload: payload.into(),
            properties: Bytes::new(),
            qos: QoS::AtLeastOnce,
            at: self.now,
            origin: None,
            publisher: None,
            tag: None,
        }));
    }

    fn publish(&mut self, device: usize, readings: &[ProbeReading], fate: StateFate) {
        let id = DEVICES[device];
        if self.catalog.device(id).unwrap().is_disabled {
            return;
        }
        let items =
            readings.iter().map(|it| json!({ "probe": it.probe, "celsius": it.celsius, "at": it.time_s }));
        let (subtopic, payload) = match self.shape.is_batched {
            true => (0, items.collect::<serde_json::Value>().to_string()),
            false => (readings[0].probe, items.map(|it| it.to_string()).collect()),
        };
        let topic =
            format!("$devices/{id}/{}/{subtopic}", if self.shape.takes_states { "state" } else { "events" });
        if self.shape.takes_states && fate == StateFate::Stored {
            self.store(&topic, payload.clone());
        }
        let place = AppendPosition { term: 1, number: self.queue.len() as u64 };
        let source = match self.shape.takes_states && fate != StateFate::Rejected {
            true => MessageIdSource::Partition(0),
            false => MessageIdSource::Node(1),
        };
        let (_, envelope) = MessageIdGenerator::default().next(source, self.now, Some(&DeviceId::new(id)));
        self.queue.push(QueuedMessage {
            envelope: Some(Box::new(Envelope { place, ..envelope })),
            ..QueuedMessage::new(self.now, topic.into(), QoS::AtLeastOnce, Bytes::new(), payload.into())
        });
    }

    fn plan<T>(&self, fill: impl FnOnce(&mut AlarmDraft<'_>) -> T) -> (T, AlarmPlan) {
        let rule = self.rule();
        let mut draft = AlarmDraft::new(&self.catalog, &rule, &self.leader.marks, self.now, AlarmRoom::Free);
        (fill(&mut draft), draft.into_plan(1))
    }

    fn write(&mut self, plan: AlarmPlan) {
        if let Some(batch) = plan.batch {
            self.batch_sizes.push(batch.observations.len());
            self.apply(Command::ChangeAlarms(AlarmChange::Observe(batch)));
        }
        self.leader.marks = plan.marks;
    }

    /// Renders up to `count` messages, and stores up to as many records. The others stay rendered.
    fn process(&mut self, count: usize, is_late: bool, acknowledges: bool) {
        for message in self.queue.iter().skip(self.leader.position).take(count) {
            let records = self.renderer.as_ref().unwrap().render(message, &self.catalog).unwrap().records;
            let number = self.leader.position;
            self.leader.records.extend(records.into_iter().map(|record| (number, record)));
            self.leader.position += 1;
        }
        let count = count.min(self.leader.records.len());
        let ((), plan) = self.plan(|draft| {
            for (number, record) in self.leader.records.range(..count) {
                draft.add_message(&BatchEntry { partition: 0, message: &self.queue[*number], record });
            }
        });
        if is_late && plan.batch.is_some() {
            self.late_commands.extend(plan.batch);
            return self.leader.marks.clear();
        }
        self.write(plan);
        self.leader.records.drain(..count);
        if acknowledges {
            self.head = self.leader.records.front().map_or(self.leader.position, |(number, _)| *number);
        }
    }

    /// Takes the next step of a round. Returns whether a review is due.
    fn review(&mut self, is_late: bool) -> bool {
        let rule = self.rule();
        self.leader.review = match self.leader.review.take() {
            None => {
                let Some(due) = self.catalog.alarms_of_rule(&rule).and_then(|it| it.due_review(0)) else {
                    return false;
                };
                Some(ReviewStage::Requested(due.clone(), self.queue.len()))
            }
            Some(ReviewStage::Requested(due, end)) if self.head >= end => {
                let ((), plan) = self.plan(|draft| draft.claim(0));
                self.write(plan);
                let mut scan = ReviewScan::new(self.renderer.clone().unwrap(), rule, 0, due);
                scan.advance(&self.catalog, self.now, || false);
                Some(ReviewStage::Scanned(scan, self.queue.len()))
            }
            Some(ReviewStage::Scanned(mut scan, end)) if self.head >= end || scan.results.is_empty() => {
                let (count, plan) = self.plan(|draft| scan.fill(draft));
                if is_late {
                    self.late_commands.extend(plan.batch);
                    self.leader.marks.clear();
                } else {
                    self.write(plan);
                }
                assert!(scan.remove_stored(count) && scan.is_finished);
                None
            }
            waiting => waiting,
        };
        true
    }

    fn run_timers(&mut self) {
        while self.is_idle() {
            let (has_timers, plan) = self.plan(|draft| draft.add_timers(0, self.now));
            self.write(plan);
            if !has_timers {
                break;
            }
        }
        self.apply(Command::Tick { now: self.now });
    }

    fn drain(&mut self, waits_for_timers: bool) {
        self.pause(false);
        while !self.is_idle() {
            self.process(100, false, true);
        }
        while self.review(false) {
            // This is the worst moment for it.
            if matches!(self.leader.review, Some(ReviewStage::Scanned(..))) {
                self.deliver_late_command();
            }
        }
        self.pass(if waits_for_timers { 10 } else { 0 });
        self.run_timers();
    }
}
