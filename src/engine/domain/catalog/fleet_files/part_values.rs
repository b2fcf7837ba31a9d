//! The values of the parts that a command may change. The state machine compares them, so a part that one release
//! lists here must stay listed under its gate.

use std::collections::BTreeMap;

use smol_str::{SmolStr, ToSmolStr as _};

use super::stated_settings::{FleetSetting, StatedSettings};
use super::writer_table::{CLUSTER_SCOPE, FleetPart, PartKind};
use crate::domain::catalog::command::{Change, Command};
use crate::domain::catalog::entity::{Owner, RegistryStatus, SpaceAttributes};
use crate::domain::catalog::outgoing::output_table::OutputChange;
use crate::domain::catalog::provisioning::identity_table::IdentityChange;
use crate::domain::catalog::provisioning::provisioning_table::ProvisioningChange;
use crate::domain::catalog::provisioning::revocation_table::RevocationChange;
use crate::domain::catalog::state::Catalog;
use crate::domain::id::RegistryId;
use crate::domain::labels::Labels;
use crate::domain::principal::SpaceId;

/// An absent part has no value.
pub(super) type PartValues = BTreeMap<FleetPart, SmolStr>;

/// The parts that a command may change.
pub(super) enum WatchedParts {
    /// The keys, labels and aliases of a registry, device or broker.
    Attributes(Owner),
    Credentials(Owner),
    Rules(RegistryId),
    Output(SpaceId, SmolStr),
    Identities,
    Authorities(RegistryId),
    /// Those of the CA with this key, and the CAs of the registry that stores them.
    Revocations([u8; 32], Option<RegistryId>),
}

impl WatchedParts {
    /// `None` if the command changes nothing that a fleet file states. The history and the tombstones record deleted
    /// devices.
    pub(super) fn of(command: &Command, catalog: &Catalog) -> Option<Self> {
        match command {
            Command::Mutate(mutation) => Self::of_change(&mutation.change),
            Command::ChangeOutput(OutputChange::Put { output, .. }) => {
                Some(Self::Output(output.space.clone(), output.name.clone()))
            }
            Command::ChangeOutput(OutputChange::Delete(id)) => {
                catalog.output_of_queue(*id).map(|it| Self::Output(it.space.clone(), it.name.clone()))
            }
            Command::ChangeIdentity(IdentityChange::StoreDiscovery(_)) => None,
            Command::ChangeIdentity(_) => Some(Self::Identities),
            Command::ChangeOnboarding(id, ProvisioningChange::Add(_) | ProvisioningChange::Remove(_)) => {
                Some(Self::Authorities(id.clone()))
            }
            Command::ChangeRevocations(RevocationChange::Store(batch, _)) => {
                Some(Self::Revocations(batch.issuer.key_digest, Some(batch.issuer.registry.clone())))
            }
            Command::ChangeRevocations(RevocationChange::Clear(key)) => Some(Self::Revocations(*key, None)),
            _ => None,
        }
    }

    /// The match is exhaustive, so that no new change can go unnoticed.
    fn of_change(change: &Change) -> Option<Self> {
        Some(match change {
            Change::UpdateRegistry(input) => Self::Attributes(Owner::Registry(input.id.clone())),
            Change::DisableRegistry { id } | Change::EnableRegistry { id } => {
                Self::Attributes(Owner::Registry(id.clone()))
            }
            Change::UpdateDevice(input) => Self::Attributes(Owner::Device(input.id.clone())),
            Change::UpdateBroker(input) => Self::Attributes(Owner::Broker(input.id.clone())),
            Change::AddCertificate { owner, .. }
            | Change::DeleteCertificate { owner, .. }
            | Change::AddPassword { owner, .. }
            | Change::DeletePassword { owner, .. } => Self::Credentials(owner.clone()),
            Change::SetRules(input) => Self::Rules(input.registry_id.clone()),
            Change::CreateRegistry(_)
            | Change::CreateDevice(_)
            | Change::CreateDisabledDevice(_)
            | Change::CreateBroker(_)
            | Change::DeleteRegistry { .. }
            | Change::DeleteDevice { .. }
            | Change::PruneDevice { .. }
            | Change::DeleteBroker { .. }
            | Change::AddExport(_)
            | Change::DeleteExport { .. } => return None,
        })
    }

    pub(super) fn scope(&self) -> &str {
        match self {
            Self::Attributes(owner) | Self::Credentials(owner) => owner.id(),
            Self::Rules(id) => id.as_str(),
            Self::Output(space, _) => space.as_str(),
            Self::Identities | Self::Authorities(_) | Self::Revocations(..) => CLUSTER_SCOPE,
        }
    }

    pub(super) fn values(&self, catalog: &Catalog) -> PartValues {
        let present = |part| (part, SmolStr::default());
        let revised = |kind, name: &str, revision: u64| (FleetPart::new(kind, name), revision.to_smolstr());
        let authorities = |registry: &RegistryId| -> PartValues {
            let all = catalog.authorities_of(registry).iter();
            all.map(|it| present(FleetPart::of_digest(PartKind::Authority, &it.key_digest))).collect()
        };
        match self {
            Self::Attributes(owner) => attribute_values(catalog, owner).unwrap_or_default(),
            Self::Credentials(owner) => {
                let certificates = catalog.certificates_of(owner).unwrap_or_default().iter();
                let passwords = catalog.passwords_of(owner).unwrap_or_default().iter();
                let certificates =
                    certificates.map(|it| FleetPart::of_digest(PartKind::Certificate, &it.digest));
                let passwords = passwords.map(|it| FleetPart::new(PartKind::Password, it.id.as_str()));
                certificates.chain(passwords).map(present).collect()
            }
            Self::Rules(id) => {
                let rules = catalog.rules(id).into_iter().flat_map(|known| known.rules.list());
                rules.map(|rule| present(FleetPart::of_rule(&rule.to_string()))).collect()
            }
            Self::Output(space, name) => {
                let output = catalog.require_output(space, name).into_iter();
                output.map(|it| revised(PartKind::Output, name, it.revision)).collect()
            }
            Self::Identities => {
                let issuers = catalog.issuers().map(|it| revised(PartKind::Issuer, &it.name, it.revision));
                let others = catalog.authenticators();
                issuers
                    .chain(others.map(|it| revised(PartKind::Authenticator, &it.name, it.revision)))
                    .collect()
            }
            Self::Authorities(id) => authorities(id),
            Self::Revocations(key, registry) => {
                let mut values = registry.as_ref().map(authorities).unwrap_or_default();
                let table = catalog.revocations();
                let has_serial_numbers =
                    table.of_key(key).is_some_and(|it| it.revocations.revoked_count() > 0);
                for (kind, is_present) in [
                    (PartKind::LockOut, table.is_locked_out(key)),
                    (PartKind::Revocations, has_serial_numbers),
                ] {
                    values.extend(is_present.then(|| present(FleetPart::of_digest(kind, key))));
                }
                values
            }
        }
    }
}

fn attribute_values(catalog: &Catalog, owner: &Owner) -> Option<PartValues> {
    let (mut values, is_disabled) = match owner {
        Owner::Device(id) => {
            let device = catalog.device(id.as_str())?;
            let mut values = common_values(&device.name, &device.description, &device.labels);
            let aliases = device.topic_aliases.iter();
            values.extend(
                aliases.map(|(alias, target)| (FleetPart::new(PartKind::Alias, alias), target.clone())),
            );
            (values, device.is_disabled)
        }
        Owner::Registry(id) => {
            let registry = catalog.registry(id.as_str())?;
            (space_values(&registry.attributes, None), registry.status == RegistryStatus::Disabled)
        }
        Owner::Broker(id) => {
            let broker = catalog.broker(id.as_str())?;
            (space_values(&broker.attributes, Some(broker.retained)), false)
        }
    };
    values.extend(is_disabled.then(|| (FleetPart::DISABLED, SmolStr::default())));
    Some(values)
}

fn space_values(attributes: &SpaceAttributes, retained: Option<bool>) -> PartValues {
    let mut values = common_values(&attributes.name, &attributes.description, &attributes.labels);
    let settings = StatedSettings::of(attributes, retained);
    for setting in FleetSetting::all() {
        values.extend(
            settings.text(setting).map(|it| (FleetPart::new(PartKind::Setting, setting.key()), it.into())),
        );
    }
    values
}

fn common_values(name: &str, description: &str, labels: &Labels) -> PartValues {
    let keys =
        [(FleetPart::only(PartKind::Name), name), (FleetPart::only(PartKind::Description), description)];
    let labels = labels.iter().map(|(key, value)| (FleetPart::new(PartKind::Label, key), value));
    keys.into_iter().chain(labels).map(|(part, value)| (part, value.into())).collect()
}
