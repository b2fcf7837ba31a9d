//! The four kinds of a device or registry topic.

use std::fmt;

/// The third level of a device or registry topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Kind {
    /// Telemetry, from a device to its registry.
    Events,
    /// Telemetry whose last message is stored.
    State,
    /// Commands, from the registry to its devices.
    Commands,
    /// Commands whose last message is stored.
    Config,
}

impl Kind {
    /// Every kind, in the order of the permission matrix.
    pub const ALL: [Self; 4] = [Self::Events, Self::State, Self::Commands, Self::Config];

    /// The level as written in a topic.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Events => "events",
            Self::State => "state",
            Self::Commands => "commands",
            Self::Config => "config",
        }
    }

    /// Parses a topic level. The match is exact, so `Events` and `eventsX` return `None`.
    pub fn parse(level: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.as_str() == level)
    }

    /// Whether the last message of each topic of this kind is stored.
    pub const fn is_permanent(self) -> bool {
        matches!(self, Self::State | Self::Config)
    }

    /// Whether messages of this kind go from devices to the registry; the others go the opposite way.
    pub const fn is_from_device(self) -> bool {
        matches!(self, Self::Events | Self::State)
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_reads_back_and_nothing_else_does() {
        for kind in Kind::ALL {
            assert_eq!(Kind::parse(kind.as_str()), Some(kind));
        }
        for level in ["", "event", "eventsX", "Events", "json", "+", "#"] {
            assert_eq!(Kind::parse(level), None, "{level}");
        }
    }
}
