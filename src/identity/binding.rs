//! Applies an issuer's MQTT bindings to a token whose signature is verified.

use rookery_engine::actors::session::external_refusal::ExternalRefusal;
use rookery_engine::clock;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::claims::Claims;
use rookery_engine::domain::connection_event::Refusal;
use rookery_engine::domain::external_identity::{ExternalIdentity, ExternalTarget, binding_credential};
use rookery_engine::domain::identity::{Issuer, MqttBinding};
use rookery_engine::verify::jwt::{InvalidJwt, SignedJwt};

/// The one binding for a token's audience.
pub(crate) fn select<'a>(issuer: &'a Issuer, claims: &Claims) -> Result<&'a MqttBinding, ExternalRefusal> {
    let is_named = |audience: &str| claims.audiences().any(|listed| listed == audience);
    let mut matching = issuer.mqtt.iter().filter(|binding| is_named(&binding.audience));
    let binding = matching.next().ok_or(InvalidJwt::Audience)?;
    if matching.next().is_some() || issuer.sso.as_ref().is_some_and(|sso| is_named(&sso.client_id)) {
        return Err(ExternalRefusal::new(
            Refusal::TokenAmbiguous,
            "token audience (aud) matches several bindings",
        ));
    }
    Ok(binding)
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
    Ok(ExternalIdentity {
        target: ExternalTarget::of_claims(binding, token.claims()).ok_or_else(unnamed)?,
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
