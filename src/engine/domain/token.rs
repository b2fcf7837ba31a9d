//! API tokens and the roles that authorize calls to the management API.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use smol_str::SmolStr;

use super::id::{FolderId, TokenId};
use super::timestamp::Timestamp;

/// SHA-256 of a token's secret. Secrets have enough entropy to need no salt.
pub type TokenHash = [u8; 32];

/// A set of permissions that a token has globally or in one folder.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Role {
    /// Reads the metadata of registries, devices and brokers.
    Auditor,
    /// Reads everything except messages.
    Viewer,
    /// Publishes on behalf of devices.
    DeviceWriter,
    /// Publishes on behalf of registries.
    RegistryWriter,
    /// Reads, changes and publishes.
    Editor,
    /// Has all permissions, including token management.
    Administrator,
    /// Reads what a viewer reads, and messages.
    Reader,
    /// A reader who can also send commands and configs to single devices.
    Operator,
    /// A reader who can also acknowledge and mute alarms, and send the commands that a registry allows.
    Support,
    /// Reads the audit log, and nothing else.
    AuditReader,
}

/// The permission that an API call requires.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ApiAction {
    /// Reads the metadata of registries, devices and brokers.
    Inspect,
    /// Reads anything but messages.
    Read,
    /// Reads payloads without consuming them: messages, twins, commands, rollouts and traces.
    ReadMessages,
    /// Acknowledges and mutes alarms, and calls, sends and cancels the registry's `support_commands`.
    Assist,
    /// Calls one device, changes its commands or its twin, or clears its alarms.
    Operate,
    /// Publishes on behalf of a device.
    PublishAsDevice,
    /// Publishes on behalf of a registry.
    PublishAsRegistry,
    /// Changes registries, devices and brokers, exports password hashes, publishes on behalf of any entity.
    Change,
    /// Reads the audit log.
    ReadAudit,
    /// Changes sessions, nodes, the cluster and tokens.
    Administer,
}

impl Role {
    pub const fn allows(self, action: ApiAction) -> bool {
        match self {
            Self::Auditor => matches!(action, ApiAction::Inspect),
            Self::Viewer => matches!(action, ApiAction::Inspect | ApiAction::Read),
            Self::Reader => matches!(action, ApiAction::Inspect | ApiAction::Read | ApiAction::ReadMessages),
            Self::Support => Self::Reader.allows(action) || matches!(action, ApiAction::Assist),
            Self::Operator => Self::Support.allows(action) || matches!(action, ApiAction::Operate),
            Self::DeviceWriter => matches!(action, ApiAction::PublishAsDevice),
            Self::RegistryWriter => matches!(action, ApiAction::PublishAsRegistry),
            Self::Editor => !matches!(action, ApiAction::ReadAudit | ApiAction::Administer),
            Self::AuditReader => matches!(action, ApiAction::ReadAudit),
            Self::Administrator => true,
        }
    }

    /// Whether this global role allows everything that `other` allows.
    pub fn includes(self, other: Self) -> bool {
        ApiAction::ALL.into_iter().all(|action| self.allows(action) || !other.allows(action))
    }
}

impl ApiAction {
    const ALL: [Self; 10] = [
        Self::Inspect,
        Self::Read,
        Self::ReadMessages,
        Self::Assist,
        Self::Operate,
        Self::PublishAsDevice,
        Self::PublishAsRegistry,
        Self::Change,
        Self::ReadAudit,
        Self::Administer,
    ];

    /// The least privileged role that allows this action.
    pub const fn role(self) -> Role {
        match self {
            Self::Inspect => Role::Auditor,
            Self::Read => Role::Viewer,
            Self::ReadMessages => Role::Reader,
            Self::Assist => Role::Support,
            Self::Operate => Role::Operator,
            Self::ReadAudit => Role::AuditReader,
            Self::PublishAsDevice => Role::DeviceWriter,
            Self::PublishAsRegistry => Role::RegistryWriter,
            Self::Change => Role::Editor,
            Self::Administer => Role::Administrator,
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Auditor => "auditor",
            Self::Viewer => "viewer",
            Self::Reader => "reader",
            Self::Support => "support",
            Self::Operator => "operator",
            Self::AuditReader => "audit-reader",
            Self::DeviceWriter => "device-writer",
            Self::RegistryWriter => "registry-writer",
            Self::Editor => "editor",
            Self::Administrator => "administrator",
        })
    }
}

/// A role in a folder.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct FolderGrant {
    pub folder_id: FolderId,
    /// Applies to the folder's registries, their devices, and the folder's brokers.
    pub role: Role,
}

impl FolderGrant {
    /// Whether the grant allows an action in its folder. A folder's administrator may not read the log that audits it.
    pub fn allows(&self, action: ApiAction) -> bool {
        self.role.allows(action) && (action != ApiAction::ReadAudit || self.role == Role::AuditReader)
    }
}

/// How the holder of a token authenticates.
#[derive(Clone, PartialEq, Eq, Hash)]
pub enum TokenProof {
    /// The hash of a secret. The secret itself is shown once and never stored.
    Secret(TokenHash),
    /// An RSA key, whose holder exchanges signed JWTs for access tokens.
    Key {
        /// The SubjectPublicKeyInfo in DER form.
        public_key: Bytes,
        /// The required issuer of the signed JWTs; empty allows any issuer.
        service_account_id: SmolStr,
    },
}

/// A user who has logged in through single sign-on.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Person {
    /// The issuer's name.
    pub issuer: SmolStr,
    /// The claim `sub`, which identifies the person at the issuer.
    pub subject: SmolStr,
    /// The claim `email`, for display only; may be empty.
    pub email: SmolStr,
    /// The e-mail address, or else the username or the subject, for display only. Empty before format 5.
    pub name: SmolStr,
}

/// How a token derives from single sign-on.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct SsoOrigin {
    pub person: Person,
    /// Whether the token is the login itself. Otherwise a login created it, directly or through other tokens.
    pub is_login: bool,
    /// Global roles of a login that [`ApiToken::role`] does not include, such as device-writer beside viewer.
    pub additional_roles: Vec<Role>,
}

/// A stored API token or service account key.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct ApiToken {
    /// Also appears in `created_by` of the token's operations.
    pub id: TokenId,
    /// A display name, which need not be unique.
    pub name: SmolStr,
    /// The global role, for all folders and for resources outside folders. `None` if the token has only folder roles.
    pub role: Option<Role>,
    /// Additional roles in individual folders.
    pub grants: Vec<FolderGrant>,
    pub proof: TokenProof,
    pub created_at: Timestamp,
    /// The ID of the token that created this one; empty for the first token.
    pub created_by: SmolStr,
    pub expires_at: Option<Timestamp>,
    /// Approximate.
    pub last_used_at: Option<Timestamp>,
    /// Set for a login and for the tokens that it creates.
    pub sso: Option<Arc<SsoOrigin>>,
}

impl ApiToken {
    /// The person behind the token, if it derives from single sign-on.
    pub fn person(&self) -> Option<&Person> {
        self.sso.as_ref().map(|sso| &sso.person)
    }

    /// Whether the token is a single sign-on login.
    pub fn is_login(&self) -> bool {
        self.sso.as_ref().is_some_and(|sso| sso.is_login)
    }

    /// The origin that a new token inherits from this one.
    pub fn sso_of_created_token(&self) -> Option<Arc<SsoOrigin>> {
        let person = self.person()?.clone();
        Some(Arc::new(SsoOrigin { person, is_login: false, additional_roles: Vec::new() }))
    }

    /// The roles that apply in all folders, starting with [`Self::role`].
    pub fn global_roles(&self) -> impl Iterator<Item = Role> {
        self.role.iter().chain(self.sso.iter().flat_map(|sso| &sso.additional_roles)).copied()
    }

    pub fn has_expired(&self, now: Timestamp) -> bool {
        self.expires_at.is_some_and(|end| end <= now)
    }

    /// Whether the token allows an action globally: in all folders, and on resources outside folders.
    pub fn allows(&self, action: ApiAction) -> bool {
        self.global_roles().any(|role| role.allows(action))
    }

    /// Whether the token allows an action in a folder.
    pub fn allows_in(&self, folder: &FolderId, action: ApiAction) -> bool {
        self.allows(action) || self.grants_in(folder).any(|grant| grant.allows(action))
    }

    /// Whether the token has any role in a folder. The contents of other folders are hidden from the caller.
    pub fn reaches(&self, folder: &FolderId) -> bool {
        self.role.is_some() || self.grants_in(folder).next().is_some()
    }

    fn grants_in(&self, folder: &FolderId) -> impl Iterator<Item = &FolderGrant> {
        self.grants.iter().filter(move |grant| grant.folder_id == *folder)
    }

    /// Formats the roles for display, such as `viewer, editor in plant-a`.
    pub fn roles(&self) -> String {
        let grants = self.grants.iter().map(|grant| format!("{} in {}", grant.role, grant.folder_id));
        self.global_roles().map(|role| role.to_string()).chain(grants).collect::<Vec<_>>().join(", ")
    }

    /// The hash by which a presented secret is looked up; `None` for a service account key.
    pub fn hash(&self) -> Option<&TokenHash> {
        match &self.proof {
            TokenProof::Secret(hash) => Some(hash),
            TokenProof::Key { .. } => None,
        }
    }

    /// The public key of a service account.
    pub fn public_key(&self) -> Option<&Bytes> {
        match &self.proof {
            TokenProof::Secret(_) => None,
            TokenProof::Key { public_key, .. } => Some(public_key),
        }
    }

    /// The required issuer of JWTs signed with the key. Empty if any issuer is allowed, or if the token is not a key.
    pub fn service_account_id(&self) -> &str {
        match &self.proof {
            TokenProof::Secret(_) => "",
            TokenProof::Key { service_account_id, .. } => service_account_id,
        }
    }
}

impl fmt::Debug for ApiToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ApiToken")
            .field("id", &self.id)
            .field("name", &self.name)
            .field("role", &self.role)
            .field("grants", &self.grants)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ACTIONS: [ApiAction; 10] = ApiAction::ALL;

    fn token(role: Option<Role>, grants: &[(&str, Role)]) -> ApiToken {
        let grant =
            |(folder, role): &(&str, Role)| FolderGrant { folder_id: FolderId::new(*folder), role: *role };
        ApiToken {
            id: TokenId::new("t"),
            name: "".into(),
            role,
            grants: grants.iter().map(grant).collect(),
            proof: TokenProof::Secret([0; 32]),
            created_at: Timestamp::default(),
            created_by: "".into(),
            expires_at: None,
            last_used_at: None,
            sso: None,
        }
    }

    #[test]
    fn the_role_of_an_action_allows_it_and_none_that_needs_more() {
        for (number, action) in ACTIONS.into_iter().enumerate() {
            assert!(action.role().allows(action), "{action:?}");
            assert!(!ACTIONS[number + 1..].iter().any(|more| action.role().allows(*more)), "{action:?}");
            assert!(Role::Administrator.allows(action), "{action:?}");
        }
        assert!(!Role::DeviceWriter.allows(ApiAction::Inspect), "who publishes reads nothing");
    }

    #[test]
    fn only_audit_readers_and_global_administrators_read_the_audit_log() {
        let folder = FolderId::new("a");
        for role in ACTIONS.map(ApiAction::role) {
            let reads = [token(Some(role), &[]), token(None, &[("a", role)])]
                .map(|token| token.allows_in(&folder, ApiAction::ReadAudit));
            let is_reader = role == Role::AuditReader;
            assert_eq!(reads, [is_reader || role == Role::Administrator, is_reader], "{role}");
            assert_eq!(Role::AuditReader.includes(role), is_reader, "{role}");
        }
    }

    #[test]
    fn a_grant_counts_in_its_folder_and_a_role_everywhere() {
        let (own, other) = (FolderId::new("a"), FolderId::new("b"));
        let contractor = token(None, &[("a", Role::DeviceWriter), ("a", Role::Viewer)]);
        assert!(!ACTIONS.iter().any(|action| contractor.allows(*action)));
        assert!(
            contractor.allows_in(&own, ApiAction::Read)
                && contractor.allows_in(&own, ApiAction::PublishAsDevice)
        );
        assert!(!contractor.allows_in(&own, ApiAction::Change));
        assert!(!ACTIONS.iter().any(|action| contractor.allows_in(&other, *action)));
        assert!(contractor.reaches(&own) && !contractor.reaches(&other));
        let both = token(Some(Role::Viewer), &[("a", Role::Editor)]);
        assert!(both.allows_in(&own, ApiAction::Change) && !both.allows_in(&other, ApiAction::Change));
        assert!(both.allows_in(&other, ApiAction::Read) && both.reaches(&other));
        assert_eq!(both.roles(), "viewer, editor in a");
    }
}
