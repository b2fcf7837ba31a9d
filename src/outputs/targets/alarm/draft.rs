//! Finds the messages and timers that change alarms, by running the catalog's own function on a view.

use std::collections::{BTreeMap, HashMap};

use rookery_engine::domain::alarm::{Alarm, AlarmFields, AlarmObservation, AlarmStepKind};
use rookery_engine::domain::catalog::{AlarmBatch, AlarmMark, Catalog, RuleAlarms};
use rookery_engine::domain::id::DeviceId;
use rookery_engine::domain::output::Output;
use rookery_engine::domain::queue::copies::each_partition;
use rookery_engine::domain::timestamp::Timestamp;

use crate::targets::contract::BatchEntry;

/// The most observations in one command, which holds the catalog's lock on every node.
const OBSERVATIONS_MAX: usize = 250;
/// What an event takes in the spool, without its fields.
const EVENT_BYTES: u64 = 300;

/// The marks of the partitions whose last command is this node's. They also pass the messages that changed nothing.
pub(super) type OwnMarks = BTreeMap<u16, AlarmMark>;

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
    /// The alarms after `observations`.
    alarms: HashMap<DeviceId, Option<Alarm>>,
    observations: Vec<(DeviceId, AlarmObservation)>,
    event_bytes: u64,
}

/// What to do about a draft.
pub(super) struct AlarmPlan {
    /// `None` if nothing has to be written.
    pub batch: Option<AlarmBatch>,
    /// An estimate for the events of `batch`.
    pub event_bytes: u64,
    /// This node's marks once `batch` is stored.
    pub marks: OwnMarks,
}

impl<'a> AlarmDraft<'a> {
    pub fn new(catalog: &'a Catalog, output: &'a Output, own: &OwnMarks, now: Timestamp) -> Self {
        let stored = catalog.alarms_of_rule(output);
        let mut foreign = 0;
        let mark_of = |partition: u16| {
            let stored = stored.map(|alarms| alarms.mark(partition)).unwrap_or_default();
            let own = own.get(&partition).filter(|own| own.version == stored.version);
            foreign |= u64::from(own.is_none()) << partition;
            own.copied().unwrap_or(stored)
        };
        let marks = (0..catalog.partition_count()).map(mark_of).collect();
        let (read, changed, alarms, observations, event_bytes) = Default::default();
        Self {
            catalog,
            output,
            stored,
            now,
            marks,
            foreign,
            read,
            changed,
            alarms,
            observations,
            event_bytes,
        }
    }

    pub fn is_full(&self) -> bool {
        self.observations.len() >= OBSERVATIONS_MAX
    }

    /// Returns whether the message changes an alarm. A message that is read again after a failover does not.
    pub fn add_message(&mut self, entry: &BatchEntry<'_>) -> bool {
        let BatchEntry { partition, message, record } = *entry;
        let (Some(envelope), Some(reading)) = (&message.envelope, &record.alarm) else { return false };
        let (Some(device), Some(mark)) = (&envelope.device, self.marks.get_mut(usize::from(partition)))
        else {
            return false;
        };
        self.read |= 1 << partition;
        if mark.covers(envelope.place.number, message.at, self.now) {
            return false;
        }
        mark.pass(envelope.place.number, message.at, self.now);
        let seen =
            AlarmObservation { at: message.at, verdict: reading.verdict, fields: AlarmFields::default() };
        self.observe(partition, device, seen, &record.body)
    }

    /// Adds the next pending alarms of a partition that were due by `until`. Returns whether there were any.
    pub fn add_timers(&mut self, partition: u16, until: Timestamp) -> bool {
        for device in self.catalog.due_alarms(self.output, partition, (until, self.now), OBSERVATIONS_MAX) {
            self.observe(partition, &device, AlarmObservation::of_timer(until), b"");
        }
        !self.observations.is_empty()
    }

    /// `fields` are copied only for the few observations that change something.
    fn observe(
        &mut self,
        partition: u16,
        device: &DeviceId,
        mut seen: AlarmObservation,
        fields: &[u8],
    ) -> bool {
        let mut alarm = match self.alarms.get(device) {
            Some(drafted) => drafted.clone(),
            None => self.stored.and_then(|alarms| alarms.get(device)).cloned(),
        };
        let rule = self.output.alarm.unwrap_or_default();
        let steps = rule.advance(&mut alarm, &seen, self.now, self.catalog.running_time());
        if steps.is_empty() {
            return false;
        }
        seen.fields = AlarmFields::new(str::from_utf8(fields).unwrap_or_default());
        let events =
            steps.iter().filter(|it| matches!(it.kind, AlarmStepKind::Raised | AlarmStepKind::Cleared));
        let event_bytes = events.map(|it| EVENT_BYTES + it.alarm.fields.bytes().max(seen.fields.bytes()));
        self.event_bytes += event_bytes.sum::<u64>();
        self.changed |= 1 << partition;
        self.alarms.insert(device.clone(), alarm);
        self.observations.push((device.clone(), seen));
        true
    }

    /// Messages of a foreign partition need a command even if they change nothing. Otherwise a late command of the
    /// previous leader could start an alarm that they have ended. That command claims all of the `led` partitions.
    pub fn into_plan(mut self, led: u64) -> AlarmPlan {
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
        let Self { output, now: at, observations, event_bytes, .. } = self;
        AlarmPlan {
            batch: is_needed.then_some(AlarmBatch {
                output: output.id,
                revision: output.revision,
                at,
                marks,
                observations,
            }),
            event_bytes,
            marks: (0_u16..).zip(self.marks).filter(|(partition, _)| owned >> partition & 1 == 1).collect(),
        }
    }
}

#[cfg(test)]
mod tests;
