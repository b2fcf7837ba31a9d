//! The registry setting `silent_after`: how long a device may publish nothing before it counts as silent.
//!
//! The syntax is a comma-separated list of `[KEY=VALUE:]DURATION`, such as `2h, role=meter:26h, role=button:never`.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use smol_str::SmolStr;

use super::amount::{self, TIME_UNITS, time_text};
use super::labels::{LabelError, Labels};

/// The keyword for no threshold. On its own, it is the text of [`SilentAfter::OFF`].
pub const NEVER: &str = "never";

const ENTRIES_MAX: usize = 16;
const THRESHOLD_MIN_S: u32 = 10;
const THRESHOLD_MAX_S: u32 = 365 * 86_400;

/// The maximum length of an entry that an error quotes.
const QUOTED_CHARACTERS_MAX: usize = 140;

/// The thresholds of a registry's devices. Values are normalized: the order of entries and the units of durations do
/// not matter, and all lists without a finite duration equal [`Self::OFF`].
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct SilentAfter(Option<Arc<Entries>>);

/// At least one limit is finite.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Entries {
    /// For devices that match no entry of `by_label`.
    default: SilenceLimit,
    /// By label key and value.
    by_label: BTreeMap<(SmolStr, SmolStr), SilenceLimit>,
}

/// Ordered by length, so `Never` must be the last variant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum SilenceLimit {
    Seconds(u32),
    Never,
}

/// Why a text is not a valid `silent_after`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SilentAfterError {
    #[error("must be a list such as 2h,role=meter:26h without empty entries, or never")]
    EmptyEntry,
    #[error("must have at most {ENTRIES_MAX} entries (got {entries})")]
    TooMany { entries: usize },
    #[error("entry {entry:?} must have the form DURATION or KEY=VALUE:DURATION")]
    Form { entry: String },
    #[error("duration {duration:?} must be never, or a whole number of s, m, h or d from 10s to 365d")]
    Duration { duration: String },
    #[error("label {0}")]
    Label(#[from] LabelError),
    #[error("must have at most one entry without a label")]
    RepeatedDefault,
    #[error("must have at most one entry for the label {key}={value}")]
    RepeatedLabel { key: SmolStr, value: SmolStr },
}

impl SilentAfter {
    /// No device has a threshold. This is the default.
    pub const OFF: Self = Self(None);

    /// Whether no device can have a threshold.
    pub fn is_off(&self) -> bool {
        self.0.is_none()
    }

    /// The threshold of a device with these labels; `None` means never. This is the longest duration among the entries
    /// that match a label, or else that of the entry without a label.
    pub fn threshold_s(&self, labels: &Labels) -> Option<u32> {
        let entries = self.0.as_deref()?;
        let matching =
            entries.by_label.iter().filter(|((key, value), _)| labels.get(key) == Some(value.as_str()));
        match matching.map(|(_, limit)| *limit).max().unwrap_or(entries.default) {
            SilenceLimit::Seconds(seconds) => Some(seconds),
            SilenceLimit::Never => None,
        }
    }
}

impl FromStr for SilentAfter {
    type Err = SilentAfterError;

    fn from_str(text: &str) -> Result<Self, SilentAfterError> {
        let entries = text.split(',').count();
        if entries > ENTRIES_MAX {
            return Err(SilentAfterError::TooMany { entries });
        }
        let (mut default, mut by_label) = (None, BTreeMap::new());
        for entry in text.split(',').map(str::trim) {
            if entry.is_empty() {
                return Err(SilentAfterError::EmptyEntry);
            }
            if !entry.contains(['=', ':']) {
                if default.replace(SilenceLimit::parse(entry)?).is_some() {
                    return Err(SilentAfterError::RepeatedDefault);
                }
                continue;
            }
            let malformed = || SilentAfterError::Form { entry: quoted(entry) };
            // Label values can contain colons.
            let (label, duration) = entry.rsplit_once(':').ok_or_else(malformed)?;
            let (key, value) = label.split_once('=').ok_or_else(malformed)?;
            Labels::parse([(key, value)])?;
            let limit = SilenceLimit::parse(duration.trim_start())?;
            if by_label.insert((SmolStr::new(key), SmolStr::new(value)), limit).is_some() {
                return Err(SilentAfterError::RepeatedLabel { key: key.into(), value: value.into() });
            }
        }
        let default = default.unwrap_or(SilenceLimit::Never);
        let is_on = by_label.values().chain([&default]).any(|limit| *limit != SilenceLimit::Never);
        Ok(Self(is_on.then(|| Arc::new(Entries { default, by_label }))))
    }
}

/// The canonical text. Snapshots store this text and the state hash covers it, so it must not change between releases.
impl fmt::Display for SilentAfter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(entries) = &self.0 else { return f.write_str(NEVER) };
        let default = (entries.default != SilenceLimit::Never).then(|| entries.default.to_string());
        let by_label = entries.by_label.iter().map(|((key, value), limit)| format!("{key}={value}:{limit}"));
        f.write_str(&default.into_iter().chain(by_label).collect::<Vec<_>>().join(", "))
    }
}

impl SilenceLimit {
    fn parse(text: &str) -> Result<Self, SilentAfterError> {
        if text.eq_ignore_ascii_case(NEVER) {
            return Ok(Self::Never);
        }
        // The unit is required. Otherwise `role=a:10,800s` would be read as two entries.
        let has_unit = text.ends_with(|last: char| last.is_ascii_alphabetic());
        amount::parse(text, &TIME_UNITS, 1)
            .and_then(|seconds| u32::try_from(seconds).ok())
            .filter(|seconds| has_unit && (THRESHOLD_MIN_S..=THRESHOLD_MAX_S).contains(seconds))
            .map(Self::Seconds)
            .ok_or_else(|| SilentAfterError::Duration { duration: quoted(text) })
    }
}

impl fmt::Display for SilenceLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Seconds(seconds) => f.write_str(&time_text(*seconds)),
            Self::Never => f.write_str(NEVER),
        }
    }
}

fn quoted(text: &str) -> String {
    text.chars().take(QUOTED_CHARACTERS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use proptest::collection::btree_map;
    use proptest::option;
    use proptest::prelude::{prop_assert_eq, proptest};

    use super::*;

    fn parsed(text: &str) -> SilentAfter {
        text.parse().unwrap()
    }

    fn threshold_s(text: &str, labels: &[(&str, &str)]) -> Option<u32> {
        parsed(text).threshold_s(&Labels::parse(labels.iter().copied()).unwrap())
    }

    #[test]
    fn the_longest_matching_entry_wins_over_the_entry_without_a_label() {
        let text = "2h, role=meter:26h, role=button:never, site=lab:10s";
        assert_eq!(threshold_s(text, &[]), Some(7200));
        assert_eq!(threshold_s(text, &[("role", "pump"), ("kind", "meter")]), Some(7200));
        assert_eq!(threshold_s(text, &[("site", "lab")]), Some(10));
        assert_eq!(threshold_s(text, &[("site", "lab"), ("role", "meter")]), Some(26 * 3600));
        assert_eq!(threshold_s(text, &[("site", "lab"), ("role", "button")]), None);
        assert_eq!(threshold_s("role=meter:26h", &[]), None);
    }

    #[test]
    fn label_values_can_be_empty_or_contain_colons() {
        assert_eq!(threshold_s("mac=AA:BB:1m", &[("mac", "AA:BB")]), Some(60));
        assert_eq!(threshold_s("spare=:1m", &[("spare", "")]), Some(60));
        assert_eq!(threshold_s("spare=:1m", &[]), None);
    }

    #[test]
    fn a_list_without_a_finite_duration_is_off() {
        for text in ["never", " Never ", "role=button:never", "never, role=button:never"] {
            assert!(parsed(text).is_off(), "{text}");
            assert_eq!(parsed(text), SilentAfter::default(), "{text}");
        }
        assert!(!parsed("never, role=meter:1h").is_off());
    }

    #[test]
    fn the_canonical_text_is_stable() {
        for (text, canonical) in [
            ("role=meter:1560min,role=button: NEVER ,7200s", "2h, role=button:never, role=meter:26h"),
            ("never,b=1:24h,a=2:90s,a=1:600s", "a=1:10m, a=2:90s, b=1:1d"),
            ("365d", "365d"),
            ("a=1:never", "never"),
        ] {
            assert_eq!(parsed(text).to_string(), canonical);
        }
    }

    #[test]
    fn errors_name_the_cause() {
        let entries = |count: usize| (0..count).map(|it| format!("k={it}:1h")).collect::<Vec<_>>().join(",");
        assert!(!parsed(&entries(16)).is_off());
        for (text, cause) in [
            ("", "without empty entries"),
            ("2h,", "without empty entries"),
            (entries(17).as_str(), "at most 16 entries (got 17)"),
            ("role=meter", "entry \"role=meter\" must have the form"),
            ("meter:2h", "entry \"meter:2h\" must have the form"),
            ("9s", "duration \"9s\" must be never, or"),
            ("366d", "duration \"366d\""),
            ("4294967306s", "duration \"4294967306s\""),
            ("1.5h", "duration \"1.5h\""),
            ("0", "duration \"0\""),
            ("role=a:10,800s", "duration \"10\""),
            ("role=a:", "duration \"\""),
            ("Role=a:1h", "label key \"Role\""),
            ("role=a b:1h", "label value \"a b\""),
            ("never,2h", "at most one entry without a label"),
            ("role=a:1h,role=a:2h", "at most one entry for the label role=a"),
        ] {
            let error = text.parse::<SilentAfter>().unwrap_err().to_string();
            assert!(error.contains(cause), "{text}: {error}");
        }
        assert!("é".repeat(10_000).parse::<SilentAfter>().unwrap_err().to_string().len() < 400);
    }

    proptest! {
        #[test]
        fn any_valid_list_round_trips_in_any_order_and_selects_the_longest_match(
            default in option::of(10_u32..=31_536_000),
            by_label in btree_map(("[abc]", "[x:]{0,2}"), option::of(10_u32..=31_536_000), 0..16),
            labels in btree_map("[abc]", "[x:]{0,2}", 0..3),
            rotation in 0_usize..16,
        ) {
            let duration = |seconds: Option<u32>| seconds.map_or_else(|| NEVER.to_owned(), |it| format!("{it}s"));
            let mut entries = vec![duration(default)];
            entries.extend(by_label.iter().map(|((key, value), it)| format!("{key}={value}:{}", duration(*it))));
            let setting = parsed(&entries.join(","));
            prop_assert_eq!(&parsed(&setting.to_string()), &setting);

            let rotation = rotation % entries.len();
            entries.rotate_left(rotation);
            entries.reverse();
            prop_assert_eq!(&parsed(&entries.join(" , ")), &setting);

            let matching: Vec<Option<u32>> =
                labels.iter().filter_map(|(key, value)| by_label.get(&(key.clone(), value.clone())).copied()).collect();
            let expected = if matching.is_empty() {
                default
            } else if matching.contains(&None) {
                None
            } else {
                matching.into_iter().flatten().max()
            };
            prop_assert_eq!(setting.threshold_s(&Labels::parse(labels).unwrap()), expected);
        }
    }
}
