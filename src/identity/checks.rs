//! `issuer test` and `authenticator test`: the checks of a CONNECT, with explanations, and without changing a device.

use std::net::Ipv4Addr;
use std::sync::Arc;

use rookery_engine::actors::session::external::{ExternalRoute, PasswordRequest};
use rookery_engine::actors::session::external_refusal::ExternalRefusal;
use rookery_engine::clock;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::claims::Claims;
use rookery_engine::domain::connection_event::Refusal;
use rookery_engine::domain::external_identity::{ExternalApplicant, ExternalIdentity, ExternalTarget};
use rookery_engine::domain::id::DeviceId;
use rookery_engine::domain::identity::{BoundIdentity, HttpAuthenticator, Issuer, SingleSignOn};
use rookery_engine::domain::principal::Principal;
use rookery_engine::domain::topic_list::SuppliedTopics;
use rookery_engine::store::fresh_id;
use rookery_engine::verify::jwt::{InvalidJwt, JWT_BYTES_MAX, SignedJwt};
use rookery_engine::verify::pool::Requester;
use rookery_engine::verify::shared_secret::HmacAlgorithm;

use crate::binding;
use crate::check_result::{IdentityCheck, failed, passed};
use crate::id_token::{check_id_token, describe_role_claims};
use crate::ignored::IgnoredField;
use crate::issuer::{FetchCause, IssuerClient};
use crate::list_checks::check_topic_list;
use crate::settings::plan::authenticator_precedence;
use crate::sources::Identities;

fn ignored(field: IgnoredField) -> IdentityCheck {
    passed("ignored", field.explanation())
}

impl Identities {
    /// Fetches the issuer's keys now, and says what would happen to a client with `token`.
    pub async fn test_issuer(&self, issuer: &Arc<Issuer>, token: Option<&str>) -> Vec<IdentityCheck> {
        let (client, mut checks) = (self.issuer(issuer), Vec::new());
        if issuer.uses_discovery() {
            checks.push(match client.fetch(FetchCause::Operator).await {
                Ok(()) => passed("discovery", format!("fetched the keys of {}", issuer.endpoint.url)),
                Err(error) => failed("discovery", error),
            });
        }
        let keys = client.keys();
        let ids: Vec<_> = keys.keys().iter().map(|key| key.id.as_deref().unwrap_or("(no kid)")).collect();
        checks.push(match ids.is_empty() {
            _ if issuer.has_shared_secret() => check_shared_secret(&client).await,
            true => failed("keys", "no keys are stored, so every token is rejected"),
            false => passed("keys", format!("tokens are verified with {}", ids.join(", "))),
        });
        checks.extend(
            self.catalog()
                .read(|catalog| authenticator_precedence(catalog, issuer))
                .map(|it| passed("username", it)),
        );
        if issuer.sso.is_some() {
            checks.push(check_endpoints(&client).await);
        }
        if let Some(token) = token {
            let (Ok(last) | Err(last)) = self.check_token(&client, token, &mut checks).await;
            checks.push(last);
        }
        checks
    }

    /// Adds the checks that pass on the way, and returns the last check.
    async fn check_token(
        &self,
        client: &Arc<IssuerClient>,
        token: &str,
        checks: &mut Vec<IdentityCheck>,
    ) -> Result<IdentityCheck, IdentityCheck> {
        let issuer = &client.settings;
        let text = token.trim();
        let token =
            Arc::new(SignedJwt::parse_any_size(text.as_bytes()).map_err(|error| failed("token", error))?);
        let explained =
            |refusal: ExternalRefusal| failed("claims", explain(issuer, token.claims(), &refusal));
        if !token.claims().is_from(&issuer.endpoint.url) {
            return Err(explained(InvalidJwt::Issuer.into()));
        }
        client.verify_signature(&token).await.map_err(|error| failed("signature", error))?;
        checks.push(passed("signature", "the token is signed with a key of the issuer"));
        if let Some(sso) = &issuer.sso
            && token.claims().audiences().any(|audience| audience == sso.client_id)
            && token.claims().audiences().all(|audience| issuer.binding(audience).is_none())
        {
            token
                .check_claims(&issuer.endpoint.url, &sso.client_id, clock::now())
                .map_err(|it| explained(it.into()))?;
            check_id_token(token.claims(), issuer, &sso.client_id)
                .map_err(|reason| failed("claims", reason))?;
            return Ok(check_roles(sso, token.claims()));
        }
        if text.len() > JWT_BYTES_MAX {
            return Err(failed("token", InvalidJwt::TooLarge));
        }
        let topics = binding::supplied_topics(issuer, token.claims()).transpose();
        let identity = binding::identify(issuer, &token).map_err(|refusal| match &topics {
            Err(error) if refusal.why == Refusal::IdentityTopics => failed("topics", error),
            _ => explained(refusal),
        })?;
        let until =
            identity.expires_at.map(|at| format!("; the connection would be closed at {}", at.rfc3339()));
        checks.push(passed("claims", format!("the token is valid{}", until.unwrap_or_default())));
        checks.extend(IgnoredField::in_token(issuer, token.claims()).map(ignored));
        Ok(self
            .catalog()
            .read(|catalog| check_admission(catalog, identity, topics.ok().flatten().as_ref(), checks)))
    }

    /// Calls the service, bypassing the cache. Without a username, random credentials are sent and must be denied.
    pub async fn test_authenticator(
        &self,
        authenticator: &Arc<HttpAuthenticator>,
        username: &str,
        password: &str,
        client_id: &str,
    ) -> Vec<IdentityCheck> {
        let is_probe = username.is_empty();
        let random = (format!("{}rookery-test-{}", authenticator.username_prefix, fresh_id()), fresh_id());
        let (username, password) =
            if is_probe { (random.0.as_str(), random.1.as_str()) } else { (username, password) };
        let request = PasswordRequest {
            username,
            password: password.as_bytes(),
            client_id,
            address: Ipv4Addr::LOCALHOST.into(),
            requester: Requester::Good,
            is_checked_locally: true,
        };
        if !is_probe && let Some(why) = self.bypass_reason(authenticator, request) {
            return vec![failed("username", format!("the service would not be called: {why}"))];
        }
        let client = self.authenticator(authenticator);
        let mut checks = vec![passed("request", "the service sent a valid response")];
        let verdict = match client.ask(request).await {
            Err(error) => return vec![failed("request", error)],
            Ok(None) if is_probe => {
                passed("login", "the service denied a random username and password, as expected")
            }
            Ok(Some(_)) if is_probe => failed("login", "the service allowed a random username and password"),
            Ok(None) => failed("login", "the service denied the username or password"),
            Ok(Some(allowed)) => {
                checks.extend(allowed.ignored.into_iter().map(ignored));
                match allowed.topics {
                    Ok(supplied) => {
                        let identity = client.identity(allowed.device, supplied.list.clone());
                        let supplied = (!authenticator.topics_from.is_empty()).then_some(&supplied);
                        self.catalog()
                            .read(|catalog| check_admission(catalog, identity, supplied, &mut checks))
                    }
                    Err(error) => failed("topics", error),
                }
            }
        };
        checks.push(verdict);
        checks
    }

    fn bypass_reason(
        &self,
        authenticator: &HttpAuthenticator,
        request: PasswordRequest<'_>,
    ) -> Option<String> {
        let prefix = authenticator.username_prefix.as_str();
        Some(match ExternalRoute::choose(self.catalog(), request) {
            _ if !request.username.starts_with(prefix) => {
                format!("the username does not start with {prefix:?}")
            }
            Ok(Some(ExternalRoute::Service(chosen))) if chosen.name == authenticator.name => return None,
            Ok(Some(ExternalRoute::Service(chosen))) => {
                format!("authenticator {} has a longer prefix", chosen.name)
            }
            Ok(None) => "the username has a local password".to_owned(),
            Ok(Some(ExternalRoute::Token(..))) | Err(_) => "the password is checked as a JWT".to_owned(),
        })
    }
}

async fn check_shared_secret(client: &Arc<IssuerClient>) -> IdentityCheck {
    let secret = match client.shared_secret().await {
        Ok(secret) => secret,
        Err(error) => return failed("keys", error),
    };
    let names = |is_usable: bool| {
        let algorithms = HmacAlgorithm::ALL.into_iter().filter(|it| secret.key(*it).is_some() == is_usable);
        algorithms.map(HmacAlgorithm::name).collect::<Vec<_>>().join(", ")
    };
    let (usable, others) = (names(true), names(false));
    match (usable.is_empty(), others.is_empty()) {
        (true, _) => {
            failed("keys", "the shared secret is too short for any algorithm; see allow_short_secret")
        }
        (false, true) => passed("keys", format!("the shared secret verifies {usable}")),
        (false, false) => passed(
            "keys",
            format!(
                "the shared secret verifies {usable}, and is too short for {others} without allow_short_secret"
            ),
        ),
    }
}

async fn check_endpoints(client: &Arc<IssuerClient>) -> IdentityCheck {
    match client.client_secret().await.and(client.metadata().await) {
        Err(error) => failed("sso", error),
        Ok(found) if found.token_endpoint.is_none() => {
            failed("sso", "the issuer has no HTTPS token endpoint")
        }
        Ok(found) => match (&found.authorization_endpoint, &found.device_authorization_endpoint) {
            (Some(_), Some(_)) => passed("sso", "the issuer supports console and CLI logins"),
            (Some(_), None) => {
                passed("sso", "the issuer supports console logins, but not the CLI's device flow")
            }
            (None, Some(_)) => passed("sso", "the issuer supports CLI logins, but not console logins"),
            (None, None) => failed("sso", "the issuer has no HTTPS authorization endpoint"),
        },
    }
}

fn check_roles(sso: &SingleSignOn, claims: &Claims) -> IdentityCheck {
    let matching =
        sso.roles.iter().enumerate().filter(|(_, entry)| claims.first_unmet(&entry.require).is_none());
    let entries: Vec<_> = matching.map(|(index, _)| format!("sso.roles[{index}]")).collect();
    match entries.is_empty() {
        true => failed(
            "roles",
            format!("this ID token matches no entry of sso.roles ({})", describe_role_claims(sso, claims)),
        ),
        false => {
            passed("roles", format!("this ID token matches {}; it is not valid for MQTT", entries.join(", ")))
        }
    }
}

/// Adds the expected and the actual value, which only an admin may see.
fn explain(issuer: &Issuer, claims: &Claims, refusal: &ExternalRefusal) -> String {
    let now = || format!("the cluster time is {}", clock::now().seconds());
    let compared = match refusal.why {
        Refusal::TokenIssuer if issuer.endpoint.url.is_empty() => {
            Some(("iss", "expected none, because the issuer has no url".to_owned()))
        }
        Refusal::TokenAudience if issuer.binding("").is_some() && issuer.mqtt.len() == 1 => {
            Some(("aud", "expected none, because the binding has no audience".to_owned()))
        }
        Refusal::TokenIssuer => Some(("iss", format!("expected {:?}", issuer.endpoint.url))),
        Refusal::TokenAmbiguous => Some(("azp", "expected another client than sso.client_id".to_owned())),
        Refusal::TokenName => match binding::select(issuer, claims).map(|binding| &binding.identity) {
            Ok(BoundIdentity::Device { name_claim, .. }) => {
                Some((name_claim.as_str(), "expected a string or an integer".to_owned()))
            }
            _ => None,
        },
        Refusal::TokenAudience => {
            let audiences: Vec<_> = issuer.mqtt.iter().map(|binding| &binding.audience).collect();
            Some(("aud", format!("expected one of {audiences:?}")))
        }
        Refusal::TokenExpired => Some(("exp", now())),
        Refusal::TokenNotYetValid => Some(("nbf", now())),
        Refusal::TokenRequirement => binding::select(issuer, claims).ok().and_then(|binding| {
            let claim = claims.first_unmet(&binding.require)?;
            Some((claim, format!("expected {:?}", binding.require[claim])))
        }),
        _ => None,
    };
    let Some((claim, expected)) = compared else { return refusal.reason.to_owned() };
    let actual = claims.describe(claim);
    format!("{}: {claim} is {actual}; {expected}", refusal.reason)
}

/// `topics` is set if the source has `topics_from`. The steps that explain the list are added to `checks`.
fn check_admission(
    catalog: &Catalog,
    identity: ExternalIdentity,
    topics: Option<&SuppliedTopics>,
    checks: &mut Vec<IdentityCheck>,
) -> IdentityCheck {
    const STEP: &str = "identity";
    let (registry, device) = match identity.target {
        ExternalTarget::Device(registry, device) => (registry, device),
        ExternalTarget::Backend(principal) => {
            let kind = if matches!(principal, Principal::Broker(_)) { "broker" } else { "registry" };
            return match catalog.admits(&principal) {
                Ok(()) => passed(STEP, format!("the client would connect as {kind} {}", principal.id())),
                Err(_) => failed(STEP, format!("{kind} {} is disabled", principal.id())),
            };
        }
    };
    let applicant = ExternalApplicant {
        credential: identity.credential,
        device,
        fresh_id: DeviceId::new(fresh_id()),
        at: clock::now(),
    };
    let subject = format!("device {} in registry {registry}", applicant.device.name);
    let plan = match catalog.plan_external(&registry, &applicant) {
        Ok(plan) => plan,
        Err(rejection) => {
            return failed(STEP, format!("{subject}: {}", ExternalRefusal::from(rejection).reason));
        }
    };
    if let Some(topics) = topics {
        checks.extend(check_topic_list(catalog, (&registry, &applicant.device), &plan, topics));
    }
    let verb = match plan.is_adopted {
        true => "adopt",
        false if plan.device == applicant.fresh_id => "create",
        false => "connect as",
    };
    let mut detail = format!("the client would {verb} {subject}");
    detail.extend(applicant.device.labels.iter().map(|(key, value)| match value {
        Some(value) => format!("; label {key}={value}"),
        None => format!("; no label {key}, because it is missing or invalid"),
    }));
    passed(STEP, detail)
}
