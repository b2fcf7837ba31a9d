//! What becomes of a publish that is refused, where the protocol has no way to answer it with a reason.

/// The choice of a registry or broker for clients of MQTT 3.1.1, and for messages with QoS 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum RefusedPublish {
    /// The connection ends: an acknowledgement always means that the message was taken.
    #[default]
    Disconnect,
    /// The message is acknowledged and dropped, as Mosquitto does.
    Drop,
}

impl RefusedPublish {
    /// Its word in fleet files and on the command line.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Disconnect => "disconnect",
            Self::Drop => "drop",
        }
    }
}
