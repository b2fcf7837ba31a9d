//! Parses finite durations such as `30s` or `90d` into seconds.

use rookery_engine::domain::amount::{self, TIME_UNITS};
use rookery_engine::domain::device_call::TIMEOUT_MAX_S;
use rookery_engine::domain::device_command::LIFETIME_MAX_S;

/// An invalid duration. Holds a description of the accepted values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("must be a whole number of s, m, h or d {0}")]
pub struct WrongPeriod(&'static str);

fn parse(text: &str) -> Option<u32> {
    amount::parse(text, &TIME_UNITS, 1)?.try_into().ok()
}

/// Any duration, including 0.
pub fn any(text: &str) -> Result<u32, WrongPeriod> {
    parse(text).ok_or(WrongPeriod("such as 30s or 7d"))
}

/// A token lifetime. Rejects 0, which the API would interpret as "never expires".
pub fn lifetime(text: &str) -> Result<u32, WrongPeriod> {
    parse(text).filter(|seconds| *seconds > 0).ok_or(WrongPeriod("such as 90d, at least 1s"))
}

/// The deadline of a command.
pub fn deadline(text: &str) -> Result<u32, WrongPeriod> {
    parse(text).filter(|seconds| (1..=LIFETIME_MAX_S).contains(seconds)).ok_or(WrongPeriod("from 1s to 30d"))
}

/// The timeout of a call.
pub fn call(text: &str) -> Result<u32, WrongPeriod> {
    parse(text).filter(|seconds| (1..=TIMEOUT_MAX_S).contains(seconds)).ok_or(WrongPeriod("from 1s to 25s"))
}

/// The `mailbox` of a registry: a deadline, or 0 for none.
pub fn mailbox(text: &str) -> Result<u32, WrongPeriod> {
    parse(text).filter(|seconds| *seconds <= LIFETIME_MAX_S).ok_or(WrongPeriod("up to 30d such as 24h, or 0"))
}

/// The duration of a client trace.
///
/// # Errors
/// [`WrongPeriod`].
pub fn trace(text: &str) -> Result<u32, WrongPeriod> {
    parse(text).filter(|seconds| (1..=3600).contains(seconds)).ok_or(WrongPeriod("from 1s to 1h"))
}

/// Formats a duration in its largest unit, rounded down: `2h`.
pub fn roughly(seconds: u64) -> String {
    match seconds {
        0..60 => format!("{seconds}s"),
        60..3600 => format!("{}m", seconds / 60),
        3600..86_400 => format!("{}h", seconds / 3600),
        _ => format!("{}d", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_has_its_range() {
        assert_eq!(
            [any("0"), lifetime("90d"), deadline("30d"), mailbox("0")],
            [0, 7_776_000, 2_592_000, 0].map(Ok)
        );
        for wrong in
            [any("unlimited"), any("1.5h"), lifetime("0"), deadline("0s"), deadline("31d"), mailbox("721h")]
        {
            assert!(wrong.is_err());
        }
    }

    #[test]
    fn a_rough_time_has_one_unit() {
        assert_eq!([0, 59, 60, 7300, 86_400].map(roughly), ["0s", "59s", "1m", "2h", "1d"]);
    }
}
