//! The commands that change alarms.

use smol_str::SmolStr;

use crate::domain::alarm::{AlarmId, AlarmKey, AlarmMute, AlarmObservation, latest_present};
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::queue::QueueId;
use crate::domain::timestamp::Timestamp;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AlarmChange {
    Observe(AlarmBatch),
    Manual(ManualAlarmChange),
    /// From format 12 on.
    Mute(AlarmMuteChange),
}

/// The readings, timers and reviews that change the alarms of one rule, in order.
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
    /// A partition whose review is finished, and the last request that the review covers.
    pub reviewed: Option<(u16, u64)>,
    /// The partitions that need a review, because alarms were refused for lack of memory. One bit each.
    pub refused_partitions: u64,
}

/// How far the alarms of a rule reflect its queue in one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct AlarmMark {
    /// Grows with each batch, which fences the batches that were made before.
    pub version: u64,
    /// The number after that of the last message.
    pub end: u64,
    /// For a message with items, the index after that of its last reading. 0 stands for the whole message.
    pub item_end: u32,
    /// No message before `end` is later than this.
    pub at: Timestamp,
}

impl AlarmMark {
    /// Whether a reading has already had its effect. The time admits the low numbers of a recreated partition.
    pub fn covers(self, (number, item): (u64, Option<u32>), at: Timestamp, now: Timestamp) -> bool {
        let is_further_item =
            number + 1 == self.end && self.item_end > 0 && item.is_some_and(|it| it >= self.item_end);
        number < self.end && !is_further_item && at <= self.at && self.at <= latest_present(now)
    }

    /// Moves the mark behind a reading.
    pub fn pass(&mut self, (number, item): (u64, Option<u32>), at: Timestamp, now: Timestamp) {
        (self.end, self.item_end) = (number + 1, item.map_or(0, |index| index + 1));
        // One time in the future would keep the mark from covering anything.
        self.at = [self.at, at].into_iter().filter(|it| *it <= latest_present(now)).fold(now, Timestamp::max);
    }
}

/// A person's change to some alarms of one rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ManualAlarmChange {
    pub registry: RegistryId,
    /// The name of the rule.
    pub name: SmolStr,
    /// Selects the alarms of all keys. Alarms in an unsuitable state are skipped.
    pub devices: Vec<DeviceId>,
    /// Selects further alarms. A stale ID selects none. From format 12 on.
    pub ids: Vec<AlarmId>,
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

/// Sets or ends the mutes of some devices.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlarmMuteChange {
    pub registry: RegistryId,
    /// The name of the rule; empty for all rules.
    pub name: SmolStr,
    pub devices: Vec<DeviceId>,
    /// Replaces the mute with the same device and name. `None` ends that mute or, without a name, all of a device's.
    pub mute: Option<AlarmMute>,
    pub at: Timestamp,
}

/// An alarm or mute that a person has changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangedAlarm {
    pub device: DeviceId,
    /// The name of the rule; empty for a mute of all rules.
    pub name: SmolStr,
    /// Empty for a mute.
    pub key: AlarmKey,
}
