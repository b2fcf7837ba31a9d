//! Keeps an object's API message encoded, because a million decoded devices take gigabytes.

use std::fmt;

use prost::Message as _;
use rookery_proto::rookery::fleet::v1::{self as pb, fleet_object::Object as Message};

/// The API message of one object in a fleet file.
pub enum PackedMessage {
    /// An encoded [`pb::Device`].
    Device(Box<[u8]>),
    Other(Box<Message>),
}

impl PackedMessage {
    pub fn new(message: Message) -> Self {
        match message {
            Message::Device(device) => Self::Device(device.encode_to_vec().into()),
            other => Self::Other(Box::new(other)),
        }
    }

    /// A copy of the message.
    pub fn unpack(&self) -> Message {
        match self {
            Self::Device(bytes) => {
                Message::Device(pb::Device::decode(&bytes[..]).expect("`new` encoded a device"))
            }
            Self::Other(message) => Message::clone(message),
        }
    }

    /// A copy of the message, if it is a device.
    pub fn device(&self) -> Option<pb::Device> {
        if let Message::Device(device) = self.unpack() { Some(device) } else { None }
    }

    /// The message, unless it is a device.
    pub fn other(&self) -> Option<&Message> {
        if let Self::Other(message) = self { Some(message) } else { None }
    }
}

/// Prints the decoded message, which hides its secrets.
impl fmt::Debug for PackedMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.unpack().fmt(f)
    }
}
