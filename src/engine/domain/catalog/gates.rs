//! The table of format gates: rules that changed the effect of an existing catalog command.
//!
//! An old log must replay with the old rules, and during an upgrade, nodes of two releases apply the same log. So each
//! rule stays off until the catalog has applied a command of the rule's format, and the code for the old rule stays
//! too. Ask with `Catalog::has`. Anything that only the proposer must check is a `Feature` of the store instead.

/// A rule that the catalog follows from a certain data format on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Gate {
    /// The first format with the rule.
    pub(super) format: u32,
}

/// Earlier formats all have the same rules, so the catalog and its snapshots do not tell them apart.
pub(super) const FIRST_GATED_FORMAT: u32 = 4;

impl Gate {
    const fn since(format: u32) -> Self {
        Self { format }
    }
}

/// Format 4, release 0.4.0.
impl Gate {
    /// Limits of stored messages reject only growth.
    /// Before: a lowered limit also rejected a replacement that was no larger.
    pub const STORED_LIMITS_ON_GROWTH: Self = Self::since(4);
    /// A backend's subscriptions have their own size limit.
    /// Before: backends had the limit of devices.
    pub const BACKEND_SUBSCRIPTION_LIMITS: Self = Self::since(4);
    /// A command in flight can be canceled, or replaced by its key.
    /// Before: only an unsent command could.
    pub const WITHDRAWAL_OF_SENT_COMMANDS: Self = Self::since(4);
    /// A device keeps at least as many finished commands as its mailbox holds.
    /// Before: a fixed number.
    pub const COMMAND_HISTORY_BY_QUOTA: Self = Self::since(4);
    /// Fair shares and folder quotas apply, and the largest folder loses finished commands first.
    /// Before: only cluster-wide quotas applied, and the cluster's oldest finished command was deleted.
    pub const FAIR_SHARES: Self = Self::since(4);
    /// A full shared subscription drops an offline member for a new one.
    /// Before: the new member was rejected.
    pub const MEMBER_DISPLACEMENT: Self = Self::since(4);
}

/// Format 5, release 0.5.0.
impl Gate {
    /// A small update of a stored message is exempt from the fair share.
    /// Before: any growth above the share was rejected.
    pub const SMALL_UPDATES: Self = Self::since(5);
    /// A tick expires only a few sessions.
    /// Before: as many as the tick's item limit allowed.
    pub const PACED_EXPIRY: Self = Self::since(5);
}

/// Format 6, release 0.6.0.
impl Gate {
    /// A mass disconnect ends sessions and publishes last wills in pieces.
    /// Before: one log entry ended all sessions.
    pub const PACED_DISCONNECTS: Self = Self::since(6);
    /// A label that an operator has written stays the operator's, even if a claim repeats its value.
    /// Before: the label counted as a copy of the claim, except on an adopted device.
    pub const OPERATOR_LABELS: Self = Self::since(6);
    /// At the quota, a new API token replaces an expired one.
    /// Before: the new token was rejected.
    pub const EXPIRED_TOKEN_EVICTION: Self = Self::since(6);
    /// A device that reuses an ID is pending in unfinished rollouts.
    /// Before: the deleted device's records stayed.
    pub const REUSED_DEVICE_IDS: Self = Self::since(6);
    /// Old rollouts are archived, and keep their records while an older patch needs them.
    /// Before: old rollouts were deleted.
    pub const ROLLOUT_ARCHIVE: Self = Self::since(6);
    /// A watched device must stay connected for a time that depends on its earlier connection.
    /// Before: no such time was recorded.
    pub const STEADY_CONNECTIONS: Self = Self::since(6);
    /// A device that has succeeded in a rollout can still report a failure.
    /// Before: success was final.
    pub const LATE_FAILURES: Self = Self::since(6);
}

/// Format 7, release 0.7.0.
impl Gate {
    /// A client's pending last will is published before its next connection opens, whatever its client ID.
    /// Before: the will could overwrite the new connection's status.
    pub const WILLS_BEFORE_RETURN: Self = Self::since(7);
    /// Writing all labels makes them the operator's, where format 4 did not record which were copies of claims.
    /// Before: only recorded copies could be taken over.
    pub const RELEASE_OF_UNKNOWN_COPIES: Self = Self::since(7);
    /// An operation records the name and credentials of what it deletes.
    /// Before: only the ID.
    pub const REMOVAL_RECORDS: Self = Self::since(7);
    /// The catalog records each device whose mailbox has no room for a bulk command, and queues or replaces that
    /// command in log order.
    /// Before: the leader checked the quotas, only counted such devices, and found them again by scanning.
    pub const DEFERRED_COMMANDS: Self = Self::since(7);
    /// Pausing a bulk command holds its unsent copies.
    /// Before: copies that were already in mailboxes were sent.
    pub const HELD_BULK_COMMANDS: Self = Self::since(7);
    /// At the quota of rollout records, bulk changes give up their records first.
    /// Before: bulk changes were treated like other rollouts.
    pub const EXPENDABLE_RECORDS: Self = Self::since(7);
}

/// Format 8, release 0.8.0.
impl Gate {
    /// Applications get a monitoring message when a device is created, becomes silent or resumes, and their shared
    /// subscriptions get the same payload as their other subscriptions.
    /// Before: these changes had no event, and shared subscriptions got the backend's payload.
    pub const DEVICE_PRESENCE: Self = Self::since(8);
    /// A device counts as expiring by the certificate that it last used.
    /// Before: by its certificate that expires last.
    pub const EXPIRY_OF_USED_CERTIFICATE: Self = Self::since(8);
    /// A device that has started keeps its place in the wave if it is disabled or deleted, and cannot be overridden.
    /// Before: another device took the place.
    pub const KEPT_WAVE_PLACES: Self = Self::since(8);
}

/// Format 9, release 0.9.0.
impl Gate {
    /// Ticks remove expired operations.
    /// Before: only later API changes did.
    pub const HISTORY_EXPIRY: Self = Self::since(9);
    /// Deleting a registry records the certificates that a fleet file may restore.
    /// Before: only the operation history showed them.
    pub const TEARDOWN_RECORDS: Self = Self::since(9);
}

/// Format 11, release 0.11.0: safe defaults.
impl Gate {
    /// The first command of the format makes the monitoring of every registry private.
    /// Before: monitoring was private only on request.
    pub const PRIVATE_MONITORING: Self = Self::since(11);
    /// A put gives a registry or CA that it creates the defaults for the settings that it omits.
    /// Before: omitted settings were off.
    pub const PUT_DEFAULTS: Self = Self::since(11);
    /// A put stores a CA's `strict: false`.
    /// Before: it was stored as absent.
    pub const LENIENT_AUTHORITIES: Self = Self::since(11);
    /// A deletion leaves tombstones when its operation leaves the history, and a pruned certificate becomes restorable.
    /// Before: the deletion was forgotten, and the certificate counted as revoked.
    pub const TOMBSTONES: Self = Self::since(11);
    /// The catalog remembers for a while when a topic's stored message was deleted or has expired.
    /// Before: such a topic left no trace.
    pub const CLEARED_TOPICS: Self = Self::since(11);
    /// A finished command records the size of a payload that it truncates.
    /// Before: the size was lost.
    pub const PAYLOAD_SIZES: Self = Self::since(11);
    /// A queue limit that no operator has stated follows the free disk space, and an output drops nothing.
    /// Before: such a limit had a fixed default.
    pub const AUTO_QUEUES: Self = Self::since(11);
    /// A rollback stores its patch for disabled devices too.
    /// Before: no rollout started a disabled device.
    pub const ROLLBACK_OF_DISABLED: Self = Self::since(11);
    /// A device may retain 100,000 topics, unless the operator has set the quota.
    /// Before: 10,000, and the catalog did not record whether the operator had set that value.
    pub const MORE_RETAINED_TOPICS: Self = Self::since(11);
    /// A registry or broker may have 64 outputs, unless the operator has set the quota.
    /// Before: 16, and the catalog did not record whether the operator had set that value.
    pub const MORE_OUTPUTS: Self = Self::since(11);
}

/// Format 12, release 0.12.0.
impl Gate {
    /// Pending calls have their own quota, and finished ones are displaced before commands and never displace one.
    /// Before: calls and commands shared both limits.
    pub const SEPARATE_CALLS: Self = Self::since(12);
    /// The catalog records the writer of each part, and keeps what a fleet file prunes. Pruning a device that was
    /// disabled outside a fleet file counts as a deletion.
    /// Before: only deleted devices and credentials left a trace.
    pub const WRITERS: Self = Self::since(12);
    /// A registry that a fleet file creates keeps its devices' reports as recent messages. Before, it kept nothing.
    pub const RECENT_MESSAGES: Self = Self::since(12);
    /// A deleted password also leaves a tombstone for its hash.
    /// Before: only for its name, which a later password could use and lose by a prune.
    pub const HASH_TOMBSTONES: Self = Self::since(12);
    /// Changes of rules and devices request reviews. A person also clears pending alarms, and that leaves a record.
    /// An alarm counts 450 bytes, and a message from the start of a pause shortens that pause for `for`.
    /// Before: rules saw only new messages, only active alarms were cleared, and an alarm counted 300 bytes.
    pub const ALARM_KEYS: Self = Self::since(12);
    /// The events `created` and `updated` of a put have the command's time.
    /// Before: they had that of the partition's turn, which could precede the device.
    pub const PUT_EVENT_TIMES: Self = Self::since(12);
    /// No certificate is restorable after the operation that removes it.
    /// Before: it was, if that operation displaced an earlier prune of it from the history.
    pub const REMOVAL_ENDS_RESTORABLE: Self = Self::since(12);
    /// CAs, issuers and authenticators admit no device or certificate that was deleted before the registry had them.
    /// Before: only later deletions blocked a name or a certificate.
    pub const PROVISIONING_READS_TOMBSTONES: Self = Self::since(12);
    /// A patch keeps the previous values of its devices, and its retries keep their records as long as it does.
    /// Before: a rollback was another rollout, with values that the operator had to supply.
    pub const ROLLBACKS: Self = Self::since(12);
    /// Only an approval that names its wave ends a pause for approval.
    /// Before: resuming did too.
    pub const EXPLICIT_APPROVALS: Self = Self::since(12);
}
