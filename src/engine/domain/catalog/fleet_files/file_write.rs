//! What a fleet file records in the catalog.

use smol_str::SmolStr;

use super::stated_settings::StatedSettings;
use super::writer_table::{FleetPart, KnownFile, PartWriter};

/// What a fleet file records with a change, and the state for which the proposing node has decided on the change.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct FileWrite {
    /// The ID of the registry, device or broker, or the cluster's scope.
    pub scope: SmolStr,
    /// The command is rejected if a later outside change is in its way.
    pub revision: u64,
    /// The command is rejected if the scope has been created or deleted since.
    pub is_new: bool,
    /// Whether the new device gets what the catalog has kept of the pruned device with its ID.
    pub restores: bool,
    /// `None` returns a part to its default writer.
    pub writers: Vec<(FleetPart, Option<PartWriter>)>,
    /// The new record of the file.
    pub file: Option<KnownFile>,
    /// The new values from before files stated the settings.
    pub earlier: Option<Box<StatedSettings>>,
}

impl FileWrite {
    /// Whether this needs a log entry even if its command changes nothing.
    pub fn records_anything(&self) -> bool {
        self.restores || !self.writers.is_empty() || self.file.is_some() || self.earlier.is_some()
    }
}
