//! The configured limits of a queue, and the range in which the limits in force then lie.

use super::QueueLimits;

/// One limit of a session's queue, as an operator sets it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum LimitSetting<T> {
    /// The limit follows the free disk space or the session expiry.
    #[default]
    Auto,
    Exact(T),
}

impl<T> LimitSetting<T> {
    /// The value, unless the limit is `auto`.
    pub fn exact(self) -> Option<T> {
        match self {
            Self::Auto => None,
            Self::Exact(value) => Some(value),
        }
    }
}

/// The setting `device_queue` or `backend_queue`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct QueueSettings {
    /// `Exact(None)` means unlimited.
    pub messages_max: LimitSetting<Option<u64>>,
    pub bytes_max: LimitSetting<u64>,
    pub age_max_s: LimitSetting<u32>,
}

impl QueueSettings {
    pub const AUTO: Self = Self {
        messages_max: LimitSetting::Auto,
        bytes_max: LimitSetting::Auto,
        age_max_s: LimitSetting::Auto,
    };

    /// The limits with the value of `guaranteed` in place of each `auto`, as they apply before format 11.
    pub fn or(self, guaranteed: QueueLimits) -> QueueLimits {
        QueueLimits {
            messages_max: self.messages_max.exact().unwrap_or(guaranteed.messages_max),
            bytes_max: self.bytes_max.exact().unwrap_or(guaranteed.bytes_max),
            age_max_s: self.age_max_s.exact().unwrap_or(guaranteed.age_max_s),
        }
    }

    /// The policy of a queue that keeps at least `guaranteed`, and whose session may be offline for `expiry_s`.
    pub fn policy(self, guaranteed: QueueLimits, expiry_s: u32) -> QueuePolicy {
        let age_max_s = guaranteed.age_max_s.max(expiry_s);
        let ceiling = self.or(QueueLimits { age_max_s, ..QueueLimits::UNLIMITED });
        match self.bytes_max {
            LimitSetting::Auto => {
                QueuePolicy { floor: self.or(QueueLimits { age_max_s, ..guaranteed }), ceiling }
            }
            LimitSetting::Exact(_) => QueuePolicy::exactly(ceiling),
        }
    }
}

/// The range of a queue's limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct QueuePolicy {
    /// What the queue keeps even if its space is short of disk.
    pub floor: QueueLimits,
    /// What the queue keeps while there is room.
    pub ceiling: QueueLimits,
}

impl QueuePolicy {
    /// Limits that do not depend on the disk.
    pub const fn exactly(limits: QueueLimits) -> Self {
        Self { floor: limits, ceiling: limits }
    }

    /// Whether the queue is trimmed when its space is short of disk.
    pub fn is_auto(self) -> bool {
        self.floor != self.ceiling
    }

    /// Whether no number of bytes makes the queue drop a message.
    pub fn is_unbounded(self) -> bool {
        self.floor.bytes_max == QueueLimits::UNLIMITED.bytes_max
    }

    /// The limits while queues are trimmed to `level_bytes`.
    pub fn at_level(self, level_bytes: u64) -> QueueLimits {
        if level_bytes <= self.floor.bytes_max {
            self.floor
        } else {
            QueueLimits { bytes_max: level_bytes.min(self.ceiling.bytes_max), ..self.ceiling }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::LimitSetting::Exact;
    use super::*;
    use crate::domain::queue::WEEK_S;

    #[test]
    fn an_auto_queue_is_unlimited_with_room_and_never_below_its_guarantee() {
        let policy = QueueSettings::AUTO.policy(QueueLimits::DEVICE, 60);
        assert_eq!(policy.ceiling, QueueLimits { age_max_s: WEEK_S, ..QueueLimits::UNLIMITED });
        assert_eq!(policy.at_level(0), QueueLimits::DEVICE);
        assert_eq!(policy.at_level(1 << 30), QueueLimits { bytes_max: 1 << 30, ..policy.ceiling });
        assert!(policy.is_auto() && !policy.is_unbounded());
        assert_eq!(QueueSettings::AUTO.policy(QueueLimits::DEVICE, 4 * WEEK_S).floor.age_max_s, 4 * WEEK_S);
    }

    #[test]
    fn a_stated_limit_is_exact_at_any_level() {
        let of_bytes = QueueSettings { bytes_max: Exact(64 << 20), ..QueueSettings::AUTO };
        let of_others =
            QueueSettings { messages_max: Exact(Some(100_000)), age_max_s: Exact(5), ..QueueSettings::AUTO };
        for level_bytes in [0, 32 << 20, u64::MAX] {
            let limits = of_bytes.policy(QueueLimits::DEVICE, 0).at_level(level_bytes);
            assert_eq!((limits.messages_max, limits.bytes_max), (None, 64 << 20));
            let limits = of_others.policy(QueueLimits::DEVICE, 4 * WEEK_S).at_level(level_bytes);
            assert_eq!((limits.messages_max, limits.age_max_s), (Some(100_000), 5));
        }
    }
}
