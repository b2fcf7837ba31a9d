//! The type of a device: a real device, or an *application* that has only the permissions that topic rules grant.

use std::fmt;
use std::str::FromStr;

/// What a device record stands for. It never changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Default)]
pub enum DeviceType {
    /// Has its own built-in topics, a twin and a mailbox.
    #[default]
    Device,
    /// A person's app. Anyone who can sign up may be a user, so a user has at most a device's limits.
    User,
    /// A backend with restricted permissions. It has the limits of the registry's backend.
    Service,
}

/// The text is not the name of a [`DeviceType`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("must be device, user or service")]
pub struct UnknownDeviceType;

impl DeviceType {
    /// The name in rules, fleet files and the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Device => "device",
            Self::User => "user",
            Self::Service => "service",
        }
    }

    #[inline]
    pub const fn is_application(self) -> bool {
        !matches!(self, Self::Device)
    }

    /// Parses a field in which an empty text means that no type is given.
    ///
    /// # Errors
    /// [`UnknownDeviceType`].
    pub fn parse_optional(text: &str) -> Result<Option<Self>, UnknownDeviceType> {
        (!text.is_empty()).then(|| text.parse()).transpose()
    }
}

impl FromStr for DeviceType {
    type Err = UnknownDeviceType;

    fn from_str(text: &str) -> Result<Self, UnknownDeviceType> {
        let all = [Self::Device, Self::User, Self::Service];
        all.into_iter().find(|known| known.as_str() == text).ok_or(UnknownDeviceType)
    }
}

impl fmt::Display for DeviceType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
