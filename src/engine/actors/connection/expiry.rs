//! Closes a connection when the JWT or the certificate that it logged in with expires.

use std::time::Duration;

use actix::prelude::{AsyncContext, Context};

use super::{ConnectionActor, Phase};
use crate::actors::close::CloseReason;
use crate::actors::session::authenticator::{ClientIdentity, LoginMethod};
use crate::clock;

/// Timers do not follow corrections of the cluster time, so the remaining time is recomputed at this interval.
const RECHECK_INTERVAL: Duration = Duration::from_secs(60);
/// While the expiry is further away than [`DISTANT`], the interval is longer, so that a large fleet rarely wakes.
const DISTANT_RECHECK_INTERVAL: Duration = Duration::from_hours(1);
const DISTANT: Duration = Duration::from_hours(24);

impl ConnectionActor {
    /// Does nothing unless the session has an expiry.
    pub(super) fn watch_expiry(&mut self, context: &mut Context<Self>) {
        let Phase::Live(session) = &self.phase else { return };
        let expires_at = match &session.identity.login {
            LoginMethod::External(login) => login.expires_at,
            _ => session.identity.certificate_deadline,
        };
        let Some(expires_at) = expires_at else { return };
        let remaining = Duration::from_nanos(expires_at.nanoseconds.saturating_sub(clock::now().nanoseconds));
        if !remaining.is_zero() {
            let interval = if remaining > DISTANT { DISTANT_RECHECK_INTERVAL } else { RECHECK_INTERVAL };
            context.run_later(remaining.min(interval), Self::watch_expiry);
        } else if session.identity.certificate_deadline.is_none() {
            self.link.request_close(CloseReason::TokenExpired);
        } else if self.disconnects_expired(&session.identity) {
            self.link.request_close(CloseReason::CertificateExpired);
        }
    }

    /// An operator who cannot renew in time turns the setting off, which must spare the open connections too.
    fn disconnects_expired(&self, identity: &ClientIdentity) -> bool {
        self.environment.catalog.read(|catalog| {
            catalog
                .session_settings(&identity.principal.space())
                .is_some_and(|it| it.disconnect_expired_certificates)
        })
    }
}
