//! Tells a target that is down from one that is slow, or that rejects single messages.

use std::time::Duration;

use tokio::time::Instant;

/// A failing output is stalled once it has finished no message for this long.
const STALLED_AFTER: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    /// The output last finished a message, or started, at this time.
    Delivering(Instant),
    /// The output may borrow no memory until it finishes a message.
    Stalled,
}

impl Progress {
    #[must_use]
    pub fn next(self, has_finished_messages: bool, is_failing: bool, now: Instant) -> Self {
        match self {
            _ if has_finished_messages => Self::Delivering(now),
            Self::Delivering(since) if is_failing && since + STALLED_AFTER <= now => Self::Stalled,
            _ => self,
        }
    }

    pub fn may_borrow(self) -> bool {
        matches!(self, Self::Delivering(_))
    }
}
