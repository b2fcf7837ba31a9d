//! Finds out whether a change would let a client connect with its certificate. The change is applied to a copy of the
//! catalog, on which the checks of a CONNECT then run, so this module has no rules of admission of its own.
//!
//! Everything here verifies signatures, and belongs on a blocking thread.

use rookery_engine::actors::session::certificate_login::check_certificate;
use rookery_engine::clock;
use rookery_engine::domain::catalog::{
    Catalog, Change, Command, CreateDevice, Mutation, NewCertificate, NewCredentials, Owner,
    ProvisioningChange, RegistryStatus,
};
use rookery_engine::domain::connection_event::Refusal;
use rookery_engine::domain::credential::CertificateDigest;
use rookery_engine::domain::device_type::DeviceType;
use rookery_engine::domain::id::{DeviceId, FolderId, OperationId, RegistryId};
use rookery_engine::domain::labels::Labels;
use rookery_engine::domain::principal::Principal;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_engine::store::fresh_id;
use rookery_engine::verify::crl::PresentedCertificate;
use rookery_proto::rookery::devices::v1::ConnectObstacle;
use rookery_proto::rookery::fleet::v1::{ConnectOutlook, RefusedClient};
use smol_str::SmolStr;

use super::credential::read_certificate;
use crate::diagnosis::language::{self, Language};

/// An unblocked name may also have to be listed.
const STEPS_MAX: usize = 2;

/// A copy of the catalog, and a client certificate to try on it.
struct AdmissionTrial {
    catalog: Catalog,
    certificate: NewCertificate,
    presented: PresentedCertificate,
}

impl AdmissionTrial {
    fn new(catalog: &Catalog, certificate: NewCertificate) -> Option<Self> {
        let presented = PresentedCertificate::of_pem(&certificate.certificate_data)?;
        Some(Self { catalog: catalog.clone(), certificate, presented })
    }

    fn refusal(&self) -> Option<Refusal> {
        check_certificate(&self.catalog, self.certificate.digest, &self.presented).err()
    }

    /// `None` if the catalog rejects the command.
    fn apply(&mut self, command: Command) -> Option<()> {
        let index = self.catalog.applied_index();
        self.catalog.apply(index, command, &mut Vec::new()).ok().map(drop)
    }

    fn mutate(&mut self, change: Change) -> Option<()> {
        let (at, operation_id) = (clock::now(), OperationId::new(fresh_id()));
        let subject = SmolStr::default();
        self.apply(Command::Mutate(Mutation { at, operation_id, subject, idempotency_key: None, change }))
    }

    fn add_certificate(&mut self, owner: Owner) -> Option<()> {
        self.mutate(Change::AddCertificate { owner, certificate: self.certificate.clone() })
    }

    fn create_device(&mut self, registry_id: RegistryId, name: &str) -> Option<DeviceId> {
        let id = DeviceId::new(fresh_id());
        self.mutate(Change::CreateDevice(CreateDevice {
            id: id.clone(),
            device_type: DeviceType::Device,
            registry_id,
            name: SmolStr::new(name),
            description: SmolStr::default(),
            labels: Labels::default(),
            topic_aliases: [].into(),
            credentials: NewCredentials::default(),
        }))?;
        Some(id)
    }

    /// Applies the usual remedy for a rejection, and returns its name in the API. `None` if there is no such remedy.
    fn remedy(&mut self, refusal: Refusal, client: &RefusedClient) -> Option<&'static str> {
        let signer = (!client.registry_id.is_empty()).then(|| RegistryId::new(&client.registry_id));
        let named = [&client.entity_id, &client.named_device_id].into_iter();
        let device = named.filter_map(|id| self.catalog.device(id)).map(|it| it.id.clone()).next();
        match (refusal, device) {
            (Refusal::Blocked, _) => {
                let change = ProvisioningChange::Unblock(SmolStr::new(&client.device_name));
                self.apply(Command::ChangeOnboarding(signer?, change)).map(|()| "unblock")
            }
            (Refusal::NotListed, _) => {
                self.create_device(signer?, &client.device_name).map(|_| "list-device")
            }
            // An operator has removed this certificate, and it may be stolen.
            _ if client.removed_time.is_some() => None,
            (Refusal::UnknownCertificate | Refusal::NameTaken | Refusal::OtherMachine, Some(device)) => {
                self.add_certificate(Owner::Device(device)).map(|()| "add-certificate")
            }
            // Other obstacles of provisioning pass, and a registered certificate would then block its own renewal.
            (
                Refusal::UnknownCertificate
                | Refusal::CertificateName
                | Refusal::CertificateSignature
                | Refusal::CertificateUsage,
                None,
            ) => {
                let enabled = self.catalog.all_registries().find(|it| it.status != RegistryStatus::Disabled);
                let registry = signer.or(enabled.map(|it| it.id.clone()))?;
                let device = self.create_device(registry, "")?;
                self.add_certificate(Owner::Device(device)).map(|()| "register-device")
            }
            _ => None,
        }
    }
}

/// What would happen at the next attempt of a client that was rejected for its certificate, and what would help.
pub fn outlook(catalog: &Catalog, client: &RefusedClient, language: Language) -> Option<ConnectOutlook> {
    Refusal::parse(&client.code).filter(|refusal| refusal.is_about_certificate())?;
    let mut trial = AdmissionTrial::new(catalog, read_certificate("certificate", &client.certificate).ok()?)?;
    let first = trial.refusal();
    let (mut steps, mut last) = (Vec::new(), first);
    while steps.len() < STEPS_MAX
        && let Some(step) = last.and_then(|refusal| trial.remedy(refusal, client))
    {
        steps.push(step.to_owned());
        last = trial.refusal();
    }
    Some(ConnectOutlook {
        obstacle: first.map(|refusal| obstacle(refusal, language)),
        steps: if last.is_none() { steps } else { Vec::new() },
        next_obstacle: last.filter(|_| last != first).map(|refusal| obstacle(refusal, language)),
    })
}

/// Why a client would be rejected after `owner` got the certificate. Returns `None` if the client would be admitted,
/// or if the certificate cannot be added.
pub fn obstacle_after_adding(
    catalog: &Catalog,
    owner: &Principal,
    certificate: NewCertificate,
    language: Language,
) -> Option<ConnectObstacle> {
    let mut trial = AdmissionTrial::new(catalog, certificate)?;
    trial.add_certificate(match owner {
        Principal::Registry(id) => Owner::Registry(id.clone()),
        Principal::Device { device, .. } => Owner::Device(device.clone()),
        Principal::Broker(id) => Owner::Broker(id.clone()),
    })?;
    trial.refusal().map(|refusal| obstacle(refusal, language))
}

/// When a certificate was last removed in one of `folders`, and the name or ID of its owner then. `None` if it is
/// registered.
pub fn last_removal<'a>(
    catalog: &Catalog,
    folders: impl IntoIterator<Item = &'a FolderId>,
    digest: &CertificateDigest,
) -> Option<(Timestamp, String)> {
    let removals = folders.into_iter().filter_map(|folder| catalog.last_removal_of(folder, digest));
    let (operation, removal) = removals.max_by_key(|(operation, _)| operation.created_at)?;
    let owner = if removal.name.is_empty() { operation.metadata.entity_id() } else { removal.name.as_str() };
    catalog.by_certificate(digest).is_none().then(|| (operation.created_at, owner.to_owned()))
}

fn obstacle(refusal: Refusal, language: Language) -> ConnectObstacle {
    let (problem, remedy) = language::refusal(refusal, language).unwrap_or_default();
    ConnectObstacle {
        code: refusal.code().to_owned(),
        problem: problem.to_owned(),
        remedy: remedy.to_owned(),
    }
}
