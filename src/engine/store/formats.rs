//! Commands that need a newer format. A node of the previous release would skip such a command or apply it differently,
//! so the command is refused until all members write that format.

use std::time::Duration;

use super::catalog::CatalogHandle;
use super::error::StoreError;
use super::features::Feature;
use crate::clock;
use crate::domain::catalog::{
    Ancestry, Change, Command, IdentityChange, MailboxChange, MailboxStep, OutputChange, ProvisioningChange,
    RevocationChange, UpdateBroker, UpdateRegistry,
};
use crate::domain::revocation::RevocationEdit;
use crate::domain::rollout::change::RolloutAction;
use crate::domain::token::Role;

/// How long a change waits for the cluster to switch to a newer format. Covers several of the leader's format checks.
const FORMAT_WAIT: Duration = Duration::from_secs(3);
const FORMAT_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The checks of format 11. Each returns the feature that a command needs, if the previous release lacks it.
const CHECKS: &[fn(&Command) -> Option<Feature>] = &[
    of_alarms,
    of_apply,
    of_approval,
    of_calls,
    of_delay,
    of_operator_role,
    of_over_quota,
    of_override,
    of_revocations,
    of_settings,
    of_strictness,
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

/// The previous release would ignore a registry or broker setting that it lacks.
fn of_settings(command: &Command) -> Option<Feature> {
    let patch = match command {
        Command::Mutate(mutation) => match &mutation.change {
            Change::UpdateRegistry(UpdateRegistry { attributes, .. })
            | Change::UpdateBroker(UpdateBroker { attributes, .. }) => &attributes.sessions,
            _ => return None,
        },
        Command::Put(put) => &put.attributes.sessions,
        _ => return None,
    };
    patch.non_default_settings().into_iter().find_map(Feature::of_setting)
}

/// The previous release cannot decode the command.
fn of_strictness(command: &Command) -> Option<Feature> {
    matches!(command, Command::DecideStrictness(_)).then_some(Feature::STRICTNESS_DECISIONS)
}

/// The previous release cannot decode the command.
fn of_delay(command: &Command) -> Option<Feature> {
    matches!(command, Command::StoreDelayed(..)).then_some(Feature::DELAYED_MESSAGES)
}

/// The previous release cannot run an alarm rule, or decode its commands.
fn of_alarms(command: &Command) -> Option<Feature> {
    let is_rule =
        matches!(command, Command::ChangeOutput(OutputChange::Put { output, .. }) if output.alarm.is_some());
    (is_rule || matches!(command, Command::ChangeAlarms(_))).then_some(Feature::ALARMS)
}

/// The previous release would prune both kinds of credentials, and cannot decode exported revocations.
fn of_apply(command: &Command) -> Option<Feature> {
    match command {
        Command::Put(put) if put.credentials.kept_kind.is_some() => Some(Feature::PARTIAL_PRUNING),
        Command::ChangeOnboarding(_, ProvisioningChange::Block(_)) => Some(Feature::EXPORTED_REVOCATIONS),
        _ => None,
    }
}

/// The previous release would ignore a lock-out, a link and a postponed warning, and cannot decode a delta list's date.
fn of_revocations(command: &Command) -> Option<Feature> {
    let Command::ChangeRevocations(RevocationChange::Store(batch, _)) = command else { return None };
    if batch.issuer.is_locked_out {
        return Some(Feature::CA_LOCK_OUTS);
    }
    if batch.issuer.ancestry != Ancestry::Undecided {
        return Some(Feature::CA_LINKS);
    }
    batch.edits.iter().find_map(|edit| match edit {
        RevocationEdit::SetDeltaUpdate(..) => Some(Feature::DELTA_CRLS),
        RevocationEdit::SetValidity(_, validity) => validity.quiet_until_s.map(|_| Feature::CRL_SCHEDULES),
        RevocationEdit::Revoke(_) | RevocationEdit::Hold(..) | RevocationEdit::Release(..) => None,
    })
}

/// The previous release would treat a call as a command, and deliver it later.
fn of_calls(command: &Command) -> Option<Feature> {
    let Command::ChangeMailbox(MailboxChange { step: MailboxStep::Send(sent), .. }) = command else {
        return None;
    };
    sent.is_call().then_some(Feature::CALLS)
}

/// The previous release cannot decode the step.
fn of_over_quota(command: &Command) -> Option<Feature> {
    matches!(command, Command::ChangeMailbox(MailboxChange { step: MailboxStep::OverQuota(_), .. }))
        .then_some(Feature::FAILED_COMMANDS)
}

/// The previous release would store the config without recording the device in the rollouts.
fn of_override(command: &Command) -> Option<Feature> {
    matches!(command, Command::OverrideConfig(..)).then_some(Feature::TWIN_OVERRIDES)
}

/// The previous release cannot decode the role.
fn of_operator_role(command: &Command) -> Option<Feature> {
    let has_operator = match command {
        Command::CreateToken(new) => new.token.has_role(Role::Operator),
        Command::ChangeIdentity(IdentityChange::PutIssuer(issuer)) => {
            issuer.sso.as_ref().is_some_and(|sso| sso.gives_role(Role::Operator))
        }
        _ => false,
    };
    has_operator.then_some(Feature::OPERATOR_ROLE)
}

/// The previous release cannot decode the action.
fn of_approval(command: &Command) -> Option<Feature> {
    let Command::ChangeRollout(change) = command else { return None };
    matches!(change.action, RolloutAction::Approve { .. }).then_some(Feature::WAVE_APPROVALS)
}
