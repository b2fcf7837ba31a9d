//! Commands that need a newer format. A node of an older release would skip such a command or apply it differently, so
//! the command is refused until all members write that format.

use std::time::Duration;

use super::catalog::CatalogHandle;
use super::error::StoreError;
use super::features::{FORMAT_3, FORMAT_4, FORMAT_5, FORMAT_7, FORMAT_8, FORMAT_10, Feature};
use crate::clock;
use crate::domain::authority::Authority;
use crate::domain::catalog::{
    Catalog, Change, Command, IdentityChange, MailboxStep, ProvisioningChange, PutEntity, SetPermanent,
    UpdateBroker, UpdateRegistry,
};
use crate::domain::device_naming::NamingRule;
use crate::domain::device_type::DeviceType;
use crate::domain::names::Names as _;
use crate::domain::principal::SpaceId;
use crate::domain::queue::WEEK_S;
use crate::domain::refused_publish::RefusedPublish;
use crate::domain::rule::Rule;
use crate::domain::token::Role;
use crate::verify::{hash, stored};

/// How long a change waits for the cluster to switch to a newer format. Covers several of the leader's format checks.
const FORMAT_WAIT: Duration = Duration::from_secs(3);
const FORMAT_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The largest stored payload before format 3. With its topic and properties, it must fit into one unsplit command.
const WHOLE_PAYLOAD_BYTES_MAX: usize = 480 * 1024;

impl CatalogHandle {
    /// Waits briefly until the cluster's format supports every feature that a command uses.
    ///
    /// # Errors
    /// [`StoreError::OldFormat`], which names the unsupported feature.
    pub async fn until_writable(&self, command: &Command) -> Result<(), StoreError> {
        match self.unwritable(command) {
            Some(feature) => self.until_supported(feature).await,
            None => Ok(()),
        }
    }

    /// As [`Self::until_writable`], without waiting.
    pub(super) fn check_writable(&self, command: &Command) -> Result<(), StoreError> {
        let written = self.proposer().format();
        self.unwritable(command).map_or(Ok(()), |feature| Err(StoreError::unsupported(feature, written)))
    }

    /// The data format that the cluster writes.
    pub fn data_format(&self) -> u32 {
        self.proposer().format()
    }

    /// Whether the cluster writes a format that has `feature`.
    pub fn supports(&self, feature: Feature) -> bool {
        feature.is_in(self.proposer().format())
    }

    /// Waits briefly until the cluster supports `feature`. After its last node is upgraded, a cluster writes the
    /// previous format until its leader has checked the members.
    ///
    /// # Errors
    /// [`StoreError::OldFormat`].
    pub async fn until_supported(&self, feature: Feature) -> Result<(), StoreError> {
        let begun = clock::monotonic();
        while !self.supports(feature) {
            if begun.elapsed() > FORMAT_WAIT {
                return Err(StoreError::unsupported(feature, self.proposer().format()));
            }
            tokio::time::sleep(FORMAT_POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// The session expiry of a new registry or broker. During an upgrade it is 0, as in the older release.
    pub(super) fn new_session_expiry_s(&self) -> u32 {
        if self.supports(Feature::PERSISTENT_SESSIONS) { WEEK_S } else { 0 }
    }

    /// The newest feature of a command that the cluster cannot write yet.
    fn unwritable(&self, command: &Command) -> Option<Feature> {
        let written = self.proposer().format();
        (written + 1..=super::FORMATS.newest()).rev().find_map(|format| {
            let name = match format {
                FORMAT_10 => of_certificate_checks(command)
                    .or_else(|| of_resend(command))
                    .or_else(|| of_imported_hashes(command))
                    .or_else(|| of_topic_lists(command)),
                FORMAT_8 => of_config_rules(command).or_else(|| of_fleet_files(command)),
                FORMAT_7 => of_existing_credentials(command)
                    .or_else(|| of_permissions(command))
                    .or_else(|| of_reader_role(command)),
                FORMAT_5 => of_fifth_format(command),
                FORMAT_4 => of_fourth_format(command).or_else(|| of_certificate_rules(command)),
                FORMAT_3 => self.read(|catalog| of_third_format(command, catalog)),
                _ => None,
            };
            name.map(|name| Feature::since(format, name)).or_else(|| of_settings(command, format))
        })
    }
}

/// A node of an older release cannot decode revocations, and would provision the certificates that a strict CA rejects.
fn of_certificate_checks(command: &Command) -> Option<&'static str> {
    let is_strict = match command {
        Command::ChangeRevocations(_) => return Some(Feature::REVOCATION_LISTS.name),
        Command::ChangeOnboarding(_, ProvisioningChange::Add(authority)) => authority.is_strict(),
        Command::Put(put) => {
            let PutEntity::Registry { authorities: Some(all), .. } = &put.entity else { return None };
            all.list.iter().any(Authority::is_strict)
        }
        _ => false,
    };
    is_strict.then_some(Feature::STRICT_AUTHORITIES.name)
}

/// A node of an older release cannot decode the command.
fn of_resend(command: &Command) -> Option<&'static str> {
    matches!(command, Command::ResendConfigs(_)).then_some(Feature::RESENT_CONFIGS.name)
}

/// A node of an older release would reject the passwords that other nodes accept.
fn of_imported_hashes(command: &Command) -> Option<&'static str> {
    let Command::Put(put) = command else { return None };
    let mut passwords = put.credentials.passwords.iter();
    passwords.any(|password| stored::needs_format_10(&password.hash)).then_some(Feature::IMPORTED_HASHES.name)
}

/// A node of an older release would overwrite kept labels, and cannot decode the pruning of a device.
fn of_fleet_files(command: &Command) -> Option<&'static str> {
    match command {
        Command::Put(put) if !put.attributes.kept_labels.is_empty() => Some(Feature::KEPT_LABELS.name),
        Command::Mutate(it) if matches!(it.change, Change::PruneDevice { .. }) => {
            Some(Feature::PRUNE_RECORDS.name)
        }
        _ => None,
    }
}

/// A node of an older release would ignore these settings, and reject the clients that depend on them.
fn of_existing_credentials(command: &Command) -> Option<&'static str> {
    match command {
        Command::ChangeIdentity(IdentityChange::PutIssuer(it)) if it.has_shared_secret() => {
            Some(Feature::SHARED_SECRETS.name)
        }
        Command::ChangeIdentity(IdentityChange::PutAuthenticator(it)) if it.is_status_only => {
            Some(Feature::STATUS_ONLY_AUTHENTICATORS.name)
        }
        Command::ChangeOnboarding(_, ProvisioningChange::Add(it)) if it.renews_registered() => {
            Some(Feature::REGISTERED_RENEWAL.name)
        }
        Command::Put(put) => {
            let PutEntity::Registry { authorities: Some(all), .. } = &put.entity else { return None };
            all.list.iter().any(Authority::renews_registered).then_some(Feature::REGISTERED_RENEWAL.name)
        }
        _ => None,
    }
}

/// A node of an older release would give an application the topics of a device, and would read an exception as a
/// pattern that restricts nothing.
fn of_permissions(command: &Command) -> Option<&'static str> {
    let of_type = |it: DeviceType| it.is_application().then_some(Feature::APPLICATIONS.name);
    let of_syntax =
        |rules: &[Rule]| rules.iter().any(Rule::needs_format_7).then_some(Feature::RULE_SYNTAX.name);
    match command {
        Command::Mutate(mutation) => match &mutation.change {
            Change::CreateDevice(input) => of_type(input.device_type),
            Change::SetRules(input) => of_syntax(&input.rules),
            _ => None,
        },
        Command::Put(put) => match &put.entity {
            PutEntity::Registry { rules, .. } => of_syntax(rules.as_deref()?),
            PutEntity::Device { device_type, .. } => of_type((*device_type)?),
            PutEntity::Broker { .. } => None,
        },
        Command::ChangeIdentity(IdentityChange::PutIssuer(issuer)) => {
            issuer.admits_applications().then_some(Feature::APPLICATIONS.name)
        }
        Command::ChangeIdentity(IdentityChange::PutAuthenticator(it)) => of_type(it.admission.device_type),
        _ => None,
    }
}

/// A node of an older release would not deliver or queue configs for applications.
fn of_config_rules(command: &Command) -> Option<&'static str> {
    new_rules(command)?.iter().any(Rule::reads_config).then_some(Feature::CONFIG_RULES.name)
}

/// A node of an older release would drop a session's list, and grant nothing for `{listed}`.
fn of_topic_lists(command: &Command) -> Option<&'static str> {
    let uses_lists = match command {
        Command::ChangeIdentity(IdentityChange::PutIssuer(issuer)) => {
            issuer.mqtt.iter().any(|binding| binding.identity.topics_from().is_some())
        }
        Command::ChangeIdentity(IdentityChange::PutAuthenticator(it)) => !it.topics_from.is_empty(),
        _ => new_rules(command)?.iter().any(Rule::has_listed_pattern),
    };
    uses_lists.then_some(Feature::TOPIC_LISTS.name)
}

/// The topic rules that a command sets.
fn new_rules(command: &Command) -> Option<&[Rule]> {
    match command {
        Command::Mutate(mutation) => match &mutation.change {
            Change::SetRules(input) => Some(&input.rules),
            _ => None,
        },
        Command::Put(put) => match &put.entity {
            PutEntity::Registry { rules, .. } => rules.as_deref(),
            _ => None,
        },
        _ => None,
    }
}

/// A node of an older release cannot decode the role `reader`.
fn of_reader_role(command: &Command) -> Option<&'static str> {
    let has_reader = match command {
        Command::CreateToken(new) => new.token.has_role(Role::Reader),
        Command::ChangeIdentity(IdentityChange::PutIssuer(issuer)) => {
            issuer.sso.as_ref().is_some_and(|sso| sso.gives_role(Role::Reader))
        }
        _ => false,
    };
    has_reader.then_some(Feature::READER_ROLE.name)
}

/// The feature of a registry or broker setting that needs exactly `format`. An older node would ignore the setting.
fn of_settings(command: &Command, format: u32) -> Option<Feature> {
    let patch = match command {
        Command::Mutate(mutation) => match &mutation.change {
            Change::UpdateRegistry(UpdateRegistry { attributes, .. })
            | Change::UpdateBroker(UpdateBroker { attributes, .. }) => &attributes.sessions,
            _ => return None,
        },
        Command::Put(put) => &put.attributes.sessions,
        _ => return None,
    };
    patch.non_default_settings().into_iter().map(Feature::of_setting).find(|it| it.format == format)
}

/// The feature of a command that needs format 5, as the subject of a sentence.
fn of_fifth_format(command: &Command) -> Option<&'static str> {
    if let Command::Put(put) = command
        && put.credentials.passwords.iter().any(|password| hash::is_fast(&password.hash))
    {
        return Some(Feature::FAST_HASHES.name);
    }
    if matches!(command, Command::ChangeRollout(_)) {
        return Some("rollouts");
    }
    let Command::ChangeIdentity(IdentityChange::PutIssuer(issuer)) = command else { return None };
    if issuer.endpoint.discovery_url.is_some() {
        return Some("issuers with discovery_url");
    }
    issuer.shares_an_audience().then_some("bindings that share an audience")
}

/// The feature of a command that needs format 4, as the subject of a sentence.
fn of_fourth_format(command: &Command) -> Option<&'static str> {
    match command {
        Command::ChangeMailbox(change) => match &change.step {
            MailboxStep::Send(it) if it.attempts_max > 0 => Some("commands with a maximum of attempts"),
            MailboxStep::Rejected(_) => Some("rejected commands"),
            _ => None,
        },
        Command::ChangeQuotas(..) => Some("folder quotas"),
        Command::AcknowledgeLosses(..) => Some("acknowledgements of data loss"),
        Command::ChangeIdentity(_) => Some("issuers and authenticators"),
        Command::CreateToken(new) if new.token.sso.is_some() => Some("single sign-on logins"),
        _ => None,
    }
}

/// The feature of a command that needs format 3, as the subject of a sentence.
fn of_third_format(command: &Command, catalog: &Catalog) -> Option<&'static str> {
    match command {
        Command::Mutate(mutation) => match &mutation.change {
            Change::UpdateRegistry(UpdateRegistry { attributes, .. })
            | Change::UpdateBroker(UpdateBroker { attributes, .. }) => of_choice(attributes.refused_publish),
            Change::SetRules(input) => of_rules(&input.rules),
            Change::UpdateDevice(input) => of_device(input.disabled),
            _ => None,
        },
        Command::Put(put) => of_choice(put.attributes.refused_publish).or_else(|| match &put.entity {
            PutEntity::Registry { authorities: Some(it), .. } if !it.list.is_empty() => Some("CAs"),
            PutEntity::Registry { rules, .. } => of_rules(rules.as_deref()?),
            PutEntity::Device { disabled, .. } => of_device(*disabled),
            PutEntity::Broker { .. } => None,
        }),
        Command::SetPermanent(message) => of_message(message, catalog),
        Command::DeleteSession { .. } => Some("persistent sessions"),
        Command::ChangeOutput(_) => Some("outputs"),
        Command::ChangeMailbox(_) => Some("commands"),
        Command::ChangeOnboarding(..) => Some("CAs"),
        Command::ReplaceStored(..) => Some("changes of twins"),
        Command::CreateToken(new) => new.token.expires_at.map(|_| "expiring tokens"),
        _ => None,
    }
}

/// The rules for client certificates that need format 4.
fn of_certificate_rules(command: &Command) -> Option<&'static str> {
    let of_authority = |authority: &Authority| {
        (authority.naming != NamingRule::default()).then_some("CAs with name_from or name_pattern")
    };
    match command {
        Command::ChangeOnboarding(_, ProvisioningChange::Add(authority)) => of_authority(authority),
        Command::Put(put) => match &put.entity {
            PutEntity::Registry { authorities: Some(all), .. } => all.list.iter().find_map(of_authority),
            _ => None,
        },
        _ => None,
    }
}

fn of_device(disabled: Option<bool>) -> Option<&'static str> {
    (disabled == Some(true)).then_some("disabled devices")
}

fn of_choice(refused_publish: Option<RefusedPublish>) -> Option<&'static str> {
    (refused_publish == Some(RefusedPublish::Drop))
        .then_some("registries and brokers with refused_publish: drop")
}

/// Older releases grant nothing for a pattern below `devices/{id}`, and reject later edits of rules that contain one.
fn of_rules(rules: &[Rule]) -> Option<&'static str> {
    let mut patterns = rules.iter().flat_map(|rule| rule.publish.iter().chain(&rule.subscribe));
    let is_below = patterns.any(|pattern| pattern.split('/').take(2).eq(["devices", "{id}"]));
    is_below.then_some("topic rules below devices/{id}")
}

fn of_message(message: &SetPermanent, catalog: &Catalog) -> Option<&'static str> {
    if message.payload.len() > WHOLE_PAYLOAD_BYTES_MAX {
        return Some("stored messages above 480 KiB");
    }
    // Older releases would not deliver a retained message below `devices/ID` to new subscribers.
    let SpaceId::Registry(registry) = &message.space else { return None };
    let below = message.topic.strip_prefix("devices/").filter(|_| !message.payload.is_empty())?;
    let device = below.split('/').next()?;
    catalog.device_in_registry(registry, device).then_some("retained messages below devices/ID")
}
