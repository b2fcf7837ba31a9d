//! The commands that change alarms.

use smol_str::SmolStr;

use crate::domain::alarm::{AlarmObservation, latest_present};
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::queue::QueueId;
use crate::domain::timestamp::Timestamp;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AlarmChange {
    Observe(AlarmBatch),
    Manual(ManualAlarmChange),
}

/// The messages and timers that change the alarms of one rule, in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlarmBatch {
    pub output: QueueId,
    /// The batch is rejected if the output has another revision, or is paused.
    pub revision: u64,
    /// When the batch was made.
    pub at: Timestamp,
    /// The new marks of partitions. The batch is rejected unless each has the next version.
    pub marks: Vec<(u16, AlarmMark)>,
    pub observations: Vec<(DeviceId, AlarmObservation)>,
}

/// How far the alarms of a rule reflect its queue in one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct AlarmMark {
    /// Grows with each batch, which fences the batches that were made before.
    pub version: u64,
    /// The number after that of the last message.
    pub end: u64,
    /// No message before `end` is later than this.
    pub at: Timestamp,
}

impl AlarmMark {
    /// Whether a message has already had its effect. The time admits the low numbers of a recreated partition.
    pub fn covers(self, number: u64, at: Timestamp, now: Timestamp) -> bool {
        number < self.end && at <= self.at && self.at <= latest_present(now)
    }

    /// Moves the mark behind a message.
    pub fn pass(&mut self, number: u64, at: Timestamp, now: Timestamp) {
        self.end = number + 1;
        // One time in the future would keep the mark from covering anything.
        self.at = [self.at, at].into_iter().filter(|it| *it <= latest_present(now)).fold(now, Timestamp::max);
    }
}

/// A person's change to the active alarms of some devices.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ManualAlarmChange {
    pub registry: RegistryId,
    /// The name of the rule.
    pub name: SmolStr,
    /// Devices without an active alarm are skipped.
    pub devices: Vec<DeviceId>,
    pub action: AlarmAction,
    pub at: Timestamp,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AlarmAction {
    /// `by` is the person, or the name of the token.
    Acknowledge {
        by: SmolStr,
    },
    Clear,
}
