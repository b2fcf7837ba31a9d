//! How a rejected publish is handled when MQTT cannot return a reason code.

/// The policy of a registry or broker for rejected MQTT 3.1.1 and QoS 0 publishes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum RefusedPublish {
    /// The connection is closed, so an acknowledgement always means that the message was accepted.
    #[default]
    Disconnect,
    /// The message is acknowledged and dropped, as Mosquitto does.
    Drop,
}

impl RefusedPublish {
    /// The value in fleet files and on the command line.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Disconnect => "disconnect",
            Self::Drop => "drop",
        }
    }
}
