//! Parses `session_expiry`, `device_queue` and `backend_queue` from flags and fleet files.

use clap::Args;
use rookery_engine::domain::amount::{self, AUTO, BYTE_UNITS, FOREVER_S, TIME_UNITS, UNLIMITED};
use rookery_engine::domain::queue::{QueueLimits, WEEK_S};
use rookery_proto::rookery::fleet::v1 as pb;

/// The keys of a queue's limits.
pub const LIMIT_KEYS: [&str; 3] = ["messages", "bytes", "age"];

/// Persistent session settings. `None` means not specified.
#[derive(Args, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GivenSessionSettings {
    /// Maximum time to keep an offline persistent session and its queue, such as 12h. New registries and brokers use
    /// 7d. 0 disables persistent sessions and deletes existing ones
    #[arg(help_heading = "Persistent sessions", long = "session-expiry", value_name = "TIME", value_parser = seconds)]
    pub expiry_s: Option<u32>,
    /// Queue limits for each session of a device or broker client, such as messages=1000,bytes=64MiB,age=1d; when full,
    /// the oldest message is dropped. Each defaults to auto, which keeps messages while the disk has room
    #[arg(help_heading = "Persistent sessions", long, value_name = "KEY=VALUE,...", value_parser = limits)]
    pub device_queue: Option<pb::QueueLimits>,
    /// The same for each session of a registry's backend, and for shared subscriptions
    #[arg(help_heading = "Persistent sessions", long, value_name = "KEY=VALUE,...", value_parser = limits)]
    pub backend_queue: Option<pb::QueueLimits>,
}

/// An invalid session setting.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SettingError {
    /// Invalid `session_expiry`.
    #[error("must be a whole number of s, m, h or d such as 12h or 7d, or 0, or unlimited")]
    Expiry,
    #[error("must be a whole number of s, m, h or d such as 12h or 7d, at least 1s, or unlimited, or auto")]
    Age,
    #[error("must be a whole number of bytes, KiB, MiB or GiB such as 16MiB, at least 1, or auto")]
    Bytes,
    #[error("must be a positive integer, or unlimited, or auto")]
    Messages,
    /// A queue limit flag has a malformed, unknown or repeated key.
    #[error("must list messages, bytes or age, each at most once, such as messages=1000,bytes=16MiB,age=7d")]
    Keys,
    /// An invalid value in a queue limit flag, with its key.
    #[error("{0} {1}")]
    Part(String, Box<Self>),
}

/// Parses a duration such as `7d` or `unlimited` into seconds.
///
/// # Errors
/// [`SettingError::Expiry`].
pub fn seconds(text: &str) -> Result<u32, SettingError> {
    if text.trim().eq_ignore_ascii_case(UNLIMITED) {
        return Ok(FOREVER_S);
    }
    amount::parse(text, &TIME_UNITS, 1)
        .and_then(|seconds| seconds.try_into().ok())
        .ok_or(SettingError::Expiry)
}

/// Sets the limit with one of the [`LIMIT_KEYS`].
///
/// # Errors
/// If the value is invalid, or the key is unknown or repeated.
pub fn set_limit(limits: &mut pb::QueueLimits, key: &str, text: &str) -> Result<(), SettingError> {
    // Reject 0, which users could mean as either "nothing" or "no limit".
    let positive = |units| amount::parse(text, units, 1).filter(|number| *number > 0);
    let (is_given, is_auto) = match key {
        "messages" => (limits.messages.is_some(), &mut limits.auto_messages),
        "bytes" => (limits.bytes.is_some(), &mut limits.auto_bytes),
        "age" => (limits.age_s.is_some(), &mut limits.auto_age),
        _ => return Err(SettingError::Keys),
    };
    match key {
        _ if is_given || is_auto.is_some() => return Err(SettingError::Keys),
        _ if text.trim().eq_ignore_ascii_case(AUTO) => *is_auto = Some(true),
        "messages" => {
            let unlimited = text.trim().eq_ignore_ascii_case(UNLIMITED).then_some(0);
            limits.messages = Some(unlimited.or_else(|| positive(&[])).ok_or(SettingError::Messages)?);
        }
        "bytes" => {
            limits.bytes = Some(positive(&BYTE_UNITS).ok_or(SettingError::Bytes)?);
        }
        _ => limits.age_s = Some(seconds(text).ok().filter(|age| *age > 0).ok_or(SettingError::Age)?),
    }
    Ok(())
}

fn limits(text: &str) -> Result<pb::QueueLimits, SettingError> {
    let mut limits = pb::QueueLimits::default();
    for part in text.split(',') {
        let (key, value) = part.split_once('=').ok_or(SettingError::Keys)?;
        set_limit(&mut limits, key.trim(), value).map_err(|error| match error {
            SettingError::Keys => error,
            _ => SettingError::Part(key.trim().to_owned(), Box::new(error)),
        })?;
    }
    Ok(limits)
}

impl GivenSessionSettings {
    /// Settings that specify only the session expiry.
    pub fn expiring(expiry_s: u32) -> Self {
        Self { expiry_s: Some(expiry_s), ..Self::default() }
    }

    /// Unsets the values that equal the defaults of a new registry or broker. A server that sets no `auto_` flag
    /// reports the defaults as numbers.
    #[must_use]
    pub fn without_defaults(self) -> Self {
        let differing = |given: Option<pb::QueueLimits>, usual: QueueLimits| {
            let pb::QueueLimits { messages, bytes, age_s, auto_messages, auto_bytes, auto_age } = given?;
            let limits = pb::QueueLimits {
                messages: messages
                    .filter(|it| auto_messages.is_some() || *it != usual.messages_max.unwrap_or(0)),
                bytes: bytes.filter(|it| auto_bytes.is_some() || *it != usual.bytes_max),
                age_s: age_s.filter(|it| auto_age.is_some() || *it != usual.age_max_s),
                ..pb::QueueLimits::default()
            };
            (limits != pb::QueueLimits::default()).then_some(limits)
        };
        Self {
            expiry_s: self.expiry_s.filter(|it| *it != WEEK_S),
            device_queue: differing(self.device_queue, QueueLimits::DEVICE),
            backend_queue: differing(self.backend_queue, QueueLimits::BACKEND),
        }
    }
}

#[cfg(test)]
mod tests {
    use rookery_engine::domain::amount::time_text;

    use super::*;

    #[test]
    fn a_time_reads_back_as_it_was_written() {
        for text in ["0", "1s", "90s", "30m", "36h", "7d", "unlimited"] {
            assert_eq!(time_text(seconds(text).unwrap()), text);
        }
        assert_eq!(["3600", " 60 min ", "1H"].map(|text| seconds(text).unwrap()), [3600; 3]);
        for wrong in ["", "d", "-1", "1.5h", "1,5h", "7 days", "1d12h", "500ms", "49711d", "неделя"] {
            assert_eq!(seconds(wrong), Err(SettingError::Expiry), "{wrong}");
        }
    }

    #[test]
    fn limits_are_any_of_three_keys() {
        let all = pb::QueueLimits {
            messages: Some(0),
            bytes: Some(16 << 20),
            age_s: Some(43_200),
            ..Default::default()
        };
        assert_eq!(limits("messages=unlimited, bytes=16 MiB,age=12h"), Ok(all));
        assert_eq!(limits("messages=5"), Ok(pb::QueueLimits { messages: Some(5), ..Default::default() }));
        assert_eq!(
            limits("bytes=Auto"),
            Ok(pb::QueueLimits { auto_bytes: Some(true), ..Default::default() })
        );
        for wrong in ["", "100", "size=1", "size=auto", "age=auto,age=1s", "age=1s,age=2s", "messages=65,536"]
        {
            assert_eq!(limits(wrong), Err(SettingError::Keys), "{wrong}");
        }
        for wrong in ["messages=0", "messages=1k", "bytes=0", "bytes=16MB", "bytes=unlimited", "age=0"] {
            let key = wrong.split('=').next().unwrap();
            assert!(limits(wrong).unwrap_err().to_string().starts_with(&format!("{key} must be")), "{wrong}");
        }
    }
}
