//! Derives a person's identity and roles from a verified ID token.

use std::collections::{BTreeSet, HashSet};

use rookery_engine::domain::claims::Claims;
use rookery_engine::domain::identity::{Issuer, RoleMapping};
use rookery_engine::domain::plain_text::is_plain;
use rookery_engine::domain::token::{FolderGrant, Person, Role};
use rookery_identity::check_id_token;
use smol_str::SmolStr;

use super::error::SsoError;

/// Maximum length of a subject (OpenID Connect Core, section 2), e-mail address or username.
const NAME_BYTES_MAX: usize = 255;

/// Each role comes before the roles that it includes.
const ROLES_BY_RANK: [Role; 6] = [
    Role::Administrator,
    Role::Editor,
    Role::Viewer,
    Role::Auditor,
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

/// The person, and the name to display. An e-mail address that the issuer marks as unverified is ignored, because it
/// would let one person appear as another in the audit log.
///
/// # Errors
/// If the subject is missing or unusable.
pub fn identify(claims: &Claims, issuer: &Issuer) -> Result<(Person, SmolStr), SsoError> {
    let printable = |claim| {
        let text = claims.text(claim)?;
        ((1..=NAME_BYTES_MAX).contains(&text.len()) && text.chars().all(is_plain)).then(|| SmolStr::new(text))
    };
    let subject = printable("sub").ok_or_else(|| {
        SsoError::IdToken(format!(
            "token subject (sub) must be printable text of 1 to {NAME_BYTES_MAX} bytes"
        ))
    })?;
    let email = printable("email").filter(|_| !claims.matches("email_verified", "false"));
    let name = email.clone().or_else(|| printable("preferred_username")).unwrap_or_else(|| subject.clone());
    Ok((Person { issuer: issuer.name.clone(), subject, email: email.unwrap_or_default() }, name))
}

/// The global roles, highest first, and the folder grants of all mappings that match.
pub fn roles(claims: &Claims, mappings: &[RoleMapping]) -> (Vec<Role>, Vec<FolderGrant>) {
    let matching: Vec<_> = mappings.iter().filter(|it| claims.first_unmet(&it.require).is_none()).collect();
    let mut global: Vec<_> =
        ROLES_BY_RANK.into_iter().filter(|role| matching.iter().any(|it| it.role == Some(*role))).collect();
    match global.first() {
        Some(Role::Administrator | Role::Editor) => global.truncate(1),
        Some(Role::Viewer) => global.retain(|role| *role != Role::Auditor),
        _ => {}
    }
    let mut seen = HashSet::new();
    let grants = matching.iter().flat_map(|it| &it.grants).filter(|grant| seen.insert(*grant));
    (global, grants.cloned().collect())
}

/// The error for a person without a role. It names missing claims, which usually mean a misconfigured provider.
pub fn no_role(name: SmolStr, claims: &Claims, mappings: &[RoleMapping]) -> SsoError {
    let required = mappings.iter().flat_map(|mapping| mapping.require.keys()).map(SmolStr::as_str);
    let missing: BTreeSet<_> = required.filter(|claim| claims.get(claim).is_none()).collect();
    let missing = missing.into_iter().collect::<Vec<_>>().join(", ");
    let hint = if missing.is_empty() { missing } else { format!(" (missing claims: {missing})") };
    SsoError::NoRole { name, hint }
}
