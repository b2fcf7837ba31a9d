//! The changes to rollouts that the log carries. All of them need format 5, and bulk changes need format 6. The
//! leader proposes `Baseline`, `Release` and `Overridden` only from format 7 on.

use bytes::Bytes;
use smol_str::SmolStr;

use super::progress::{PendingCount, Rollout};
use super::record::RolloutStatus;
use crate::domain::device_command::CommandId;
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::timestamp::Timestamp;

/// A change to one rollout.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RolloutChange {
    pub registry: RegistryId,
    pub name: SmolStr,
    pub at: Timestamp,
    pub action: RolloutAction,
}

/// The content of a [`RolloutChange`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RolloutAction {
    /// Adds a rollout without records, unless the same specification already exists under this name.
    Create(Box<Rollout>),
    Pause,
    Resume {
        accept_failures: bool,
    },
    /// Opens this wave, from 0, if the rollout waits for its approval. Needs format 11.
    Approve {
        wave: u8,
    },
    Cancel,
    /// Cancels the rollout's family, and adds the bulk change that undoes it. Needs format 12.
    Rollback(RollbackRequest),
    /// The leader's decisions about the rollout with this ID. From the time of expiry, ends the rollout instead.
    Steps {
        id: u64,
        steps: Vec<RolloutStep>,
    },
}

/// The content of [`RolloutAction::Rollback`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RollbackRequest {
    /// The ID of the new bulk change.
    pub id: u64,
    /// A normalized patch to send instead of each device's previous values.
    pub config: Option<String>,
    /// The family's records, as the proposer has counted them. That is an upper bound for the changed devices.
    pub devices: u64,
}

/// One decision of the leader. A step whose conditions no longer hold is ignored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RolloutStep {
    /// Creates the record of a device and makes its change, or does neither. The device must have no record, and the
    /// rollout must be running and have room.
    Start(DeviceId, DeviceStart),
    /// Changes the status of a started or watched device, or fails one that has succeeded while later waves are closed.
    Move { device: DeviceId, from: RolloutStatus, to: RolloutStatus },
    /// Replaces the count of pending devices, which was taken when the rollout had `records` records.
    Count { pending: PendingCount, records: u64 },
    /// Opens the wave after this one, or pauses for its approval.
    Advance { wave: u8 },
    /// Ends a rollout in which a count has found no pending device.
    Finish,
    /// Pauses because a node lacks memory or disk space.
    PauseForQuota,
    /// A bulk change has reached the devices that matched. Those that are still counted as pending are deferred
    /// without a record, as in format 6.
    Applied,
    /// Sets how long a connection must last, for a device that the same log entry has started. Only the leader can
    /// tell which connection subscribes to the rollout's topic, because that depends on a setting of the node.
    Baseline { device: DeviceId, steady_s: u32 },
    /// Sends a connected device the bulk commands that were deferred or paused, as far as there is room.
    Release(DeviceId),
}

/// How a device starts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DeviceStart {
    /// Stores the merged config, if the stored one still has this version. From format 12 on, `previous` is the patch
    /// that undoes the change.
    Patch { config: Bytes, version: u64, previous: Option<Bytes> },
    /// As `Patch`, but skips the device, and therefore needs no room. `None` if the stored config needs no change.
    Unchanged { config: Option<Bytes>, version: u64, previous: Option<Bytes> },
    /// Sends the rollout's command under this ID.
    Send(CommandId),
    /// Fails a device whose config cannot be patched.
    Unpatchable,
    /// Skips a device that has taken the newer change `by`, which replaces all of this change or a part. Needs no room,
    /// and also works while the rollout is paused. Only logs of format 7 have this for a started or watched device.
    Overridden { by: SmolStr, is_whole: bool },
}

impl DeviceStart {
    /// The patch that undoes the change, if the start carries one.
    pub fn previous(&self) -> Option<&Bytes> {
        match self {
            Self::Patch { previous, .. } | Self::Unchanged { previous, .. } => previous.as_ref(),
            Self::Send(_) | Self::Unpatchable | Self::Overridden { .. } => None,
        }
    }

    /// The config that the start stores, if any.
    pub fn config(&self) -> Option<&Bytes> {
        match self {
            Self::Patch { config, .. } => Some(config),
            Self::Unchanged { config, .. } => config.as_ref(),
            Self::Send(_) | Self::Unpatchable | Self::Overridden { .. } => None,
        }
    }
}

impl RolloutChange {
    /// The leader's steps for a rollout.
    pub fn steps(rollout: &Rollout, at: Timestamp, steps: Vec<RolloutStep>) -> Self {
        let action = RolloutAction::Steps { id: rollout.id, steps };
        Self { registry: rollout.registry.clone(), name: rollout.name.clone(), at, action }
    }

    /// Whether the change adds a rollout or records, and so needs more memory and disk space. A rollback does not
    /// count, because it must be able to stop its family on a node that lacks memory.
    pub fn grows_catalog(&self) -> bool {
        match &self.action {
            RolloutAction::Create(_) => true,
            RolloutAction::Steps { steps, .. } => {
                steps.iter().any(|step| matches!(step, RolloutStep::Start(..)))
            }
            RolloutAction::Pause
            | RolloutAction::Resume { .. }
            | RolloutAction::Approve { .. }
            | RolloutAction::Rollback(_)
            | RolloutAction::Cancel => false,
        }
    }
}

/// A patch that a change of one device's config contradicts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OverriddenRollout {
    pub id: u64,
    /// Whether the change sets every key of the patch.
    pub is_whole: bool,
}
