//! Checks that an authenticated identity may still have a session. Its credential may have been removed, or its
//! registry disabled, since it authenticated.

pub use crate::domain::catalog::rejection::NotAdmitted;
use crate::domain::catalog::{Catalog, Refused};
use crate::domain::credential::CredentialReference;
use crate::domain::principal::Principal;
use crate::domain::token::ApiAction;

/// Checks that `principal` still exists, has `credential`, and is not disabled. Only a client with a valid credential
/// learns that it is disabled.
///
/// # Errors
/// [`NotAdmitted`] with the reason.
pub fn admitted(
    catalog: &Catalog,
    principal: &Principal,
    credential: &CredentialReference,
) -> Result<(), NotAdmitted> {
    if !has_credential(catalog, principal, credential) {
        return Err(NotAdmitted::CredentialRemoved);
    }
    catalog.admits(principal).map_err(|refused| match refused {
        Refused::DeviceDisabled => NotAdmitted::DeviceDisabled,
        Refused::RegistryDisabled | Refused::Deleted => NotAdmitted::RegistryDisabled,
    })
}

fn has_credential(catalog: &Catalog, principal: &Principal, credential: &CredentialReference) -> bool {
    match credential {
        CredentialReference::Certificate(digest) => {
            catalog.by_certificate(digest).is_some_and(|owner| owner.principal == *principal)
        }
        CredentialReference::Password(id) => catalog.login(principal.id()).is_some_and(|login| {
            login.principal == *principal && login.passwords.iter().any(|password| password.id == *id)
        }),
        CredentialReference::External(credential) => {
            catalog.admission_of(credential).is_ok()
                && catalog.principal(principal.id()).as_ref() == Some(principal)
        }
        CredentialReference::Token(id) => {
            let (token, folder) = (catalog.token(id), catalog.folder_of(principal));
            let may_read =
                token.zip(folder).is_some_and(|(token, it)| token.allows_in(it, ApiAction::ReadMessages));
            may_read && catalog.principal(principal.id()).as_ref() == Some(principal)
        }
    }
}
