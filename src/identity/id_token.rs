//! The checks of an ID token that a login and `issuer test` share.

use rookery_engine::domain::claims::Claims;
use rookery_engine::domain::identity::Issuer;
use serde_json::Value;

/// Checks the audiences, the authorized party and the issue time (OpenID Connect Core 3.1.3.7).
///
/// # Errors
/// Describes the first check that fails.
pub fn check_id_token(claims: &Claims, issuer: &Issuer, client_id: &str) -> Result<(), &'static str> {
    if claims.audiences().any(|audience| issuer.binding(audience).is_some()) {
        return Err("token audience (aud) includes an MQTT audience");
    }
    let needs_party = claims.audiences().count() > 1 || claims.get("azp").is_some();
    if needs_party && claims.text("azp").as_deref() != Some(client_id) {
        return Err("token authorized party (azp) is not sso.client_id");
    }
    if !claims.get("iat").is_some_and(Value::is_number) {
        return Err("token has no issue time (iat)");
    }
    Ok(())
}
