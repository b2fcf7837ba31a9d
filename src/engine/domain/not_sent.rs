//! The causes for which a call to a device ends as not sent.

use std::fmt;

/// Why a device never receives a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NotSentCause {
    Offline,
    NotSubscribed,
    ViaGateway,
    NotWritten,
}

impl NotSentCause {
    /// The name in the API and in storage.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Offline => "offline",
            Self::NotSubscribed => "not-subscribed",
            Self::ViaGateway => "via-gateway",
            Self::NotWritten => "not-written",
        }
    }

    /// The inverse of [`Self::as_str`].
    pub fn parse(text: &str) -> Option<Self> {
        let all = [Self::Offline, Self::NotSubscribed, Self::ViaGateway, Self::NotWritten];
        all.into_iter().find(|cause| cause.as_str() == text)
    }
}

impl fmt::Display for NotSentCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Offline => "the device is offline",
            Self::NotSubscribed => "no connection of the device subscribes to the topic",
            Self::ViaGateway => "the device reports through a gateway, and has no connection of its own",
            Self::NotWritten => {
                "the connection closed first, the timeout passed, or the packet exceeds the client's maximum size"
            }
        })
    }
}
