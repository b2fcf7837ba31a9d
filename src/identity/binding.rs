//! Applies an issuer's MQTT bindings to a token whose signature is verified.

use rookery_engine::actors::session::external_refusal::ExternalRefusal;
use rookery_engine::clock;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::claims::Claims;
use rookery_engine::domain::connection_event::Refusal;
use rookery_engine::domain::external_identity::{ExternalIdentity, ExternalTarget, binding_credential};
use rookery_engine::domain::identity::{Issuer, MqttBinding};
use rookery_engine::domain::topic_list::{SuppliedTopics, TopicListError, TopicSources};
use rookery_engine::verify::jwt::{InvalidJwt, SignedJwt};

/// Whether a token was issued to the console's client. Keycloak also lists that client in the audience of other tokens
/// if the user has a role in it, and then `azp` names another client.
fn is_for_single_sign_on(issuer: &Issuer, claims: &Claims) -> bool {
    issuer.sso.as_ref().is_some_and(|sso| {
        claims.audiences().any(|audience| audience == sso.client_id)
            && claims.text("azp").is_none_or(|party| party == sso.client_id.as_str())
    })
}

/// The first binding whose audience and `require` match. Failing that, the first one for the token's audience, which
/// explains the rejection.
pub(crate) fn select<'a>(issuer: &'a Issuer, claims: &Claims) -> Result<&'a MqttBinding, ExternalRefusal> {
    let mut named = issuer.mqtt.iter().filter(|binding| claims.is_for(&binding.audience));
    let first = named.clone().next().ok_or(InvalidJwt::Audience)?;
    if is_for_single_sign_on(issuer, claims) {
        return Err(ExternalRefusal::new(
            Refusal::TokenAmbiguous,
            "token was issued for single sign-on (aud, azp)",
        ));
    }
    Ok(named.find(|binding| claims.first_unmet(&binding.require).is_none()).unwrap_or(first))
}

/// The `topics_from` of the token's binding.
pub(crate) fn topics_from<'a>(issuer: &'a Issuer, claims: &Claims) -> Option<&'a TopicSources> {
    select(issuer, claims).ok()?.identity.topics_from()
}

/// The token's topic list; `None` if its binding reads none.
pub(crate) fn supplied_topics(
    issuer: &Issuer,
    claims: &Claims,
) -> Option<Result<SuppliedTopics, TopicListError>> {
    topics_from(issuer, claims).map(|sources| sources.read(claims))
}

pub(crate) fn identify(issuer: &Issuer, token: &SignedJwt) -> Result<ExternalIdentity, ExternalRefusal> {
    let binding = select(issuer, token.claims())?;
    let expires_at = token.check_claims(&issuer.endpoint.url, &binding.audience, clock::now())?;
    if token.claims().first_unmet(&binding.require).is_some() {
        return Err(ExternalRefusal::new(
            Refusal::TokenRequirement,
            "token lacks a required claim (require)",
        ));
    }
    let unnamed =
        || ExternalRefusal::new(Refusal::TokenName, "token has no claim that names a device (name_claim)");
    let target = ExternalTarget::of_claims(binding, token.claims()).ok_or_else(unnamed)?;
    let topics = binding.identity.topics_from().map(|sources| sources.read(token.claims())).transpose();
    Ok(ExternalIdentity {
        target,
        topics: topics.map_err(|_| ExternalRefusal::invalid_topic_list())?.unwrap_or_default().list,
        credential: binding_credential(issuer, binding),
        expires_at: binding.disconnect_on_expiry.then_some(expires_at),
    })
}

/// Attributes a rejection to the identity in the token, so that `device why` finds it. If the audience is wrong, that
/// is the first existing device that any binding would give.
pub(crate) fn attribute(
    catalog: &Catalog,
    issuer: &Issuer,
    claims: &Claims,
    refusal: ExternalRefusal,
) -> ExternalRefusal {
    let target = match select(issuer, claims) {
        Ok(binding) => ExternalTarget::of_claims(binding, claims),
        Err(_) => issuer.mqtt.iter().filter_map(|binding| ExternalTarget::of_claims(binding, claims)).find(
            |target| {
                let ExternalTarget::Device(registry, device) = target else { return false };
                catalog.external_device(registry, &device.name).is_some()
            },
        ),
    };
    match target {
        Some(target) => refusal.of(catalog, &target),
        None => refusal,
    }
}
