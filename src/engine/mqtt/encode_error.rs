//! Packet encoding errors.

use thiserror::Error;

/// Why a packet cannot be written. The caller passed a value that the wire format cannot carry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum EncodeError {
    /// Strings and binary data have a length of 16 bits.
    #[error("field is longer than {max} bytes (got {bytes})")]
    FieldTooLong {
        /// Length of the field in bytes.
        bytes: usize,
        /// 65535.
        max: usize,
    },
    /// The remaining length has 28 bits.
    #[error("packet body is longer than {max} bytes (got {bytes})")]
    PacketTooLong {
        /// Length of the body in bytes.
        bytes: usize,
        /// [`crate::mqtt::frame::REMAINING_LENGTH_MAX`].
        max: usize,
    },
    /// MQTT-2.3.1-1: a PUBLISH above QoS 0 carries a packet identifier.
    #[error("PUBLISH above QoS 0 has no packet identifier")]
    PacketIdentifierMissing,
}
