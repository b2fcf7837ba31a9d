//! Finds the readings, timers and reviews that change alarms, by running the catalog's own function on a view.

use std::collections::{BTreeMap, HashMap};

use rookery_engine::domain::address::CanonicalTopic;
use rookery_engine::domain::alarm::{
    ALARM_BYTES, AlarmEffect, AlarmFields, AlarmKey, AlarmObservation, AlarmSource, AlarmStepKind,
    AlarmVerdict, DeviceAlarms,
};
use rookery_engine::domain::catalog::{AlarmBatch, AlarmMark, Catalog, Gate, RuleAlarms};
use rookery_engine::domain::id::{DeviceId, RegistryId};
use rookery_engine::domain::kind::Kind;
use rookery_engine::domain::output::Output;
use rookery_engine::domain::queue::copies::each_partition;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::store::AlarmRoom;

use super::device_review::DeviceReview;
use crate::alarm_findings::AlarmRefusal;
use crate::targets::contract::BatchEntry;

/// The most observations in one command, which holds the catalog's lock on every node.
const OBSERVATIONS_MAX: usize = 250;
/// What an event takes in the spool, without its fields.
const EVENT_BYTES: u64 = 300;

/// The marks of the partitions whose last command is this node's. They also pass the messages that changed nothing.
pub(super) type OwnMarks = BTreeMap<u16, AlarmMark>;

/// A device after the observations of a draft.
#[derive(Default)]
struct DraftedDevice {
    alarms: DeviceAlarms,
    /// The positions of the observations since its last step, each of which has only noted a key's newest reading.
    without_steps: Vec<(AlarmKey, usize)>,
}

/// The next command of a rule.
pub(super) struct AlarmDraft<'a> {
    catalog: &'a Catalog,
    output: &'a Output,
    stored: Option<&'a RuleAlarms>,
    now: Timestamp,
    /// By partition.
    marks: Vec<AlarmMark>,
    /// The partitions for which another node's command, or one with an unknown outcome, may still be on its way.
    foreign: u64,
    /// The partitions of all messages, and those of `observations`.
    read: u64,
    changed: u64,
    devices: HashMap<DeviceId, DraftedDevice>,
    observations: Vec<(DeviceId, AlarmObservation)>,
    reviewed: Option<(u16, u64)>,
    refused_partitions: u64,
    room: AlarmRoom,
    cost: AlarmCost,
}

/// What a draft takes, and what it had to leave out.
#[derive(Default)]
pub(super) struct AlarmCost {
    /// An estimate for the events.
    pub event_bytes: u64,
    /// An estimate for the new alarms.
    pub growth_bytes: u64,
    /// Whether the draft must wait, because a new alarm finds no memory.
    pub lacks_memory: bool,
    pub refusal: Option<AlarmRefusal>,
}

/// What to do about a draft.
pub(super) struct AlarmPlan {
    /// `None` if nothing has to be written.
    pub batch: Option<AlarmBatch>,
    pub cost: AlarmCost,
    /// This node's marks once `batch` is stored.
    pub marks: OwnMarks,
}

impl<'a> AlarmDraft<'a> {
    pub fn new(
        catalog: &'a Catalog,
        output: &'a Output,
        own: &OwnMarks,
        now: Timestamp,
        room: AlarmRoom,
    ) -> Self {
        let stored = catalog.alarms_of_rule(output);
        let mut foreign = 0;
        let mark_of = |partition: u16| {
            let stored = stored.map(|alarms| alarms.mark(partition)).unwrap_or_default();
            let own = own.get(&partition).filter(|own| own.version == stored.version);
            foreign |= u64::from(own.is_none()) << partition;
            own.copied().unwrap_or(stored)
        };
        let marks = (0..catalog.partition_count()).map(mark_of).collect();
        let (read, changed, devices, observations, reviewed, refused_partitions, cost) = Default::default();
        Self {
            catalog,
            output,
            stored,
            now,
            marks,
            foreign,
            read,
            changed,
            devices,
            observations,
            reviewed,
            refused_partitions,
            room,
            cost,
        }
    }

    pub fn is_full(&self) -> bool {
        self.observations.len() >= OBSERVATIONS_MAX
    }

    /// Returns whether the reading changes an alarm. A reading that is read again after a failover does not.
    pub fn add_message(&mut self, entry: &BatchEntry<'_>) -> bool {
        let BatchEntry { partition, message, record } = *entry;
        let (Some(envelope), Some(reading)) = (&message.envelope, &record.alarm) else { return false };
        let (Some(device), Some(mark)) = (&envelope.device, self.marks.get_mut(usize::from(partition)))
        else {
            return false;
        };
        self.read |= 1 << partition;
        let position = (envelope.place.number, reading.item);
        if mark.covers(position, message.at, self.now) {
            return false;
        }
        mark.pass(position, message.at, self.now);
        let mut seen = reading.observation(message.at, b"");
        if !envelope.is_from_spool() && self.is_reviewed_state(&message.topic) {
            seen.source = AlarmSource::RejectedState;
        }
        self.observe(partition, device, seen, &record.body)
    }

    /// Whether reviews read the stored state of this topic.
    fn is_reviewed_state(&self, topic: &[u8]) -> bool {
        let parse = |topic| CanonicalTopic::parse(topic, &RegistryId::new(self.output.space.as_str())).ok();
        self.output.intake.has_reviewable_topics()
            && self.catalog.has(Gate::ALARM_KEYS)
            && str::from_utf8(topic).ok().and_then(parse).is_some_and(|it| it.kind() == Some(Kind::State))
    }

    fn is_review_due(&self, partition: u16, device: &DeviceId) -> bool {
        let due = self.stored.and_then(|alarms| alarms.due_review(partition));
        due.is_some_and(|due| due.all.is_some() || due.devices.contains_key(device))
    }

    /// Adds the next pending or muted alarms of a partition that were due by `until`. Returns whether there were any.
    pub fn add_timers(&mut self, partition: u16, until: Timestamp) -> bool {
        for (device, key) in
            self.catalog.due_alarms(self.output, partition, (until, self.now), OBSERVATIONS_MAX)
        {
            self.observe(partition, &device, AlarmObservation::of_timer(key, until), b"");
        }
        !self.observations.is_empty()
    }

    /// Fences the late commands of earlier leaders, as reading a message does.
    pub fn claim(&mut self, partition: u16) {
        self.read |= 1 << partition;
    }

    /// Adds the results of a review that still hold.
    pub fn add_review(&mut self, partition: u16, review: &DeviceReview) {
        for seen in review.still_valid(self.catalog) {
            self.observe(
                partition,
                &review.device.id,
                AlarmObservation { at: self.now, ..seen.clone() },
                b"",
            );
        }
    }

    /// Ends the requests for a review of the partition, up to this one.
    pub fn finish_review(&mut self, partition: u16, last_request: u64) {
        self.changed |= 1 << partition;
        self.reviewed = Some((partition, last_request));
    }

    /// Returns whether an alarm changes. `fields` are copied only for the few observations that change something.
    fn observe(
        &mut self,
        partition: u16,
        device: &DeviceId,
        mut seen: AlarmObservation,
        fields: &[u8],
    ) -> bool {
        let before = self.devices.get(device).map(|it| &it.alarms).or_else(|| self.stored?.get(device));
        // Otherwise one full output would leave a record for every healthy device.
        let needs_record = seen.source == AlarmSource::RejectedState
            && self.room == AlarmRoom::Free
            && self.is_review_due(partition, device);
        if before.is_none() && seen.verdict != AlarmVerdict::Raise && !needs_record {
            return false;
        }
        let before = before.cloned().unwrap_or_default();
        let context = self.catalog.alarm_context(self.output, device, self.now);
        let Ok(effect) = before.observe(self.output.alarm.unwrap_or_default(), &seen, &context) else {
            self.cost.refusal = Some(AlarmRefusal::Keys);
            return false;
        };
        let Some(AlarmEffect { alarms, steps }) = effect else { return false };
        if !fields.is_empty() {
            seen.fields = AlarmFields::new(str::from_utf8(fields).unwrap_or_default());
        }
        let is_new = before.alarm(&seen.key).is_none() && alarms.alarm(&seen.key).is_some();
        if is_new && !self.admit(partition, &seen, &before) {
            return false;
        }
        let events =
            steps.iter().filter(|it| matches!(it.kind, AlarmStepKind::Raised | AlarmStepKind::Cleared));
        let event_bytes = events.map(|it| {
            EVENT_BYTES + it.alarm.labels.bytes() + it.alarm.fields.bytes().max(seen.fields.bytes())
        });
        self.cost.event_bytes += event_bytes.sum::<u64>();
        self.changed |= 1 << partition;
        let drafted = self.devices.entry(device.clone()).or_default();
        drafted.alarms = alarms;
        if !steps.is_empty() {
            drafted.without_steps.clear();
        } else if let Some((_, earlier)) = drafted.without_steps.iter().find(|(key, _)| *key == seen.key) {
            // Of a batch of readings that leave an alarm as it is, the catalog needs only the last.
            self.observations[*earlier].1 = seen;
            return false;
        } else {
            drafted.without_steps.push((seen.key.clone(), self.observations.len()));
        }
        self.observations.push((device.clone(), seen));
        !steps.is_empty()
    }

    /// Whether there is room for a new alarm of a device that has the alarms `before`.
    fn admit(&mut self, partition: u16, seen: &AlarmObservation, before: &DeviceAlarms) -> bool {
        let bytes = ALARM_BYTES + seen.labels.bytes() + seen.key.as_str().len() as u64;
        match (self.room, seen.source) {
            (AlarmRoom::Free, _) => {}
            (AlarmRoom::Exhausted, AlarmSource::Queue | AlarmSource::RejectedState) => {
                let can_review =
                    self.catalog.has(Gate::ALARM_KEYS) && self.output.intake.has_reviewable_topics();
                self.refused_partitions |= u64::from(can_review) << partition;
                self.cost.refusal = Some(AlarmRefusal::Memory);
                return false;
            }
            _ => {
                self.cost.lacks_memory = true;
                return false;
            }
        }
        let is_further_key = before.get(&seen.key).is_none() && before.alarms().next().is_some();
        if is_further_key
            && !self.catalog.has_room_for_alarms(&self.output.space, self.cost.growth_bytes + bytes)
        {
            self.cost.refusal = Some(AlarmRefusal::StoredBytes);
            return false;
        }
        self.cost.growth_bytes += bytes + seen.fields.bytes();
        true
    }

    /// Messages of a foreign partition need a command even if they change nothing. Otherwise a late command of the
    /// previous leader could start an alarm that they have ended. That command claims all of the `led` partitions.
    pub fn into_plan(mut self, led: u64) -> AlarmPlan {
        self.changed |= self.refused_partitions;
        let is_needed = self.changed != 0 || self.read & self.foreign != 0;
        let written = if is_needed { self.changed | (self.foreign & (self.read | led)) } else { 0 };
        let mut marks = Vec::new();
        for partition in each_partition(written) {
            if let Some(mark) = self.marks.get_mut(usize::from(partition)) {
                mark.version += 1;
                marks.push((partition, *mark));
            }
        }
        let owned = written | !self.foreign;
        let Self { output, now: at, observations, reviewed, refused_partitions, cost, .. } = self;
        AlarmPlan {
            batch: is_needed.then_some(AlarmBatch {
                output: output.id,
                revision: output.revision,
                at,
                marks,
                observations,
                reviewed,
                refused_partitions,
            }),
            cost,
            marks: (0_u16..).zip(self.marks).filter(|(partition, _)| owned >> partition & 1 == 1).collect(),
        }
    }
}

#[cfg(test)]
mod tests;
