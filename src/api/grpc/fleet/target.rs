//! The catalog that a fleet file changes: the real one, or a copy for a dry run.

use std::sync::Arc;

use parking_lot::Mutex;
use rookery_engine::domain::catalog::{Catalog, Command, Outcome};
use rookery_engine::store::{CatalogHandle, StoreError};

/// The catalog that commands are applied to.
#[derive(Clone)]
pub(super) enum PutTarget {
    /// A temporary copy for a dry run.
    Copy(Arc<Mutex<Catalog>>),
    Log(CatalogHandle),
}

impl PutTarget {
    pub async fn make(&self, command: &Command) -> Result<Outcome, StoreError> {
        match self {
            Self::Log(catalog) => catalog.make(command).await,
            Self::Copy(catalog) => {
                let mut catalog = catalog.lock();
                let index = catalog.applied_index();
                Ok(catalog.apply(index, command.clone(), &mut Vec::new())?)
            }
        }
    }

    pub fn read<T>(&self, read: impl FnOnce(&Catalog) -> T) -> T {
        match self {
            Self::Log(catalog) => catalog.read(read),
            Self::Copy(catalog) => read(&catalog.lock()),
        }
    }
}
