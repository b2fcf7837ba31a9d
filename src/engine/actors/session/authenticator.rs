//! Authenticates the client of a CONNECT.
//!
//! A password takes precedence over a certificate. Certificates, generated passwords and cached passwords are checked
//! immediately, while slow hashes run on the verifier's threads. Before rejecting a client, the node catches up with
//! its cluster and checks again, because a rejected device may not retry for a long time.
//!
//! Certificates are checked in [`super::certificate_login`].
//! A password that is not a local one may be a JWT, or be checked by an authentication service ([`super::external`]).

use std::future::Future;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::{Arc, Weak};

use futures::future::{Either, select};
use smol_str::SmolStr;
use zeroize::Zeroizing;

use crate::actors::session::anonymous::AnonymousLogin;
use crate::actors::session::certificate_login::CertificateAttempt;
use crate::actors::session::external::{
    CATCH_UP_MAX, ExternalLogin, ExternalLogins, IdentityResolver, PasswordRequest,
};
use crate::actors::session::provisioner::Provisioner;
use crate::actors::session::revoked::{REVOKED, RevocationChecker};
use crate::actors::shard::buffer::AnonymousEligibility;
use crate::clock;
use crate::domain::catalog::admission::{self, NotAdmitted};
use crate::domain::catalog::{Catalog, KeySetDigest};
use crate::domain::connection_event::Refusal;
use crate::domain::credential::{CertificateDigest, CredentialReference, Fingerprint, Password};
use crate::domain::id::{DeviceId, PasswordId, TokenId};
use crate::domain::principal::Principal;
use crate::domain::timestamp::Timestamp;
use crate::mqtt::reason::Reason;
use crate::observe::audit_log::AuditLog;
use crate::observe::refused_clients::AnonymousObstacle;
use crate::store::CatalogHandle;
use crate::verify::crl::PresentedCertificate;
use crate::verify::jwt::looks_like_jwt;
use crate::verify::password::PasswordVerifier;
use crate::verify::pool::PoolError;
use crate::verify::throttle::Throttle;

const WRONG_LOGIN: &str = "wrong login or password";
const NO_CREDENTIALS: &str = "neither password nor certificate";

/// The certificate whose key the peer has proven to hold; it is looked up only when CONNECT has no password.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerCertificate {
    /// The lookup key in the catalog.
    pub digest: CertificateDigest,
    /// Identifies the certificate in logs and the API.
    pub fingerprint: Fingerprint,
}

/// An API token that was checked, and the registry or broker on whose behalf it opens a session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenLogin {
    pub token: TokenId,
    /// The principal that owns the session.
    pub principal: Principal,
}

/// The credentials from a client's CONNECT and TLS handshake.
pub struct LoginAttempt {
    pub username: Option<String>,
    /// The client ID, for an authentication service.
    pub client_id: SmolStr,
    /// The password; an empty one counts as given (U-A8).
    pub password: Option<Zeroizing<Vec<u8>>>,
    /// The certificate whose private key the client holds.
    pub certificate: Option<PeerCertificate>,
    /// The full certificate, set if there is no password. Needed for provisioning, and to check expiry and CRLs.
    pub presented: Option<PresentedCertificate>,
    /// An API token that the API has already verified. If set, all other credentials are ignored.
    pub token: Option<TokenLogin>,
    /// Whether the client is a web page of an untrusted origin. Browsers present certificates without asking the user,
    /// so a certificate alone says nothing about who wrote the page.
    pub has_untrusted_origin: bool,
    pub anonymous: AnonymousEligibility,
    pub peer: SocketAddr,
}

/// How a client has authenticated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LoginMethod {
    Certificate(Fingerprint),
    Password(PasswordId),
    Token(TokenId),
    /// Through an issuer or authenticator.
    External(Box<ExternalLogin>),
    /// Through the password of the [`AnonymousLogin`]. Has the text that marks the login in the connection log.
    Anonymous(SmolStr),
}

/// An authenticated client.
#[derive(Debug, Clone)]
pub struct ClientIdentity {
    pub principal: Principal,
    /// The authentication method, for the connection log.
    pub login: LoginMethod,
    /// The credential; its removal ends the session (U-A11).
    pub credential: CredentialReference,
    /// When the connection must close because its certificate has expired.
    pub certificate_deadline: Option<Timestamp>,
    /// The keys of revoking CAs that were found not to have signed the client's certificate.
    pub cleared_keys: KeySetDigest,
}

impl ClientIdentity {
    fn new(principal: Principal, login: LoginMethod, credential: CredentialReference) -> Self {
        Self {
            principal,
            login,
            credential,
            certificate_deadline: None,
            cleared_keys: KeySetDigest::default(),
        }
    }

    /// The connected device; `None` for a live view that only uses a device's permissions.
    pub fn device(&self) -> Option<&DeviceId> {
        self.principal.device().filter(|_| !self.is_view())
    }

    /// Whether this is a live view that an API token has opened, rather than a client.
    pub fn is_view(&self) -> bool {
        matches!(self.login, LoginMethod::Token(_))
    }
}

/// Why a CONNECT is refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoginRefusal {
    /// The CONNACK reason code (U-A9).
    pub code: Reason,
    /// The text for the connection log.
    pub reason: &'static str,
    /// The reason in machine-readable form.
    pub why: Refusal,
    /// The ID of the entity whose connection log gets the record, if known.
    pub known_entity: Option<String>,
    /// The device name of an external identity, which is reported instead of the username.
    pub external_name: Option<SmolStr>,
    pub anonymous_obstacle: Option<AnonymousObstacle>,
}

impl LoginRefusal {
    /// The CONNACK's Reason String, which reveals neither an external password check nor the node's settings.
    pub fn public_reason(&self) -> &'static str {
        match self.why {
            Refusal::AuthenticatorDenied => WRONG_LOGIN,
            Refusal::AnonymousUnknownLogin | Refusal::AnonymousWrongPassword | Refusal::AnonymousOrigin => {
                NO_CREDENTIALS
            }
            _ => self.reason,
        }
    }

    /// The refusal for a certificate that a CRL lists.
    pub fn revoked(known_entity: Option<&str>) -> Self {
        refusal(Reason::NotAuthorized, REVOKED, Refusal::CertificateRevoked, known_entity)
    }

    /// The refusal for an authenticated client that must not have a session.
    pub fn not_admitted(identity: &ClientIdentity, why: NotAdmitted) -> Self {
        let (code, reason, why) = match why {
            NotAdmitted::CredentialRemoved => {
                (Reason::NotAuthorized, "credential was removed", Refusal::CredentialRemoved)
            }
            // Avoid the code for bad credentials, after which some clients stop retrying until they get new ones.
            NotAdmitted::RegistryDisabled => {
                (Reason::Banned, "registry is disabled", Refusal::RegistryDisabled)
            }
            NotAdmitted::DeviceDisabled => (Reason::Banned, "device is disabled", Refusal::DeviceDisabled),
        };
        refusal(code, reason, why, Some(identity.principal.id()))
    }
}

pub type LoginDecision = Result<ClientIdentity, LoginRefusal>;

/// An authentication result that is either ready or pending.
pub enum LoginVerdict {
    Now(LoginDecision),
    /// A password is being verified, or a refusal is being delayed (U-A10).
    Later(Pin<Box<dyn Future<Output = LoginDecision>>>),
}

impl LoginVerdict {
    pub(super) async fn decision(self) -> LoginDecision {
        match self {
            Self::Now(decision) => decision,
            Self::Later(pending) => pending.await,
        }
    }
}

/// The principal and valid passwords of a username. Both are empty if the username does not exist.
#[derive(Default)]
struct Candidates {
    principal: Option<Principal>,
    passwords: Vec<Password>,
}

impl Candidates {
    fn hashes(&self) -> Vec<Arc<str>> {
        self.passwords.iter().map(|password| Arc::clone(&password.hash)).collect()
    }
}

/// Checks the credentials of connecting clients.
#[derive(Clone)]
pub struct Authenticator {
    pub(super) catalog: CatalogHandle,
    verifier: Arc<PasswordVerifier>,
    throttle: Arc<Throttle>,
    pub(super) provisioner: Provisioner,
    pub(super) revocations: RevocationChecker,
    external: ExternalLogins,
    anonymous: Option<Arc<AnonymousLogin>>,
}

pub(super) fn refusal(
    code: Reason,
    reason: &'static str,
    why: Refusal,
    known_entity: Option<&str>,
) -> LoginRefusal {
    LoginRefusal {
        code,
        reason,
        why,
        known_entity: known_entity.map(Into::into),
        external_name: None,
        anonymous_obstacle: None,
    }
}

/// A rejection whose text does not reveal whether the username or the password was wrong.
fn wrong(why: Refusal, known_entity: Option<&str>) -> LoginRefusal {
    refusal(Reason::BadUserNameOrPassword, WRONG_LOGIN, why, known_entity)
}

/// The refusal for a password that was not checked because the verifier is busy.
fn overloaded(reason: &'static str, known_entity: Option<&str>) -> LoginRefusal {
    refusal(Reason::ServerUnavailable, reason, Refusal::ServerUnavailable, known_entity)
}

/// Whether a token was rejected without a verified signature. Anyone can forge such a token, so its rejection must cost
/// a password hash even if the username has no password. Otherwise timing would reveal which usernames exist.
fn is_unverified_token(decision: &LoginDecision) -> bool {
    decision.as_ref().is_err_and(|refusal| {
        matches!(
            refusal.why,
            Refusal::TokenTooLarge
                | Refusal::TokenMalformed
                | Refusal::TokenAlgorithm
                | Refusal::TokenUnknownKey
                | Refusal::TokenSignature
                | Refusal::TokenIssuer
                | Refusal::IssuerUnavailable
        )
    })
}

impl Authenticator {
    pub fn new(catalog: CatalogHandle, verifier: Arc<PasswordVerifier>, throttle: Arc<Throttle>) -> Self {
        Self {
            provisioner: Provisioner::new(catalog.clone()),
            revocations: RevocationChecker::new(catalog.clone()),
            external: ExternalLogins::new(catalog.clone()),
            catalog,
            verifier,
            throttle,
            anonymous: None,
        }
    }

    /// Logs clients without credentials in with `login`. `None` rejects them.
    #[must_use]
    pub fn with_anonymous(self, login: Option<Arc<AnonymousLogin>>) -> Self {
        Self { anonymous: login, ..self }
    }

    /// Records each automatically created device in `audit_log`.
    #[must_use]
    pub fn auditing(mut self, audit_log: AuditLog) -> Self {
        self.external.audit_log = audit_log.clone();
        self.provisioner.audit_log = audit_log;
        self
    }

    /// Sets the resolver of external identities, which starts after the engine. Only the first call has an effect.
    pub fn resolve_with(&self, resolver: Weak<dyn IdentityResolver>) {
        self.external.resolver.get_or_init(|| resolver);
    }

    /// The password verifier.
    pub fn verifier(&self) -> &Arc<PasswordVerifier> {
        &self.verifier
    }

    /// Authenticates a client, immediately if possible. `departure` completes if the client leaves, and is polled only
    /// while the client waits for a slow hash.
    pub fn decide(
        &self,
        attempt: LoginAttempt,
        departure: impl Future<Output = ()> + 'static,
    ) -> LoginVerdict {
        if let Some(login) = attempt.token {
            return self.by_newest_state(move |this| this.by_token(&login));
        }
        match &self.anonymous {
            Some(login) => self.decide_with_anonymous(login, attempt, departure),
            None => self.by_credentials(attempt, departure),
        }
    }

    /// Authenticates a client by its own password or certificate.
    pub(super) fn by_credentials(
        &self,
        attempt: LoginAttempt,
        departure: impl Future<Output = ()> + 'static,
    ) -> LoginVerdict {
        match attempt.password {
            Some(password) => self.by_password(
                attempt.username.unwrap_or_default(),
                password,
                attempt.client_id,
                attempt.peer,
                departure,
            ),
            // No password: the certificate decides alone, and the username is ignored (U-A8).
            None => match attempt.certificate {
                Some(certificate) => self.by_certificate(CertificateAttempt {
                    certificate,
                    presented: attempt.presented,
                    is_trusted: !attempt.has_untrusted_origin,
                    peer: attempt.peer,
                }),
                None => LoginVerdict::Now(Err(refusal(
                    Reason::NotAuthorized,
                    NO_CREDENTIALS,
                    Refusal::NothingShown,
                    None,
                ))),
            },
        }
    }

    /// Runs `decide`. If it rejects the client, catches up with the cluster and runs it again.
    pub(super) fn by_newest_state(&self, decide: impl Fn(&Self) -> LoginDecision + 'static) -> LoginVerdict {
        match decide(self) {
            Ok(identity) => LoginVerdict::Now(Ok(identity)),
            Err(_) => {
                let this = self.clone();
                LoginVerdict::Later(Box::pin(async move {
                    this.catch_up().await?;
                    decide(&this)
                }))
            }
        }
    }

    /// Waits until this node has applied every change that the cluster has acknowledged.
    pub(super) async fn catch_up(&self) -> Result<(), LoginRefusal> {
        let caught_up = self.catalog.catch_up(Some(CATCH_UP_MAX)).await;
        caught_up.map_err(|_| {
            let reason = "cannot check the credentials: the node cannot catch up with its cluster";
            refusal(Reason::ServerUnavailable, reason, Refusal::ServerUnavailable, None)
        })
    }

    fn by_token(&self, login: &TokenLogin) -> LoginDecision {
        self.admitted(ClientIdentity::new(
            login.principal.clone(),
            LoginMethod::Token(login.token.clone()),
            CredentialReference::Token(login.token.clone()),
        ))
    }

    pub(super) fn by_password(
        &self,
        login: String,
        password: Zeroizing<Vec<u8>>,
        client_id: SmolStr,
        peer: SocketAddr,
        departure: impl Future<Output = ()> + 'static,
    ) -> LoginVerdict {
        let candidates = self.candidates(&login);
        if let Some(index) = self.verifier.check_quickly(&login, &candidates.hashes(), &password) {
            return self.by_newest_state(move |this| this.right_password(&candidates, index));
        }
        let (registries, devices, brokers) = self.catalog.read(Catalog::counts);
        self.verifier.set_identities(registries + devices + brokers);
        let this = self.clone();
        LoginVerdict::Later(Box::pin(async move {
            this.verify(login, password, &client_id, peer, candidates, departure).await
        }))
    }

    async fn verify(
        &self,
        login: String,
        password: Zeroizing<Vec<u8>>,
        client_id: &str,
        peer: SocketAddr,
        mut candidates: Candidates,
        departure: impl Future<Output = ()>,
    ) -> LoginDecision {
        let requester = self.throttle.requester(peer.ip(), clock::monotonic());
        let request = PasswordRequest {
            username: &login,
            password: &password,
            client_id,
            address: peer.ip(),
            requester,
            is_checked_locally: false,
        };
        let mut external = None;
        let has_passwords = !candidates.passwords.is_empty();
        // A valid token needs no password hash, whoever owns the username.
        if !has_passwords || looks_like_jwt(password.trim_ascii()) {
            external = self.by_external(request).await;
        }
        if let Some(decision) =
            external.take_if(|it| it.is_ok() || !has_passwords && !is_unverified_token(it))
        {
            return decision;
        }
        let mut departure = pin!(departure);
        loop {
            let hashes = candidates.hashes();
            let now = clock::monotonic();
            let checked =
                self.verifier.verify(login.clone(), hashes.clone(), password.clone(), requester, now);
            let Either::Left((checked, _)) = select(pin!(checked), departure.as_mut()).await else {
                let reason = "the client left while its password check was queued";
                return Err(overloaded(reason, candidates.principal.as_ref().map(Principal::id)));
            };
            let verdict = match checked {
                Ok(Some(index)) => {
                    self.throttle.succeeded(&login, peer.ip());
                    self.by_newest_state(move |this| this.right_password(&candidates, index))
                }
                Ok(None) => {
                    let caught_up = self.catch_up().await;
                    let newest = self.candidates(&login);
                    if caught_up.is_ok() && newest.hashes() != hashes {
                        candidates = newest;
                        continue;
                    }
                    if caught_up.is_ok() && external.is_none() {
                        external =
                            self.by_external(PasswordRequest { is_checked_locally: true, ..request }).await;
                    }
                    let is_malformed =
                        matches!(&external, Some(Err(it)) if it.why == Refusal::TokenMalformed);
                    // A well-formed token is not a guess, so it is not delayed. Its address still loses priority.
                    if let Some(decision) = external.take_if(|_| !is_malformed) {
                        if decision.is_err() {
                            self.throttle.failed("[token]", peer.ip(), clock::monotonic());
                        }
                        return decision;
                    }
                    let delay = self.throttle.failed(&login, peer.ip(), clock::monotonic());
                    tokio::time::sleep(delay).await;
                    return caught_up.and(external.unwrap_or_else(|| {
                        Err(match newest.principal {
                            Some(_) => wrong(Refusal::WrongPassword, Some(&login)),
                            None => wrong(Refusal::UnknownLogin, None),
                        })
                    }));
                }
                Err(PoolError::Busy { .. } | PoolError::Closing) => {
                    return Err(overloaded("too many passwords are being checked", None));
                }
            };
            return verdict.decision().await;
        }
    }

    /// `None` if no issuer or authenticator applies.
    async fn by_external(&self, request: PasswordRequest<'_>) -> Option<LoginDecision> {
        if !self.catalog.read(Catalog::has_identity_sources) {
            return None;
        }
        let PasswordRequest { username, address, .. } = request;
        // Boxed, so that the future of a local login stays small.
        Some(match Box::pin(self.external.decide(request)).await? {
            // The throttle is not reset: a token works with any username, even one whose password is being guessed.
            Ok((principal, credential, login)) => {
                Ok(ClientIdentity::new(principal, LoginMethod::External(Box::new(login)), credential))
            }
            Err(refused) => {
                if refused.why == Refusal::AuthenticatorDenied {
                    tokio::time::sleep(self.throttle.failed(username, address, clock::monotonic())).await;
                }
                let refusal = refusal(refused.code(), refused.reason, refused.why, refused.entity.as_deref());
                Err(LoginRefusal { external_name: refused.name, ..refusal })
            }
        })
    }

    fn candidates(&self, login: &str) -> Candidates {
        self.catalog.read(|catalog| match catalog.login(login) {
            Some(found) => {
                Candidates { principal: Some(found.principal), passwords: found.passwords.to_vec() }
            }
            None => Candidates::default(),
        })
    }

    fn right_password(&self, candidates: &Candidates, index: usize) -> LoginDecision {
        let (Some(principal), Some(password)) = (&candidates.principal, candidates.passwords.get(index))
        else {
            return Err(wrong(Refusal::UnknownLogin, None));
        };
        self.admitted(ClientIdentity::new(
            principal.clone(),
            LoginMethod::Password(password.id.clone()),
            CredentialReference::Password(password.id.clone()),
        ))
    }

    /// Checks admission after the credential is verified. A disabled registry and its devices are rejected (U-D3).
    pub(super) fn admitted(&self, identity: ClientIdentity) -> LoginDecision {
        let checked = self
            .catalog
            .read(|catalog| admission::admitted(catalog, &identity.principal, &identity.credential));
        match checked {
            Ok(()) => Ok(identity),
            Err(why) => Err(LoginRefusal::not_admitted(&identity, why)),
        }
    }
}
