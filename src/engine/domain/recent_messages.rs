//! The registry setting `recent_messages`: what the nodes remember of each device's last messages.

use std::str::FromStr;

use super::timestamp::Timestamp;

/// The value of the setting, from the least to the most that is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub enum KeptMessages {
    #[default]
    None,
    /// Both directions, but only the payloads that the device sent.
    Reports,
    /// Also the payloads that the device was sent.
    All,
}

/// The text is not a value of [`KeptMessages`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("must be none, reports or all")]
pub struct KeptMessagesError;

impl KeptMessages {
    /// The value in fleet files, in the API and on the command line.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Reports => "reports",
            Self::All => "all",
        }
    }
}

impl FromStr for KeptMessages {
    type Err = KeptMessagesError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        [Self::None, Self::Reports, Self::All]
            .into_iter()
            .find(|it| it.as_str() == text)
            .ok_or(KeptMessagesError)
    }
}

/// The setting as the catalog stores it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct RecentPolicy {
    pub kept: KeptMessages,
    /// When the setting was last lowered or turned on; 0 if that has never happened. A list that was recorded under
    /// another value is void, so a node that was down notices a change even if it has been undone since.
    pub since: Timestamp,
}

impl RecentPolicy {
    pub const OFF: Self = Self { kept: KeptMessages::None, since: Timestamp::from_nanoseconds(0) };

    /// Updates [`Self::since`] after a change at `at`, which has replaced the value `before`.
    pub fn note_change(&mut self, before: KeptMessages, at: Timestamp) {
        if self.kept < before || self.kept > before && before == KeptMessages::None {
            self.since = at.max(Timestamp::from_nanoseconds(self.since.nanoseconds.saturating_add(1)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_change_but_from_reports_to_all_voids_the_lists_even_if_the_clock_stands_still() {
        let (values, at) = (["none", "reports", "all"], Timestamp::from_nanoseconds(7));
        for (before, after) in values.iter().flat_map(|before| values.map(|after| (*before, after))) {
            let mut policy = RecentPolicy { kept: after.parse().unwrap(), since: at };
            policy.note_change(before.parse().unwrap(), at);
            let keeps_lists = before == after || (before, after) == ("reports", "all");
            assert_eq!(policy.since == at, keeps_lists, "from {before} to {after}");
        }
    }
}
