//! Derives a person's identity and roles from a verified ID token.

use std::collections::HashSet;

use rookery_engine::domain::claims::Claims;
use rookery_engine::domain::identity::{Issuer, RoleMapping, SingleSignOn};
use rookery_engine::domain::plain_text::is_plain;
use rookery_engine::domain::token::{FolderGrant, Person, Role};
use rookery_identity::{ProviderError, check_id_token, describe_role_claims};
use smol_str::SmolStr;

use super::error::SsoError;

/// Maximum length of a subject (OpenID Connect Core, section 2), e-mail address or username.
const NAME_BYTES_MAX: usize = 255;

/// Each role comes before the roles that it includes.
const ROLES_BY_RANK: [Role; 10] = [
    Role::Administrator,
    Role::Editor,
    Role::Operator,
    Role::Support,
    Role::Reader,
    Role::Viewer,
    Role::Auditor,
    Role::AuditReader,
    Role::RegistryWriter,
    Role::DeviceWriter,
];

/// Makes the checks of OpenID Connect Core 3.1.3.7 that the JWT verifier does not. The device flow has no nonce.
///
/// # Errors
/// The first check that fails.
pub fn check(claims: &Claims, issuer: &Issuer, client_id: &str, nonce: Option<&str>) -> Result<(), SsoError> {
    check_id_token(claims, issuer, client_id).map_err(|reason| SsoError::IdToken(reason.to_owned()))?;
    if nonce.is_some() && claims.text("nonce").as_deref() != nonce {
        return Err(SsoError::Mismatch("nonce"));
    }
    Ok(())
}

/// The person that the claims describe.
///
/// # Errors
/// If the subject is missing or unusable.
pub fn identify(claims: &Claims, issuer: &Issuer) -> Result<Person, SsoError> {
    let printable = |claim| {
        let text = claims.text(claim)?;
        ((1..=NAME_BYTES_MAX).contains(&text.len()) && text.chars().all(is_plain)).then(|| SmolStr::new(text))
    };
    let subject = printable("sub").ok_or_else(|| {
        SsoError::IdToken(format!(
            "token subject (sub) must be printable text of 1 to {NAME_BYTES_MAX} bytes"
        ))
    })?;
    let email = printable("email");
    let name = email.clone().or_else(|| printable("preferred_username")).unwrap_or_else(|| subject.clone());
    Ok(Person { issuer: issuer.name.clone(), subject, email: email.unwrap_or_default(), name })
}

/// The global roles, highest first, and the folder grants of all mappings that match.
pub fn roles(claims: &Claims, mappings: &[RoleMapping]) -> (Vec<Role>, Vec<FolderGrant>) {
    let matching: Vec<_> = mappings.iter().filter(|it| claims.first_unmet(&it.require).is_none()).collect();
    let mut global: Vec<Role> = Vec::new();
    for role in ROLES_BY_RANK {
        if matching.iter().any(|it| it.role == Some(role)) && !global.iter().any(|it| it.includes(role)) {
            global.push(role);
        }
    }
    let mut seen = HashSet::new();
    let grants = matching.iter().flat_map(|it| &it.grants).filter(|grant| seen.insert(*grant));
    (global, grants.cloned().collect())
}

/// The error for a person without a role. The received claims usually show how the provider is misconfigured.
pub fn no_role(
    name: SmolStr,
    claims: &Claims,
    sso: &SingleSignOn,
    user_info_error: Option<&ProviderError>,
) -> SsoError {
    let mut hint = describe_role_claims(sso, claims);
    hint.extend(user_info_error.map(|error| format!("; UserInfo failed: {error}")));
    SsoError::NoRole { name, hint }
}
