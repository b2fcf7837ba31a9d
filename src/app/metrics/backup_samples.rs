//! Metrics of scheduled backups.

use std::sync::Arc;

use rookery_engine::clock;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::observe::metrics::{Family, FamilySource, SampleValue};

use crate::app::parts::ListenerParts;

/// The gauges are equal on all nodes, and absent until the first backup.
pub fn source(parts: &ListenerParts<'_>) -> FamilySource {
    let catalog = parts.environment.catalog.clone();
    Arc::new(move || {
        let Some(backup) = catalog.read(Catalog::last_backup) else { return Vec::new() };
        let gauge =
            |name, help, value| Family { name, help, values: vec![(Vec::new(), SampleValue::Gauge(value))] };
        vec![
            gauge(
                "rookery_last_backup_age_seconds",
                "Time since the last backup with `--directory`; absent before the first",
                backup.age_s(clock::now()),
            ),
            gauge(
                "rookery_last_backup_incomplete",
                "1 if that backup lacks the queues although they were requested",
                backup.is_incomplete.into(),
            ),
        ]
    })
}
