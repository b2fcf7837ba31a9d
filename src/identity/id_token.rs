//! The checks of an ID token that a login and `issuer test` share.

use rookery_engine::domain::claims::Claims;
use rookery_engine::domain::identity::{Issuer, SingleSignOn};
use rookery_engine::domain::plain_text::one_line;
use serde_json::Value;

/// How many claims an error quotes.
const DESCRIBED_CLAIMS_MAX: usize = 8;

/// Checks the audiences, the authorized party and the issue time (OpenID Connect Core 3.1.3.7).
///
/// # Errors
/// Describes the first check that fails.
pub fn check_id_token(claims: &Claims, issuer: &Issuer, client_id: &str) -> Result<(), &'static str> {
    if claims.get("aud").is_none() {
        return Err("token has no audience (aud)");
    }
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

/// The received values of the claims that decide roles. It omits the expected values, which only admins may see.
pub fn describe_role_claims(sso: &SingleSignOn, claims: &Claims) -> String {
    let names = sso.role_claims().into_iter().take(DESCRIBED_CLAIMS_MAX);
    let values: Vec<_> = names.map(|name| format!("{name} is {}", claims.describe(name))).collect();
    one_line(&values.join("; ")).into_owned()
}
