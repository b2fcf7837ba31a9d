//! Issuers, authenticators and reader tokens in a generated log, and the clients that they admit.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::{Generator, START, USERS};
use crate::domain::catalog::{
    Command, IdentityChange, NewToken, OpenSession, PageRequest, ProvisioningChange, TokenCondition,
};
use crate::domain::credential::CredentialReference;
use crate::domain::device_type::DeviceType;
use crate::domain::external_credential::ExternalCredential;
use crate::domain::external_identity::{
    ClaimedDevice, ExternalApplicant, authenticator_credential, binding_credential,
};
use crate::domain::id::{DeviceId, FolderId, RegistryId, TokenId};
use crate::domain::identity::{
    BoundIdentity, DeviceAdmission, HttpAuthenticator, IdentityEndpoint, Issuer, MqttBinding, RoleMapping,
    SHARED_SECRET, SingleSignOn,
};
use crate::domain::label_source::LabelSource;
use crate::domain::token::{ApiToken, FolderGrant, Role, TokenProof};

const TYPES: [DeviceType; 3] = [DeviceType::Device, DeviceType::User, DeviceType::Service];

impl Generator {
    pub(super) fn set_up_identities(&mut self) {
        let commands = vec![self.put_issuer(), self.put_authenticator(), self.create_reader_token()];
        self.append(commands);
    }

    pub(super) fn identity_command(&mut self) -> Option<Command> {
        match self.below(24) {
            0 => Some(self.put_issuer()),
            1 => Some(self.put_authenticator()),
            2 | 3 => Some(self.create_reader_token()),
            4 => Some(Command::RevokeToken { id: self.any_token()? }),
            5 => Some(Command::TokenUsed { id: self.any_token()?, at: self.now }),
            6..9 => self.open_live_view(),
            _ => self.external_client(),
        }
    }

    /// An issuer with a shared secret, a binding for each type, and readers.
    fn put_issuer(&mut self) -> Command {
        let binding = |device_type: DeviceType| MqttBinding {
            audience: device_type.as_str().into(),
            identity: BoundIdentity::Device {
                admission: admission(device_type),
                name_claim: "sub".into(),
                labels_from: [("owner".into(), "owner".into())].into(),
                topics_from: Default::default(),
            },
            require: BTreeMap::new(),
            disconnect_on_expiry: false,
        };
        let readers = RoleMapping {
            require: [("group".into(), "support".into())].into(),
            role: Some(Role::Reader),
            grants: Vec::new(),
        };
        let issuer = Issuer {
            name: "accounts".into(),
            created_at: START,
            revision: self.catalog.issuer("accounts").map_or(1, |it| it.revision + 1),
            endpoint: IdentityEndpoint {
                url: "https://accounts.example".into(),
                secrets: [(SHARED_SECRET.into(), Bytes::from_static(b"sealed"))].into(),
                ..IdentityEndpoint::default()
            },
            jwks: None,
            mqtt: TYPES.into_iter().skip(self.below(2)).map(binding).collect(),
            sso: Some(SingleSignOn {
                client_id: "console".into(),
                redirect_url: None,
                scopes: Vec::new(),
                roles: vec![readers],
            }),
            allows_short_secret: self.one_in(2),
        };
        Command::ChangeIdentity(IdentityChange::PutIssuer(Arc::new(issuer)))
    }

    fn put_authenticator(&mut self) -> Command {
        let authenticator = HttpAuthenticator {
            name: "legacy".into(),
            created_at: START,
            revision: self.catalog.authenticator("legacy").map_or(1, |it| it.revision + 1),
            endpoint: IdentityEndpoint {
                url: "https://legacy.example".into(),
                ..IdentityEndpoint::default()
            },
            headers: BTreeMap::new(),
            username_prefix: "legacy-".into(),
            admission: admission(self.pick(&TYPES)),
            timeout_ms: 1000,
            cache_ms: 0,
            is_status_only: self.one_in(2),
            topics_from: Default::default(),
        };
        Command::ChangeIdentity(IdentityChange::PutAuthenticator(Arc::new(authenticator)))
    }

    /// Admits a client of the issuer or the authenticator, or connects one that was admitted.
    fn external_client(&mut self) -> Option<Command> {
        let (source, credential, device_type) = if self.one_in(2) {
            let issuer = Arc::clone(self.catalog.issuer("accounts")?);
            let binding = self.pick(&issuer.mqtt);
            ("accounts", binding_credential(&issuer, &binding), binding.identity.device_type()?)
        } else {
            let authenticator = self.catalog.authenticator("legacy")?;
            ("legacy", authenticator_credential(authenticator), authenticator.admission.device_type)
        };
        let name = format!("{source}-{device_type}-{}", self.below(2));
        let device = ClaimedDevice::new(&name, [("owner", Some(self.pick(&USERS)))].into_iter())?;
        let labels = LabelSource::of_claims(device.labels.clone());
        let credential = ExternalCredential { labels, ..credential };
        if self.catalog.device(&name).is_some() && !self.one_in(3) {
            let (node, credential) = (1 + self.below(3) as u32, Arc::new(credential));
            let open = self.any_open(node, &name, "c")?;
            let credential = CredentialReference::External(credential);
            return Some(Command::OpenSession(OpenSession { credential, ..open }));
        }
        let applicant = ExternalApplicant { credential, device, fresh_id: DeviceId::new(name), at: self.now };
        let change = ProvisioningChange::AdmitExternal(Box::new(applicant));
        Some(Command::ChangeOnboarding(RegistryId::new("r1"), change))
    }

    /// A reader of all folders or of one.
    fn create_reader_token(&mut self) -> Command {
        let (serial, is_global) = (self.next_serial(), self.one_in(2));
        let mut hash = [0; 32];
        hash[..4].copy_from_slice(&serial.to_be_bytes());
        let grant = FolderGrant { folder_id: FolderId::new("f"), role: Role::Reader };
        let token = ApiToken {
            id: TokenId::new(format!("t{serial}")),
            name: "reader".into(),
            role: is_global.then_some(Role::Reader),
            grants: if is_global { Vec::new() } else { vec![grant] },
            proof: TokenProof::Secret(hash),
            created_at: self.now,
            created_by: "tester".into(),
            expires_at: None,
            last_used_at: None,
            sso: None,
        };
        Command::CreateToken(NewToken { token, condition: TokenCondition::Always })
    }

    fn any_token(&mut self) -> Option<TokenId> {
        let tokens = self.catalog.tokens(&PageRequest::first(100)).items;
        self.pick_if_any(&tokens).map(|token| token.id.clone())
    }

    fn open_live_view(&mut self) -> Option<Command> {
        let credential = CredentialReference::Token(self.any_token()?);
        let (node, username) = (1 + self.below(3) as u32, self.pick(&["r1", "b1"]));
        let open = self.any_open(node, username, "")?;
        Some(Command::OpenSession(OpenSession { credential, request: None, will: None, ..open }))
    }
}

fn admission(device_type: DeviceType) -> DeviceAdmission {
    let registry = RegistryId::new("r1");
    DeviceAdmission { registry, device_type, admits_any: true, adopts: false, per_minute: 60 }
}
