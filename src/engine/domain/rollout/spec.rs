//! The specification of a rollout, and its validation.

use std::fmt;

use bytes::Bytes;
use smol_str::SmolStr;

use crate::domain::amount::{self, TIME_UNITS};
use crate::domain::device_command::{CommandId, LIFETIME_MAX_S, MailboxCommand, PAYLOAD_BYTES_MAX};
use crate::domain::timestamp::Timestamp;

/// The size limit of a rollout file, and therefore of a patch.
pub const FILE_BYTES_MAX: usize = 128 * 1024;
/// The entry of `waves` that waits for approval.
pub const PAUSE: &str = "pause";

pub(super) const NAME_CHARACTERS_MAX: usize = 63;
const WAVES_MAX: usize = 20;
const DAY_S: u32 = 24 * 60 * 60;
const EXPIRES_MAX_S: u32 = 365 * DAY_S;
const PARALLEL_MAX: u32 = 1_000_000;
/// Ending a rollout cancels the commands of all started devices in one log entry, so their number is limited.
const PARALLEL_COMMANDS_MAX: u32 = 10_000;
/// 100%, in hundredths of a percent.
const WHOLE: u32 = 10_000;

/// An invalid key of a rollout.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{key}: {rule}")]
pub struct RolloutSpecError {
    /// The key in a rollout file, such as `waves[1]` or `command.payload`.
    pub key: String,
    pub rule: String,
}

fn invalid<T>(key: impl Into<String>, rule: impl Into<String>) -> Result<T, RolloutSpecError> {
    Err(RolloutSpecError { key: key.into(), rule: rule.into() })
}

/// A number of devices, or a share of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Portion {
    Count(u64),
    /// In hundredths of a percent.
    Share(u32),
}

impl Portion {
    /// 100%.
    pub const ALL: Self = Self::Share(WHOLE);

    /// Parses `5`, `10%` or `0.25%`.
    pub fn parse(text: &str) -> Option<Self> {
        let Some(percent) = text.trim().strip_suffix('%') else {
            return amount::parse(text, &[], 1).map(Self::Count);
        };
        let (whole, fraction) = percent.trim_end().split_once('.').unwrap_or((percent.trim_end(), ""));
        let digits = format!("{whole}{fraction:0<2}");
        let is_number =
            !whole.is_empty() && fraction.len() <= 2 && digits.bytes().all(|it| it.is_ascii_digit());
        digits.parse().ok().filter(|share| is_number && *share <= WHOLE).map(Self::Share)
    }

    /// The number of devices out of `total`, rounded up.
    pub fn of(self, total: u64) -> u64 {
        match self {
            Self::Count(count) => count,
            Self::Share(share) => total.saturating_mul(share.into()).div_ceil(WHOLE.into()),
        }
    }

    /// Whether `count` out of `total` is more than this portion. Does not round.
    pub fn is_exceeded(self, count: u64, total: u64) -> bool {
        match self {
            Self::Count(max) => count > max,
            Self::Share(share) => count.saturating_mul(WHOLE.into()) > total.saturating_mul(share.into()),
        }
    }

    /// A count and a share cannot be compared before the devices are counted, so either may follow the other.
    fn may_follow(self, earlier: Self) -> bool {
        match (earlier, self) {
            (Self::Count(earlier), Self::Count(later)) => earlier < later,
            (Self::Share(earlier), Self::Share(later)) => earlier < later,
            _ => earlier != Self::ALL,
        }
    }
}

impl fmt::Display for Portion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Count(count) => write!(f, "{count}"),
            Self::Share(share) => write!(f, "{}%", f64::from(*share) / 100.0),
        }
    }
}

/// One wave of a specification.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WaveSpec {
    /// The devices of this wave and all earlier ones.
    pub size: Portion,
    /// Whether the rollout pauses before this wave.
    pub needs_approval: bool,
}

/// The change that a rollout makes to each device.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RolloutPayload {
    /// A merge patch for a part of the twin. `patch` is normalized JSON.
    Patch {
        part: SmolStr,
        patch: String,
    },
    Command(CommandTemplate),
}

/// The command that a rollout sends.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CommandTemplate {
    pub payload: Bytes,
    /// May be empty.
    pub subtopic: SmolStr,
    /// May be empty.
    pub key: SmolStr,
    pub expects_reply: bool,
    /// 0 means no limit.
    pub attempts_max: u32,
}

impl CommandTemplate {
    /// One device's copy.
    pub fn command(&self, id: CommandId, created_at: Timestamp, lifetime_s: u32) -> MailboxCommand {
        MailboxCommand {
            subtopic: (!self.subtopic.is_empty()).then(|| self.subtopic.as_str().into()),
            key: self.key.as_str().into(),
            expects_reply: self.expects_reply,
            attempts_max: self.attempts_max,
            ..MailboxCommand::new(id, self.payload.clone(), created_at, lifetime_s)
        }
    }
}

/// What a rollout does. An empty expression selects the default.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RolloutSpec {
    /// The key `where`.
    pub selector: String,
    pub payload: RolloutPayload,
    pub done_when: String,
    pub failed_when: String,
    /// Never empty.
    pub waves: Vec<WaveSpec>,
    pub parallel: u32,
    pub timeout_s: u32,
    pub watch_s: u32,
    pub failures_max: Portion,
    pub expires_s: u32,
    pub keep_open: bool,
    pub immediate: bool,
    /// Whether this is a bulk change, which acts like a loop over the devices that match now.
    pub bulk: bool,
}

impl RolloutSpec {
    /// A specification with the defaults.
    pub fn new(payload: RolloutPayload, immediate: bool) -> Self {
        let usual = [Portion::Count(1), Portion::Share(WHOLE / 10), Portion::ALL];
        let sizes = if immediate { &[Portion::ALL][..] } else { &usual };
        Self {
            selector: String::new(),
            payload,
            done_when: String::new(),
            failed_when: String::new(),
            waves: sizes.iter().map(|size| WaveSpec { size: *size, needs_approval: false }).collect(),
            parallel: 1000,
            timeout_s: 60 * 60,
            watch_s: 10 * 60,
            failures_max: Portion::Share(WHOLE / 100),
            expires_s: 30 * DAY_S,
            keep_open: false,
            immediate,
            bulk: false,
        }
    }

    /// The specification of a bulk change. A command ends when a single command would expire.
    pub fn bulk_change(payload: RolloutPayload, expires_s: Option<u32>) -> Self {
        let is_patch = matches!(payload, RolloutPayload::Patch { .. });
        let usual = Self::new(payload, true);
        let expires_s = expires_s.unwrap_or(if is_patch { usual.expires_s } else { usual.timeout_s });
        Self {
            timeout_s: if is_patch { usual.timeout_s } else { expires_s },
            watch_s: 0,
            failures_max: Portion::ALL,
            expires_s,
            immediate: is_patch,
            bulk: true,
            ..usual
        }
    }

    /// Whether both rollouts use the same part or command subtopic, so that a device takes them oldest first.
    pub fn has_target_of(&self, other: &Self) -> bool {
        match (&self.payload, &other.payload) {
            (RolloutPayload::Patch { part, .. }, RolloutPayload::Patch { part: other, .. }) => part == other,
            (RolloutPayload::Command(one), RolloutPayload::Command(other)) => one.subtopic == other.subtopic,
            _ => false,
        }
    }

    /// The inverse of [`parse_waves`].
    pub fn wave_entries(&self) -> Vec<String> {
        let entries =
            |wave: &WaveSpec| [wave.needs_approval.then(|| PAUSE.to_owned()), Some(wave.size.to_string())];
        self.waves.iter().flat_map(entries).flatten().collect()
    }

    /// Checks the ranges, and the rules that involve several keys. Does not check expressions and topics.
    ///
    /// # Errors
    /// The first invalid key.
    pub fn check(&self) -> Result<(), RolloutSpecError> {
        for (key, seconds, min_s, max_s) in [
            ("timeout", self.timeout_s, 1, LIFETIME_MAX_S),
            ("watch", self.watch_s, 0, LIFETIME_MAX_S),
            ("expires", self.expires_s, 1, EXPIRES_MAX_S),
        ] {
            if !(min_s..=max_s).contains(&seconds) {
                let [min, max, given] = [min_s, max_s, seconds].map(duration_text);
                return invalid(key, format!("must be from {min} to {max} (got {given:?})"));
            }
        }
        if self.bulk {
            self.check_bulk_change()?;
        }
        let parallel_max = match &self.payload {
            RolloutPayload::Patch { patch, .. } => self.check_patch(patch).map(|()| PARALLEL_MAX)?,
            RolloutPayload::Command(command) => {
                self.check_command(command).map(|()| PARALLEL_COMMANDS_MAX)?
            }
        };
        if !(1..=parallel_max).contains(&self.parallel) {
            return invalid("parallel", format!("must be from 1 to {parallel_max} (got {})", self.parallel));
        }
        Ok(())
    }

    fn check_bulk_change(&self) -> Result<(), RolloutSpecError> {
        let fixed = Self::bulk_change(self.payload.clone(), Some(self.expires_s));
        let keys = [
            ("done_when", self.done_when == fixed.done_when),
            ("failed_when", self.failed_when == fixed.failed_when),
            ("waves", self.waves == fixed.waves),
            ("parallel", self.parallel == fixed.parallel),
            ("timeout", self.timeout_s == fixed.timeout_s),
            ("watch", self.watch_s == fixed.watch_s),
            ("failures_max", self.failures_max == fixed.failures_max),
            ("keep_open", self.keep_open == fixed.keep_open),
        ];
        match keys.into_iter().find(|(_, is_fixed)| !is_fixed) {
            Some((key, _)) => invalid(key, "cannot be set for a bulk change"),
            None => Ok(()),
        }
    }

    fn check_patch(&self, patch: &str) -> Result<(), RolloutSpecError> {
        if patch.len() > FILE_BYTES_MAX {
            return invalid(
                "config",
                format!("must have at most {FILE_BYTES_MAX} bytes (got {})", patch.len()),
            );
        }
        if !self.immediate {
            return Ok(());
        }
        if self.waves.len() > 1 {
            return invalid("waves", format!("must be one wave with immediate (got {})", self.waves.len()));
        }
        let conditions = [("done_when", &self.done_when), ("failed_when", &self.failed_when)];
        match conditions.into_iter().find(|(_, source)| !source.is_empty()) {
            Some((key, _)) => invalid(key, "cannot be used with immediate, which counts storing as success"),
            None => Ok(()),
        }
    }

    fn check_command(&self, command: &CommandTemplate) -> Result<(), RolloutSpecError> {
        if command.payload.len() > PAYLOAD_BYTES_MAX {
            let rule = format!("must have at most {PAYLOAD_BYTES_MAX} bytes (got {})", command.payload.len());
            return invalid("command.payload", rule);
        }
        if self.immediate {
            return invalid("immediate", "needs config, and cannot be used with command");
        }
        if self.waves.len() > 1 && !command.expects_reply && self.done_when.is_empty() {
            let rule = "needs reply or done_when to run in several waves, because delivery does not prove \
                        success; for one wave, set waves to [100%]";
            return invalid("command", rule);
        }
        Ok(())
    }
}

/// Checks the name of a rollout, which appears in URLs and expressions.
///
/// # Errors
/// [`RolloutSpecError`].
pub fn check_name(name: &str) -> Result<(), RolloutSpecError> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    let starts_well = name.starts_with(|first: char| first.is_ascii_alphanumeric());
    if starts_well && name.len() <= NAME_CHARACTERS_MAX && name.bytes().all(is_allowed) {
        return Ok(());
    }
    let rule = format!(
        "must be 1 to {NAME_CHARACTERS_MAX} letters, digits or ._- and start with a letter or digit (got {})",
        quoted(name)
    );
    invalid("name", rule)
}

/// Parses the entries of `waves`.
///
/// # Errors
/// The first invalid entry.
pub fn parse_waves(entries: &[String]) -> Result<Vec<WaveSpec>, RolloutSpecError> {
    let (mut waves, mut needs_approval) = (Vec::<WaveSpec>::new(), false);
    for (index, entry) in entries.iter().enumerate() {
        let is_last = index + 1 == entries.len();
        let rule = match Portion::parse(entry).filter(|size| size.of(1) > 0) {
            None if entry != PAUSE => {
                "must be a positive number of devices, a percentage up to 100%, or pause"
            }
            None if waves.is_empty() || needs_approval || is_last => "must be between two waves",
            None => {
                needs_approval = true;
                continue;
            }
            Some(size) if !waves.iter().all(|earlier| size.may_follow(earlier.size)) => {
                "must be larger than the earlier waves, because sizes are cumulative"
            }
            Some(size) if is_last && size != Portion::ALL => "must be 100%, because it is the last wave",
            Some(_) if waves.len() == WAVES_MAX => {
                return invalid("waves", format!("must have at most {WAVES_MAX} waves"));
            }
            Some(size) => {
                waves.push(WaveSpec { size, needs_approval: std::mem::take(&mut needs_approval) });
                continue;
            }
        };
        return invalid(format!("waves[{index}]"), format!("{rule} (got {})", quoted(entry)));
    }
    if waves.is_empty() { invalid("waves", "must not be empty") } else { Ok(waves) }
}

/// Parses the key `failures_max`.
///
/// # Errors
/// [`RolloutSpecError`].
pub fn parse_failures_max(text: &str) -> Result<Portion, RolloutSpecError> {
    let rule = || format!("must be a number of devices, or a percentage up to 100% (got {})", quoted(text));
    Portion::parse(text).map_or_else(|| invalid("failures_max", rule()), Ok)
}

/// Parses the duration in `key` into seconds.
///
/// # Errors
/// [`RolloutSpecError`].
pub fn parse_duration(key: &str, text: &str) -> Result<u32, RolloutSpecError> {
    let rule = || format!("must be a whole number of s, m, h or d, such as 10m (got {})", quoted(text));
    let seconds = amount::parse(text, &TIME_UNITS, 1).and_then(|seconds| seconds.try_into().ok());
    seconds.map_or_else(|| invalid(key, rule()), Ok)
}

/// The inverse of [`parse_duration`].
pub fn duration_text(seconds: u32) -> String {
    if seconds == 0 { "0s".to_owned() } else { amount::text(seconds.into(), &TIME_UNITS) }
}

fn quoted(value: &str) -> String {
    format!("{:?}", &value[..value.floor_char_boundary(80)])
}
