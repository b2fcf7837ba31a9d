//! Estimates the catalog's memory from the counters of its tables.
//!
//! Each constant includes the index entries of its item. `tests/aging/cases/breakdown.py` compares the estimates with
//! the heap.

use crate::domain::catalog::clients::session_lookup::SessionLookup;
use crate::domain::catalog::state::Catalog;
use crate::domain::fairness::UsageLedger;
use crate::domain::memory_parts::{MemoryBreakdown, MemoryPart};

const SPACE_BYTES: u64 = 2000;
/// Without the device's own fields.
const DEVICE_BYTES: u64 = 260;
/// Without the PEM text.
const CERTIFICATE_BYTES: u64 = 280;
const RESTORABLE_CERTIFICATE_BYTES: u64 = 70;
const TOMBSTONE_BYTES: u64 = 80;
const PASSWORD_BYTES: u64 = 170;
const SESSION_BYTES: u64 = 400;
/// With a few subscriptions.
const PACKED_SESSION_BYTES: u64 = 250;
/// What a persistent session takes in addition while it is connected, or if it cannot be packed.
const WHOLE_SESSION_BYTES: u64 = 350;
/// With a small payload.
const WILL_BYTES: u64 = 600;
/// In addition to what the quota counts.
const COMMAND_BYTES: u64 = 100;
const ROLLOUT_RECORD_BYTES: u64 = 120;
const IDEMPOTENCY_KEY_BYTES: u64 = 550;

impl Catalog {
    /// The catalog's share of a node's memory, without subscriptions. Visits registries, but no device or session.
    pub fn memory_breakdown(&self) -> MemoryBreakdown {
        use MemoryPart::{
            Commands, Credentials, Devices, OperationHistory, Queues, Rollouts, Sessions, StoredMessages,
        };
        let mut parts = MemoryBreakdown::default();
        for (part, count, item_bytes) in [
            (Devices, self.registries.len() + self.brokers.len(), SPACE_BYTES),
            (Devices, self.devices.len(), DEVICE_BYTES),
            (Credentials, self.certificate_count(), CERTIFICATE_BYTES),
            (Credentials, self.restorable.len(), RESTORABLE_CERTIFICATE_BYTES),
            (Credentials, self.tombstones.len(), TOMBSTONE_BYTES),
            (Credentials, self.devices.password_count(), PASSWORD_BYTES),
            (Sessions, self.sessions.count(), SESSION_BYTES),
            (Sessions, self.persistent.count(), PACKED_SESSION_BYTES),
            (Sessions, self.persistent.whole_count(), WHOLE_SESSION_BYTES),
            (Sessions, self.wills.table.len(), WILL_BYTES),
            (OperationHistory, self.idempotency.len(), IDEMPOTENCY_KEY_BYTES),
        ] {
            parts.add(part, count as u64 * item_bytes);
        }
        parts.add(Devices, self.devices.device_bytes() + self.writers.memory_bytes() + self.pruned.bytes);
        parts.add(Sessions, self.sessions.topic_list_bytes() + self.persistent.topic_list_bytes());
        parts.add(Credentials, self.index.certificate_text_bytes.0 + self.provisioning.memory_bytes());
        parts.add(Credentials, self.revocations.usage().total());
        parts.add(StoredMessages, self.messages.memory_bytes() + self.alarm_bytes(UsageLedger::total));
        for commands in [&self.mailboxes.open, &self.mailboxes.done] {
            parts.add(Commands, commands.bytes + commands.count * COMMAND_BYTES);
        }
        parts.add(Rollouts, self.rollout_record_count() * ROLLOUT_RECORD_BYTES);
        parts.add(OperationHistory, self.operations.memory_bytes());
        parts.add(Queues, self.spool_bytes());
        parts
    }
}
