//! Reads a device twin from the stored `config` and `state` messages.

use std::sync::Arc;

use rookery_engine::domain::catalog::{Catalog, Device, StoredMessage};
use rookery_engine::domain::kind::Kind;
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::domain::twin::{TwinDocument, TwinError, is_in_sync, topic};

/// The stored messages of a twin, or of a part of it.
#[derive(Debug, Clone)]
pub struct StoredTwin {
    /// The desired config.
    pub config: Option<Arc<StoredMessage>>,
    /// The reported state.
    pub state: Option<Arc<StoredMessage>>,
}

/// The document in a message; `None` if there is no message, or no JSON object in it.
pub fn document(message: Option<&Arc<StoredMessage>>) -> Option<TwinDocument> {
    TwinDocument::parse(&message?.payload).ok()
}

/// The values in `config` that are missing or different in `state`.
pub fn difference(config: Option<&TwinDocument>, state: Option<&TwinDocument>) -> TwinDocument {
    config.map(|config| config.difference(state.unwrap_or(&TwinDocument::default()))).unwrap_or_default()
}

impl StoredTwin {
    /// Reads the twin from the catalog, ignoring messages that have expired by `now`.
    pub fn read(catalog: &Catalog, device: &Device, part: &str, now: Timestamp) -> Self {
        let space = SpaceId::Registry(device.registry_id.clone());
        let stored = |kind| catalog.stored_at(&space, &topic(&device.id, kind, part), now);
        Self { config: stored(Kind::Config), state: stored(Kind::State) }
    }

    /// The config's version, which is its log index; 0 if there is no config.
    pub fn version(&self) -> u64 {
        self.config.as_ref().map_or(0, |config| config.index)
    }

    /// Why the state cannot be read, if there is one. The error does not quote the payload.
    pub fn state_error(&self) -> Option<TwinError> {
        TwinDocument::parse(&self.state.as_ref()?.payload).err()
    }

    /// Whether the device seems to use its twin. Other devices may store any bytes as their state.
    pub fn expects_json(&self) -> bool {
        self.state.as_ref().is_some_and(|state| state.payload.trim_ascii_start().starts_with(b"{"))
            || document(self.config.as_ref()).is_some()
    }

    /// Whether the state has every value of the config.
    pub fn is_in_sync(&self) -> bool {
        let state = self.state.as_ref().map_or(&[][..], |state| &state.payload[..]);
        self.config.as_ref().is_none_or(|config| is_in_sync(&config.payload, state))
    }
}
