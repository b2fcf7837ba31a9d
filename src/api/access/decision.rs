//! Decides whether a token's roles allow a call.
//!
//! A caller with only per-folder roles learns nothing about other folders: their resources are reported as not found.

use prost_reflect::DynamicMessage;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::id::FolderId;
use rookery_engine::domain::token::{ApiAction, ApiToken};
use tonic::Status;

use super::method::{FolderScope, Method, Needed};
use super::named::{Name, Named, names_of};

/// The authorization result before the request body is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The token allows any request to this method.
    Allowed,
    /// The result depends on the request, which needs at most this action.
    Depends(ApiAction),
}

/// Why a call is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AccessRefusal {
    /// The token lacks the required role.
    #[error("{0}")]
    Denied(String),
    /// The resource does not exist, or is hidden from the caller.
    #[error("{field}: {id:?} does not exist, or this token has no role in its folder")]
    Unknown {
        /// The request field that refers to the resource.
        field: String,
        /// The resource's ID.
        id: String,
    },
}

impl From<AccessRefusal> for Status {
    fn from(refusal: AccessRefusal) -> Self {
        match refusal {
            AccessRefusal::Denied(text) => Self::permission_denied(text),
            AccessRefusal::Unknown { .. } => Self::not_found(refusal.to_string()),
        }
    }
}

/// Decides by the method alone, as far as that is possible.
///
/// # Errors
/// [`AccessRefusal::Denied`] if no request could be allowed.
pub fn before_reading(token: &ApiToken, method: &Method) -> Result<Verdict, AccessRefusal> {
    let Needed::Action(action) = method.needed else { return Ok(Verdict::Allowed) };
    if token.allows(action) {
        return Ok(Verdict::Allowed);
    }
    let has_grants = !token.grants.is_empty();
    match method.scope {
        FolderScope::Handler if token.grants.iter().any(|grant| grant.allows(action)) => Ok(Verdict::Allowed),
        FolderScope::Named | FolderScope::Filtered if has_grants || method.is_relaxed() => {
            Ok(Verdict::Depends(action))
        }
        _ => Err(AccessRefusal::Denied(denied(token, action, None))),
    }
}

/// Authorizes a request: the token must allow the action on every resource that the request refers to. A request that
/// refers to none needs a global role, unless its handler filters by folder.
///
/// # Errors
/// [`AccessRefusal`].
pub fn of_request(
    token: &ApiToken,
    method: &Method,
    most: ApiAction,
    request: &DynamicMessage,
    catalog: &Catalog,
) -> Result<(), AccessRefusal> {
    let action = method.action_of(most, request, catalog);
    if token.allows(action) {
        return Ok(());
    }
    let names = names_of(request);
    if token.grants.is_empty() {
        return Err(AccessRefusal::Denied(denied(token, action, None)));
    }
    if method.scope != FolderScope::Filtered && !names.iter().any(|name| name.is_top_level) {
        let text = format!("{}: specify a folder, or a resource in one", denied(token, action, None));
        return Err(AccessRefusal::Denied(text));
    }
    names.iter().try_for_each(|name| of_name(token, action, name, catalog))
}

fn of_name(token: &ApiToken, action: ApiAction, name: &Name, catalog: &Catalog) -> Result<(), AccessRefusal> {
    if action == ApiAction::Inspect && name.is_operation_of(&token.id, catalog) {
        return Ok(());
    }
    let folder = name.folder(catalog).filter(|folder| name.named == Named::Folder || token.reaches(folder));
    match folder {
        Some(folder) if token.allows_in(&folder, action) => Ok(()),
        Some(folder) => Err(AccessRefusal::Denied(denied(token, action, Some(&folder)))),
        None => Err(AccessRefusal::Unknown { field: name.field.clone(), id: name.id.clone() }),
    }
}

/// Builds the error message that names the missing role, and the folder if known.
pub fn denied(token: &ApiToken, action: ApiAction, folder: Option<&FolderId>) -> String {
    let role = match action {
        // The role `support` suffices only for some commands.
        ApiAction::Assist => "operator or support".to_owned(),
        action => action.role().to_string(),
    };
    let roles = token.roles();
    match folder {
        Some(folder) => format!("this needs the role {role} in folder {folder} (the token has {roles})"),
        None if token.grants.is_empty() => {
            format!("this method needs the role {role} (the token has {roles})")
        }
        None => format!("this needs the role {role} for all folders (the token has {roles})"),
    }
}
