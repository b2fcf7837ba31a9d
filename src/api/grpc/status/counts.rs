//! Answers `GetDeviceCounts` from the counters of each registry, so that a page can poll it in a fleet of any size.

use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::token::{ApiAction, ApiToken};
use rookery_proto::rookery::fleet::v1 as pb;

use crate::api::error::ApiError;

/// Counts the devices of one registry or, if `registry_id` is empty, of all registries that `reader` may see.
pub fn count(catalog: &Catalog, reader: &ApiToken, registry_id: &str) -> Result<pb::DeviceCounts, ApiError> {
    let registries: Vec<_> = match registry_id {
        "" => catalog
            .all_registries()
            .filter(|it| reader.allows_in(&it.attributes.folder_id, ApiAction::Read))
            .map(|it| &it.id)
            .collect(),
        // The access layer has checked the folder of a named registry.
        id => vec![&catalog.require_registry(id)?.id],
    };
    Ok(pb::DeviceCounts {
        total: registries.iter().map(|id| catalog.device_count(id)).sum(),
        online: Some(registries.iter().map(|id| catalog.devices_online(id)).sum()),
        silent: registries.iter().map(|id| catalog.silent_devices(id) as u64).sum(),
        applications: registries.iter().map(|id| catalog.application_count(id)).sum(),
    })
}
