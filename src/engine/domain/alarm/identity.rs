//! What tells alarms apart: keys, labels and IDs.

use std::fmt;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Serialize, Serializer};
use smol_str::{SmolStr, format_smolstr};

use super::{Alarm, AlarmState};
use crate::domain::id::DeviceId;
use crate::domain::stable_hash::stable_hash;
use crate::domain::timestamp::Timestamp;

/// The longest key, and the longest value of a label.
const TEXT_BYTES_MAX: usize = 64;
/// What a longer key keeps in front of `~` and its hash of 16 digits.
const KEY_PREFIX_BYTES: usize = TEXT_BYTES_MAX - 17;
pub const ALARM_LABELS_MAX: usize = 8;
/// The labels that every alert in Alertmanager has already.
pub const RESERVED_LABELS: [&str; 5] = ["alertname", "severity", "registry_id", "device_id", "key"];

/// Separates the alarms that one device has under one rule, such as those of its probes.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Default)]
pub struct AlarmKey(SmolStr);

impl AlarmKey {
    /// A long text is replaced by its beginning and its hash.
    pub fn new(text: &str) -> Self {
        if text.len() <= TEXT_BYTES_MAX {
            return Self(text.into());
        }
        let prefix = &text[..text.floor_char_boundary(KEY_PREFIX_BYTES)];
        Self(format_smolstr!("{prefix}~{:016x}", stable_hash(text.bytes())))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl fmt::Display for AlarmKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

/// The labels of an alarm, sorted by name. They never change, so all its events can be routed alike.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AlarmLabels(Option<Arc<[(SmolStr, SmolStr)]>>);

impl AlarmLabels {
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().flat_map(|labels| labels.iter()).map(|(name, value)| (name.as_str(), value.as_str()))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// The memory of the labels.
    pub fn bytes(&self) -> u64 {
        self.iter().map(|(name, value)| (size_of::<[SmolStr; 2]>() + name.len() + value.len()) as u64).sum()
    }
}

/// Cuts long values.
impl FromIterator<(SmolStr, SmolStr)> for AlarmLabels {
    fn from_iter<I: IntoIterator<Item = (SmolStr, SmolStr)>>(labels: I) -> Self {
        let cut = |value: &str| SmolStr::new(&value[..value.floor_char_boundary(TEXT_BYTES_MAX)]);
        let mut labels: Vec<_> = labels.into_iter().map(|(name, value)| (name, cut(&value))).collect();
        labels.sort();
        Self((!labels.is_empty()).then(|| labels.into()))
    }
}

impl Serialize for AlarmLabels {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.iter())
    }
}

/// Identifies an alarm from `raised` to `cleared`. A pending or muted alarm has an ID of its own until it is raised.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AlarmId {
    pub device: DeviceId,
    pub key: AlarmKey,
    /// The phase, a hash of the rule's name, and the time.
    head: [u8; 13],
}

impl AlarmId {
    /// `name` is that of the rule.
    pub fn of(name: &str, device: &DeviceId, key: &AlarmKey, alarm: &Alarm) -> Self {
        let mut id = Self::of_active(name, device, key, alarm.raised_time().unwrap_or(alarm.start));
        id.head[0] = match alarm.state() {
            AlarmState::Raised | AlarmState::Acknowledged => 0,
            AlarmState::Pending => 1,
            AlarmState::Muted => 2,
        };
        id
    }

    pub(super) fn of_active(name: &str, device: &DeviceId, key: &AlarmKey, raised_at: Timestamp) -> Self {
        let (mut head, hash) = ([0; 13], stable_hash(name.bytes()));
        head[1..5].copy_from_slice(&((hash ^ (hash >> 32)) as u32).to_be_bytes());
        head[5..].copy_from_slice(&raised_at.nanoseconds.to_be_bytes());
        Self { device: device.clone(), key: key.clone(), head }
    }

    /// The inverse of [`fmt::Display`].
    pub fn parse(text: &str) -> Option<Self> {
        let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        let (head, rest) = bytes.split_first_chunk()?;
        let (device, key) = str::from_utf8(rest).ok()?.split_once('/')?;
        Some(Self { device: DeviceId::new(device), key: AlarmKey::new(key), head: *head })
    }
}

impl fmt::Display for AlarmId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts: [&[u8]; 4] =
            [&self.head, self.device.as_str().as_bytes(), b"/", self.key.as_str().as_bytes()];
        f.write_str(&URL_SAFE_NO_PAD.encode(parts.concat()))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop_assert, prop_assert_eq, prop_assert_ne, proptest};

    use super::*;

    proptest! {
        #[test]
        fn keys_stay_apart_and_ids_read_back(text in ".{0,90}", nanoseconds in any::<u64>()) {
            let (key, device) = (AlarmKey::new(&text), DeviceId::new("AA:BB"));
            prop_assert!(key.as_str().len() <= TEXT_BYTES_MAX);
            prop_assert_eq!(&AlarmKey::new(key.as_str()), &key);
            prop_assert_ne!(&AlarmKey::new(&(text + "x")), &key);
            let id = |name| AlarmId::of_active(name, &device, &key, Timestamp::from_nanoseconds(nanoseconds));
            prop_assert_eq!(AlarmId::parse(&id("hot").to_string()), Some(id("hot")));
            prop_assert_ne!(id("hot"), id("cold"));
        }
    }

    #[test]
    fn labels_are_sorted_and_cut_between_characters() {
        let long = format!("a{}", "é".repeat(40));
        let labels: AlarmLabels =
            [("b".into(), long.as_str().into()), ("a".into(), "".into())].into_iter().collect();
        assert_eq!(labels.iter().collect::<Vec<_>>(), [("a", ""), ("b", &long[..63])]);
    }
}
