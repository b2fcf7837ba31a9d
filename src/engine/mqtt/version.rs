//! The supported MQTT versions.

use std::fmt;

/// A connection's protocol version, set by its CONNECT.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Version {
    /// MQTT 3.1: name `MQIsdp`, level 3; read as a superset of 3.1.1 (U-M1).
    V3_1,
    /// MQTT 3.1.1: name `MQTT`, level 4.
    #[default]
    V3_1_1,
    /// MQTT 5: name `MQTT`, level 5.
    V5,
}

impl fmt::Display for Version {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::V3_1 => "3.1",
            Self::V3_1_1 => "3.1.1",
            Self::V5 => "5",
        })
    }
}

impl Version {
    /// Whether packets have properties and reason codes.
    #[inline]
    pub const fn has_properties(self) -> bool {
        matches!(self, Self::V5)
    }

    /// The protocol name in CONNECT.
    pub const fn protocol_name(self) -> &'static [u8] {
        match self {
            Self::V3_1 => b"MQIsdp",
            Self::V3_1_1 | Self::V5 => b"MQTT",
        }
    }

    /// The protocol level in CONNECT.
    pub const fn protocol_level(self) -> u8 {
        match self {
            Self::V3_1 => 3,
            Self::V3_1_1 => 4,
            Self::V5 => 5,
        }
    }
}
