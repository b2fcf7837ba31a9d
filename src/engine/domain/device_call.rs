//! Calls: device commands that never wait in the mailbox, and whose caller learns whether the device may have acted.
//!
//! The log entry that accepts a call either assigns it to one connection or fails it. A call has a single attempt, and
//! is reported as not sent only by that entry or by that connection.

use std::sync::Arc;

use bytes::Bytes;

use super::device_command::{CommandEnding, CommandId, CommandKind, CommandStatus, MailboxCommand};
use super::not_sent::NotSentCause;
use super::timestamp::Timestamp;
use crate::mqtt::qos::QoS;

/// The default timeout of a call, in seconds.
pub const TIMEOUT_DEFAULT_S: u32 = 10;
/// The maximum timeout of a call, in seconds. Shorter than the idle timeout of load balancers.
pub const TIMEOUT_MAX_S: u32 = 25;
/// For how many seconds after its deadline a call's outcome is kept for retries, whatever displaces the command.
const OUTCOME_KEPT_S: u64 = 120;

/// What the caller of a call is told.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallOutcome {
    /// The device has replied. If no reply is expected: it has sent PUBACK, or the call was written with QoS 0.
    Answered,
    NotSent(NotSentCause),
    /// The device may have executed the call.
    Unknown,
}

impl CallOutcome {
    /// The names of all outcomes.
    pub const NAMES: [&'static str; 3] = ["answered", "not-sent", "unknown"];

    /// The position of the outcome in [`Self::NAMES`].
    pub const fn index(self) -> usize {
        match self {
            Self::Answered => 0,
            Self::NotSent(_) => 1,
            Self::Unknown => 2,
        }
    }

    /// The name in the API, in lifecycle events and in metrics.
    pub const fn as_str(self) -> &'static str {
        Self::NAMES[self.index()]
    }
}

impl MailboxCommand {
    /// Creates a call that has no subtopic, and expects a reply.
    pub fn call(id: CommandId, payload: Bytes, now: Timestamp, timeout_s: u32) -> Self {
        let command = Self::new(id, payload, now, timeout_s);
        Self { kind: CommandKind::Call, expects_reply: true, attempts_max: 1, ..command }
    }

    pub fn is_call(&self) -> bool {
        self.kind == CommandKind::Call
    }

    /// The outcome of a call, as far as it is known.
    pub fn call_outcome(&self) -> CallOutcome {
        match (self.ending.as_deref(), self.status) {
            (Some(CommandEnding::NotSent(cause)), _) => CallOutcome::NotSent(*cause),
            (Some(CommandEnding::OutOfAttempts), _)
            | (_, CommandStatus::Expired | CommandStatus::Canceled) => CallOutcome::Unknown,
            _ if self.is_done() => CallOutcome::Answered,
            _ => CallOutcome::Unknown,
        }
    }

    /// The outcome of a finished call; `None` for any other command.
    pub fn final_outcome(&self) -> Option<CallOutcome> {
        (self.is_call() && self.is_done()).then(|| self.call_outcome())
    }

    /// The highest QoS with which the command is sent. A call is never resent, and its reply acknowledges it. With
    /// QoS 1, a client library could keep a record for its packet ID forever.
    pub fn qos_max(&self) -> QoS {
        if self.is_call() && self.expects_reply { QoS::AtMostOnce } else { QoS::AtLeastOnce }
    }

    /// Until when a retry of a call must find its outcome.
    pub fn outcome_kept_until(&self) -> Timestamp {
        self.expires_at.plus_seconds(OUTCOME_KEPT_S)
    }

    /// A copy of a finished call without its payload and reply.
    pub(super) fn outcome_only(self: &Arc<Self>) -> Arc<Self> {
        let mut outcome = self.with_reply_up_to(0);
        let call = Arc::make_mut(&mut outcome);
        let kept_bytes = std::mem::take(&mut call.payload).len();
        call.original_payload_bytes = call.original_payload_bytes.max(kept_bytes as u32);
        outcome
    }

    /// Finishes a call that the device never receives.
    pub(super) fn finish_unsent(&mut self, cause: NotSentCause, at: Timestamp) {
        self.attempts = 0;
        self.ending = Some(Box::new(CommandEnding::NotSent(cause)));
        self.finish(CommandStatus::Failed, Some(at));
    }
}
