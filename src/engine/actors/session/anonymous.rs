//! The username and password with which clients that present no credentials log in, if the operator has configured
//! them. Such a client then has an ordinary identity, so topic rules, quotas and revocation apply as usual.
//!
//! Whether a client is anonymous is decided before any credential is checked, so a rejection never falls back to the
//! anonymous identity.

use std::sync::Arc;

use futures::FutureExt as _;
use parking_lot::RwLock;
use smol_str::{SmolStr, format_smolstr};
use zeroize::Zeroizing;

use super::authenticator::{
    Authenticator, LoginAttempt, LoginDecision, LoginMethod, LoginRefusal, LoginVerdict, refusal,
};
use super::event_log::without_jwt;
use crate::actors::shard::buffer::AnonymousEligibility;
use crate::domain::connection_event::Refusal;
use crate::mqtt::reason::Reason;
use crate::observe::refused_clients::AnonymousObstacle;
use crate::verify::jwt::looks_like_jwt;

/// The connection log truncates a longer username of an anonymous client.
const LOGGED_USERNAME_CHARACTERS_MAX: usize = 100;

/// The credentials of anonymous clients.
pub struct AnonymousLogin {
    username: String,
    password: RwLock<Zeroizing<Vec<u8>>>,
    /// Whether clients with unknown usernames are anonymous too.
    accepts_any_username: bool,
}

impl AnonymousLogin {
    pub fn new(username: String, password: &str, accepts_any_username: bool) -> Self {
        Self {
            username,
            password: RwLock::new(Zeroizing::new(password.as_bytes().to_vec())),
            accepts_any_username,
        }
    }

    /// Replaces the password for later logins.
    pub fn set_password(&self, password: &str) {
        *self.password.write() = Zeroizing::new(password.as_bytes().to_vec());
    }

    /// The username and the current password.
    fn credentials(&self) -> (String, Zeroizing<Vec<u8>>) {
        (self.username.clone(), self.password.read().clone())
    }
}

impl Authenticator {
    /// Authenticates a client on a node that has anonymous access.
    pub(super) fn decide_with_anonymous(
        &self,
        login: &Arc<AnonymousLogin>,
        attempt: LoginAttempt,
        departure: impl Future<Output = ()> + 'static,
    ) -> LoginVerdict {
        // Some libraries send empty strings when no credentials are set.
        let has_credentials = attempt.username.as_ref().is_some_and(|username| !username.is_empty())
            || attempt.password.as_ref().is_some_and(|password| !password.is_empty());
        let obstacle = obstacle_of(&attempt.anonymous)
            .filter(|_| !has_credentials || login.accepts_any_username && !self.can_check(&attempt));
        let verdict = match attempt.anonymous {
            AnonymousEligibility::Eligible if !has_credentials => {
                self.by_anonymous(login, attempt, departure)
            }
            AnonymousEligibility::Eligible if login.accepts_any_username && !self.can_check(&attempt) => {
                let (this, login) = (self.clone(), Arc::clone(login));
                LoginVerdict::Later(Box::pin(async move {
                    // The username may be a device that was just created through another node.
                    this.catch_up().await?;
                    let verdict = match this.can_check(&attempt) {
                        true => this.by_credentials(attempt, departure),
                        false => this.by_anonymous(&login, attempt, departure),
                    };
                    verdict.decision().await
                }))
            }
            AnonymousEligibility::UnlistedOrigin(_) if !has_credentials => {
                let reason = "the client's origin is not in security.anonymous_origins";
                LoginVerdict::Now(Err(refusal(Reason::NotAuthorized, reason, Refusal::AnonymousOrigin, None)))
            }
            _ => self.by_credentials(attempt, departure),
        };
        let Some(obstacle) = obstacle else { return verdict };
        map_decision(verdict, |decision| {
            decision.map_err(|refused| LoginRefusal { anonymous_obstacle: Some(obstacle), ..refused })
        })
    }

    /// Whether a local identity, an authenticator or an issuer is responsible for the credentials, valid or not.
    fn can_check(&self, attempt: &LoginAttempt) -> bool {
        let username = attempt.username.as_deref().unwrap_or_default();
        let is_token =
            attempt.password.as_ref().is_some_and(|password| looks_like_jwt(password.trim_ascii()));
        self.catalog.read(|catalog| {
            catalog.login(username).is_some()
                || catalog.authenticator_for(username).is_some()
                || is_token && catalog.issuers().next().is_some()
        })
    }

    /// Logs the client in with `login`, and discards the password that the client sent.
    fn by_anonymous(
        &self,
        login: &AnonymousLogin,
        attempt: LoginAttempt,
        departure: impl Future<Output = ()> + 'static,
    ) -> LoginVerdict {
        let mark = log_mark(attempt.username.as_deref().unwrap_or_default());
        let (username, password) = login.credentials();
        let verdict = self.by_password(username, password, attempt.client_id, attempt.peer, departure);
        map_decision(verdict, |decision| as_anonymous(decision, mark))
    }
}

fn obstacle_of(eligibility: &AnonymousEligibility) -> Option<AnonymousObstacle> {
    match eligibility {
        AnonymousEligibility::UnlistedOrigin(origin) | AnonymousEligibility::NoListedOrigins(origin) => {
            Some(AnonymousObstacle::Origin(Arc::clone(origin)))
        }
        AnonymousEligibility::UnlistedAddress => Some(AnonymousObstacle::Address),
        AnonymousEligibility::Eligible | AnonymousEligibility::Ineligible => None,
    }
}

fn map_decision(
    verdict: LoginVerdict,
    change: impl FnOnce(LoginDecision) -> LoginDecision + 'static,
) -> LoginVerdict {
    match verdict {
        LoginVerdict::Now(decision) => LoginVerdict::Now(change(decision)),
        LoginVerdict::Later(pending) => LoginVerdict::Later(Box::pin(pending.map(change))),
    }
}

/// The text that the connection log adds to an anonymous login.
pub fn log_mark(sent_username: &str) -> SmolStr {
    const MARK: &str = ", anonymous: true";
    if sent_username.is_empty() {
        return SmolStr::new_static(MARK);
    }
    let shown: String = without_jwt(sent_username).chars().take(LOGGED_USERNAME_CHARACTERS_MAX).collect();
    format_smolstr!("{MARK}, username: {shown:?}")
}

/// Marks the result of a login with the [`AnonymousLogin`], so that the logs blame the settings and not the client.
fn as_anonymous(decision: LoginDecision, mark: SmolStr) -> LoginDecision {
    let refused = match decision {
        Ok(mut identity) => {
            match &mut identity.login {
                LoginMethod::External(login) => login.description.push_str(&mark),
                login => *login = LoginMethod::Anonymous(mark),
            }
            return Ok(identity);
        }
        Err(refused) => refused,
    };
    let (why, reason) = match refused.why {
        Refusal::UnknownLogin => (Refusal::AnonymousUnknownLogin, "security.anonymous_username is unknown"),
        Refusal::WrongPassword | Refusal::AuthenticatorDenied => {
            (Refusal::AnonymousWrongPassword, "the password in security.anonymous_password_file is wrong")
        }
        _ => return Err(refused),
    };
    Err(LoginRefusal { code: Reason::NotAuthorized, reason, why, ..refused })
}
