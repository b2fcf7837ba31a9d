//! Commands that need a newer format. A node of the previous release would skip such a command or apply it differently,
//! so the command is refused until all members write that format.

use std::time::Duration;

use super::error::StoreError;
use super::features::Feature;
use super::handle::catalog::CatalogHandle;
use crate::clock;
use crate::domain::catalog::{
    AlarmChange, Change, Command, IdentityChange, OutputChange, UpdateBroker, UpdateRegistry,
};
use crate::domain::output::OutputSizeLimit;
use crate::domain::rollout::change::RolloutAction;
use crate::domain::token::{FolderGrant, Role};

/// How long a change waits for the cluster to switch to a newer format. Covers several of the leader's format checks.
const FORMAT_WAIT: Duration = Duration::from_secs(3);
const FORMAT_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The checks of format 12. Each returns the feature that a command needs, if the previous release lacks it.
const CHECKS: &[fn(&Command) -> Option<Feature>] = &[
    of_settings,
    of_output_size,
    of_alarms,
    of_rollbacks,
    of_backups,
    of_writers,
    of_disabled_creation,
    of_roles,
    of_alertmanager,
];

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
        self.proposer().recorded_format()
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

    /// A feature of a command that the cluster cannot write yet.
    fn unwritable(&self, command: &Command) -> Option<Feature> {
        let written = self.data_format();
        if written >= super::FORMATS.newest() {
            return None;
        }
        CHECKS.iter().filter_map(|check| check(command)).find(|feature| !feature.is_in(written))
    }
}

/// The previous release cannot decode these roles.
fn of_roles(command: &Command) -> Option<Feature> {
    let is_new = |role: Role| matches!(role, Role::Support | Role::AuditReader);
    let grants_new = |grants: &[FolderGrant]| grants.iter().any(|grant| is_new(grant.role));
    let has_new = match command {
        Command::CreateToken(new) => new.token.global_roles().any(is_new) || grants_new(&new.token.grants),
        Command::ChangeIdentity(IdentityChange::PutIssuer(issuer)) => {
            let mut mappings = issuer.sso.iter().flat_map(|sso| &sso.roles);
            mappings.any(|mapping| mapping.role.is_some_and(is_new) || grants_new(&mapping.grants))
        }
        _ => false,
    };
    has_new.then_some(Feature::SUPPORT_ROLES)
}

fn of_backups(command: &Command) -> Option<Feature> {
    matches!(command, Command::RecordBackup(_)).then_some(Feature::BACKUP_RECORDS)
}

fn of_rollbacks(command: &Command) -> Option<Feature> {
    matches!(command, Command::ChangeRollout(it) if matches!(it.action, RolloutAction::Rollback(_)))
        .then_some(Feature::ROLLBACKS)
}

/// The previous release would ignore a registry or broker setting that it lacks.
fn of_settings(command: &Command) -> Option<Feature> {
    let patch = match command {
        Command::Mutate(mutation) => match &mutation.change {
            Change::UpdateRegistry(UpdateRegistry { attributes, .. })
            | Change::UpdateBroker(UpdateBroker { attributes, .. }) => &attributes.sessions,
            Change::CreateRegistry(input) => &input.settings,
            _ => return None,
        },
        Command::Put(put) => &put.attributes.sessions,
        _ => return None,
    };
    patch.non_default_settings().into_iter().find_map(Feature::of_setting)
}

/// The previous release could not read the definition, and would not run the output.
fn of_output_size(command: &Command) -> Option<Feature> {
    let Command::ChangeOutput(OutputChange::Put { output, .. }) = command else { return None };
    let is_keyword = output.stated_limits.bytes != OutputSizeLimit::Exact
        && !output.settings()["queue"]["bytes"].is_null();
    is_keyword.then_some(Feature::OUTPUT_SIZE_KEYWORDS)
}

/// The previous release could not run such a rule, and would ignore IDs.
fn of_alarms(command: &Command) -> Option<Feature> {
    let is_new = match command {
        Command::ChangeAlarms(AlarmChange::Mute(_)) => true,
        Command::ChangeAlarms(AlarmChange::Manual(change)) => !change.ids.is_empty(),
        Command::ChangeOutput(OutputChange::Put { output, .. }) => output.alarm.is_some_and(|rule| {
            let alarm = &output.settings()["alarm"];
            rule.has_keys || !alarm["time"].is_null() || !alarm["labels"].is_null()
        }),
        _ => false,
    };
    is_new.then_some(Feature::ALARM_KEYS)
}

/// The previous release cannot run an output with this format.
fn of_alertmanager(command: &Command) -> Option<Feature> {
    let Command::ChangeOutput(OutputChange::Put { output, .. }) = command else { return None };
    (output.settings()["format"] == "alertmanager").then_some(Feature::ALERTMANAGER_FORMAT)
}

/// The previous release cannot decode an attributed command.
fn of_writers(command: &Command) -> Option<Feature> {
    matches!(command, Command::Attributed(_)).then_some(Feature::WRITERS)
}

fn of_disabled_creation(command: &Command) -> Option<Feature> {
    matches!(command, Command::Mutate(it) if matches!(it.change, Change::CreateDisabledDevice(_)))
        .then_some(Feature::DISABLED_CREATION)
}
