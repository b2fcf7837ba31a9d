//! Warnings about silent devices, and about a cluster that cannot detect them.

use std::time::Duration;

use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::principal::Principal;

use super::kind::WarningKind;
use super::set::{Affected, WarningSet};

/// Every fleet has a few dead devices, which must not fail `status --strict`. The alert rule `RookeryDevicesSilent` has
/// the same two limits.
const SILENT_MIN: u64 = 10;
const SILENT_PERCENT_MIN: u64 = 5;

/// An election or a restart stops the detection for less than this.
const UNCHECKED_MIN: Duration = Duration::from_secs(60);

/// Adds the registries with many silent devices. Reads two counters for each registry.
pub fn add_silent(warnings: &mut WarningSet<'_>, catalog: &Catalog) {
    for registry in catalog.all_registries() {
        let (silent, total) =
            (catalog.silent_devices(&registry.id) as u64, catalog.device_count(&registry.id));
        if is_widespread(silent, total) {
            let detail = format!("{silent} of {total} devices are silent");
            let registry = Principal::Registry(registry.id.clone());
            warnings.add(&WarningKind::DEVICES_SILENT, Affected::Entity(&registry), silent, &detail);
        }
    }
}

/// Warns if the listening clock, which measures silence, has stood still for too long.
pub fn add_unchecked(warnings: &mut WarningSet<'_>, unchecked_for: Option<Duration>) {
    if let Some(seconds) = unchecked_for.filter(|it| *it >= UNCHECKED_MIN).map(|it| it.as_secs()) {
        let detail = format!("no check has succeeded for {seconds} s");
        warnings.add(&WarningKind::SILENCE_UNCHECKED, Affected::Cluster, seconds, &detail);
    }
}

fn is_widespread(silent: u64, total: u64) -> bool {
    silent >= SILENT_MIN && silent * 100 >= total * SILENT_PERCENT_MIN
}

#[cfg(test)]
mod tests {
    use rookery_proto::rookery::node::v1::AskWarnings;

    use super::*;
    use crate::diagnosis::language::Language;

    #[test]
    fn a_warning_needs_ten_devices_and_five_percent() {
        assert!(is_widespread(10, 10) && is_widespread(10, 200) && is_widespread(50_000, 1_000_000));
        assert!(!is_widespread(0, 0) && !is_widespread(9, 9) && !is_widespread(10, 201));
    }

    #[test]
    fn a_stopped_clock_is_reported_after_a_minute_and_only_to_global_roles() {
        let kinds = |seconds: Option<u64>, all_folders: bool| -> Vec<String> {
            let catalog = Catalog::default();
            let query = AskWarnings { all_folders, folder_ids: vec!["plant".to_owned()], cases_max: 10 };
            let mut warnings = WarningSet::new(&catalog, &query);
            add_unchecked(&mut warnings, seconds.map(Duration::from_secs));
            warnings.finish(Language::English).into_iter().map(|warning| warning.kind).collect()
        };
        assert_eq!(kinds(Some(60), true), ["silence_unchecked"]);
        assert!(kinds(None, true).is_empty() && kinds(Some(59), true).is_empty());
        assert!(kinds(Some(60), false).is_empty());
    }
}
