//! Decides which audit records a call leaves.

use std::sync::Arc;

use rookery_engine::domain::token::ApiToken;
use tonic::{Code, Status};

use super::AccessGate;
use super::method::{Audited, Method};
use crate::api::audit::{AuditedCall, IdentifiedCaller};
use crate::api::call_audit::CallAudit;

/// Audits a call when it ends. Also audits on drop, because a canceled call may still have made a change.
pub(super) struct PendingAudit<'a> {
    pub call: AuditedCall,
    /// Whether the handler has reported that it changed nothing.
    pub is_dry_run: bool,
    gate: &'a AccessGate,
    method: &'static Method,
    identified: Option<IdentifiedCaller>,
    of_handler: Option<CallAudit>,
    has_ended: bool,
}

impl<'a> PendingAudit<'a> {
    pub fn new(
        gate: &'a AccessGate,
        method: &'static Method,
        call: AuditedCall,
        identified: Option<IdentifiedCaller>,
    ) -> Self {
        Self { call, is_dry_run: false, gate, method, identified, of_handler: None, has_ended: false }
    }

    /// Lets the handler of the admitted call add to its records.
    pub fn for_handler(&mut self) -> CallAudit {
        self.of_handler.insert(CallAudit::new(Arc::clone(&self.gate.auditor), self.call.clone())).clone()
    }

    fn identified_token(&self) -> Option<&Arc<ApiToken>> {
        self.identified.as_ref()?.0.get()
    }

    pub fn end(&mut self, outcome: Result<(), &Status>) {
        self.has_ended = true;
        let identified = self.identified_token().cloned();
        let is_change =
            (self.method.audited == Audited::AsChange && !self.is_dry_run) || identified.is_some();
        let mut notes = self.of_handler.as_ref().map(CallAudit::take_notes).unwrap_or_default();
        let mut call = std::mem::take(&mut self.call);
        call.token = call.token.or(identified);
        call.detail = notes.detail.take().unwrap_or(call.detail);
        let auditor = &self.gate.auditor;
        let is_denied =
            |status: &Status| matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied);
        match outcome {
            Ok(()) if notes.has_recorded_changes => {}
            _ if is_change || outcome.is_err_and(is_denied) => auditor.note(call, outcome),
            Err(status) => auditor.log_failure(&call, status),
            Ok(()) => {
                let is_read = self.method.audited == Audited::AsRead;
                for read in notes.reads(call, is_read, || self.gate.tokens.catalog()) {
                    auditor.note(read, outcome);
                }
            }
        }
    }
}

impl Drop for PendingAudit<'_> {
    fn drop(&mut self) {
        if !self.has_ended && (self.call.token.is_some() || self.identified_token().is_some()) {
            self.end(Err(&Status::cancelled("the caller did not wait for the response")));
        }
    }
}
