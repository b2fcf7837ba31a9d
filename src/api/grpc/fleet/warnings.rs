//! Warns about effects of a fleet file on permissions that its author may not intend.

use std::collections::HashSet;

use rookery_engine::domain::catalog::{Catalog, Put, PutEntity, PutResult};
use rookery_engine::domain::id::RegistryId;
use rookery_engine::domain::identity::{BoundIdentity, DeviceAdmission};
use rookery_engine::domain::names::Names as _;
use rookery_engine::domain::principal::SpaceId;
use rookery_identity::settings::resource::IdentityKind;
use rookery_proto::rookery::fleet::v1 as pb;

use crate::api::convert::rule::{missing_name, name_warning, selector_warnings};

/// The warnings of one call.
#[derive(Default)]
pub(super) struct PermissionWarnings {
    /// The registries whose rules were found to read a missing name. An import can have a million such devices.
    warned_of_names: HashSet<RegistryId>,
}

impl PermissionWarnings {
    /// The warnings about an object that was applied to `catalog`.
    pub fn of_put(&mut self, catalog: &Catalog, put: &Put, result: &PutResult) -> Vec<String> {
        let mut warnings = Vec::new();
        match &put.entity {
            PutEntity::Registry { rules: Some(rules), .. } => {
                let registry = RegistryId::new(result.id.as_str());
                warnings.extend(selector_warnings(catalog, &registry, rules));
                warnings.extend(self.once(&registry, || name_warning(catalog, &registry, rules)));
            }
            PutEntity::Device { .. } => warnings.extend(self.of_unnamed_device(catalog, result)),
            PutEntity::Registry { .. } | PutEntity::Broker { .. } => {}
        }
        warnings
    }

    fn of_unnamed_device(&mut self, catalog: &Catalog, result: &PutResult) -> Option<String> {
        let device = catalog.device(&result.id).filter(|it| it.name.is_empty())?;
        let rules = catalog.all_rules_of(&device.registry_id)?;
        self.once(&device.registry_id, || missing_name(rules.candidates(&device.traits()), device))
    }

    fn once(&mut self, registry: &RegistryId, find: impl FnOnce() -> Option<String>) -> Option<String> {
        if self.warned_of_names.contains(registry) {
            return None;
        }
        let warning = find()?;
        self.warned_of_names.insert(registry.clone());
        Some(warning)
    }
}

/// Warns about a topic list that no rule uses, and about a rule that no list reaches. A file may add the two halves in
/// separate steps, so neither is an error.
pub(super) fn of_topic_lists(catalog: &Catalog, space: &SpaceId) -> Option<pb::ApplyResponse> {
    let SpaceId::Registry(registry) = space else { return None };
    let rules = catalog.all_rules_of(registry).map_or(&[][..], |rules| rules.list());
    let listed: Vec<_> = rules.iter().zip(1_usize..).filter(|(rule, _)| rule.has_listed_pattern()).collect();
    let sources: Vec<_> = list_sources(catalog).filter(|it| it.admission.registry == *registry).collect();
    let unused = sources
        .iter()
        .filter(|it| listed.iter().all(|(rule, _)| !rule.selects_type(it.admission.device_type)));
    let mut warnings: Vec<_> = unused
        .map(|ListSource { kind, name, admission }| {
            format!(
                "topics_from of {} {name} neither grants nor restricts anything, because no rule for the type {} has \
                 {{listed}}",
                kind.as_str(),
                admission.device_type
            )
        })
        .collect();
    warnings.dedup();
    let unreached = listed
        .iter()
        .filter(|(rule, _)| sources.iter().all(|it| !rule.selects_type(it.admission.device_type)));
    warnings.extend(unreached.map(|(_, number)| {
        format!(
            "{{listed}} in rule {number} grants nothing, because no issuer or authenticator of its clients has \
             topics_from"
        )
    }));
    let owner = space.owner();
    let name = Some(catalog.name_of(&owner)).filter(|it| !it.is_empty()).unwrap_or(registry.as_str());
    (!warnings.is_empty()).then(|| pb::ApplyResponse {
        change: pb::apply_response::Change::None.into(),
        name: name.to_owned(),
        permission_warnings: warnings,
        ..pb::ApplyResponse::default()
    })
}

/// An authenticator, or a binding of an issuer, that has `topics_from`.
struct ListSource<'a> {
    kind: IdentityKind,
    name: &'a str,
    admission: &'a DeviceAdmission,
}

fn list_sources(catalog: &Catalog) -> impl Iterator<Item = ListSource<'_>> {
    let of_issuers = catalog.issuers().flat_map(|issuer| {
        issuer.mqtt.iter().filter_map(move |binding| match &binding.identity {
            BoundIdentity::Device { admission, topics_from, .. } if !topics_from.is_empty() => {
                Some(ListSource { kind: IdentityKind::Issuer, name: &issuer.name, admission })
            }
            _ => None,
        })
    });
    let authenticators = catalog.authenticators().filter(|it| !it.topics_from.is_empty());
    of_issuers.chain(authenticators.map(|it| ListSource {
        kind: IdentityKind::Authenticator,
        name: &it.name,
        admission: &it.admission,
    }))
}
