//! `rookery.devices.v1.ImportService`.

use std::collections::BTreeMap;
use std::sync::Arc;

use rookery_engine::clock;
use rookery_engine::domain::catalog::{
    Catalog, Change, Command, CreateDevice, MergeOptions, Mutation, NewCertificate, NewCredentials, Put,
    PutAttributes, PutCredentials, PutEntity, RegistryReference, Rejection, Revived,
};
use rookery_engine::domain::device_type::DeviceType;
use rookery_engine::domain::id::{DeviceId, OperationId, RegistryId};
use rookery_engine::domain::labels::Labels;
use rookery_engine::domain::token::ApiAction;
use rookery_engine::input::document::TextEncoding;
use rookery_engine::store::{CatalogHandle, fresh_id};
use rookery_proto::rookery::devices::v1::{self as pb, import_service_server::ImportService};
use smol_str::SmolStr;
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status};

use super::request::accept;
use crate::api::convert::attributes::topic_aliases;
use crate::api::credential::read_certificate;
use crate::api::device_csv;
use crate::api::error::ApiError;
use crate::api::revivals;
use crate::api::validate::FieldViolation;

/// Files that a node parses at once. Further calls are rejected, because each would hold its file while it waits.
const PARSERS_MAX: usize = 2;

pub struct ImportApi {
    catalog: CatalogHandle,
    parsers: Arc<Semaphore>,
}

impl ImportApi {
    pub fn new(catalog: CatalogHandle) -> Self {
        Self { catalog, parsers: Arc::new(Semaphore::new(PARSERS_MAX)) }
    }
}

impl ImportService for ImportApi {
    async fn parse_csv(
        &self,
        request: Request<pb::ParseCsvRequest>,
    ) -> Result<Response<pb::ParseCsvResponse>, Status> {
        let (call, request) = accept(request)?;
        let encoding =
            (!request.encoding.is_empty()).then(|| request.encoding.parse::<TextEncoding>()).transpose();
        let encoding = encoding.map_err(|error| ApiError::from(FieldViolation::new("encoding", error)))?;
        let permit = Arc::clone(&self.parsers).try_acquire_owned();
        let permit =
            permit.map_err(|_| Status::resource_exhausted("this node is parsing other files; try again"))?;
        let catalog = self.catalog.view();
        // A registry of another folder is treated like a missing one.
        let registry = catalog
            .registry(&request.registry_id)
            .filter(|it| call.caller.token.allows_in(&it.attributes.folder_id, ApiAction::Change))
            .map(|it| it.id.clone());
        let parsing = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            let mut parsed = device_csv::parse(&request.content, encoding);
            if request.new_ids {
                parsed.devices.iter_mut().for_each(drop_id);
            }
            if let Some(registry) = registry {
                skip_existing(&mut parsed, &registry, &catalog);
                skip_deleted(&mut parsed, &registry, &catalog, &request.restored_minutes);
                try_creating(&mut parsed, &registry, catalog);
            }
            parsed
        });
        parsing.await.map(Response::new).map_err(|_| Status::internal("the file could not be parsed"))
    }
}

fn drop_id(device: &mut pb::CsvDevice) {
    let id = std::mem::take(&mut device.id);
    if device.name.is_empty() {
        device.name = id;
    }
}

/// Omits the devices that the registry already has, so that an interrupted import can be repeated.
fn skip_existing(parsed: &mut pb::ParseCsvResponse, registry: &RegistryId, catalog: &Catalog) {
    let exists = |device: &mut pb::CsvDevice| match device.id.as_str() {
        "" => catalog.device_by_name(registry, &device.name).is_some(),
        id => catalog.device(id).is_some_and(|it| it.registry_id == *registry),
    };
    let skipped = parsed.devices.extract_if(.., exists).map(|device| pb::CsvMessage {
        line: device.line,
        text: "the registry already has this device, which stays unchanged".to_owned(),
    });
    parsed.warnings.splice(..0, skipped);
}

/// Creates the devices in a copy of the catalog, which finds taken names, IDs, aliases and certificates, and limits.
fn try_creating(parsed: &mut pb::ParseCsvResponse, registry: &RegistryId, mut copy: Catalog) {
    for device in &parsed.devices {
        let change = Change::CreateDevice(CreateDevice {
            id: DeviceId::new(if device.id.is_empty() { fresh_id() } else { SmolStr::new(&device.id) }),
            device_type: device.r#type.parse().unwrap_or(DeviceType::Device),
            registry_id: registry.clone(),
            name: SmolStr::new(&device.name),
            description: SmolStr::default(),
            labels: Labels::default(),
            topic_aliases: topic_aliases(device.topic_aliases.clone()),
            credentials: NewCredentials { certificates: certificates_of(device), password: None },
        });
        let (at, operation_id) = (clock::now(), OperationId::new(fresh_id()));
        let mutation =
            Mutation { at, operation_id, subject: SmolStr::default(), idempotency_key: None, change };
        if let Err(rejection) = copy.apply(copy.applied_index(), Command::Mutate(mutation), &mut Vec::new()) {
            parsed.has_taken_ids |= matches!(rejection, Rejection::IdTaken { .. });
            parsed.errors.push(pb::CsvMessage { line: device.line, text: rejection.to_string() });
        }
    }
    if !parsed.errors.is_empty() {
        parsed.devices.clear();
    }
}

fn certificates_of(device: &pb::CsvDevice) -> Vec<NewCertificate> {
    read_certificate("certificate_pem", &device.certificate_pem).into_iter().collect()
}

/// Removes deleted devices and certificates, unless they were deleted in one of `restored_minutes`. Warns about them
/// and about pruned ones. These warnings come first, because the console shows only the first few.
fn skip_deleted(
    parsed: &mut pb::ParseCsvResponse,
    registry: &RegistryId,
    catalog: &Catalog,
    restored_minutes: &[u32],
) {
    let (mut warnings, mut deletions) = (Vec::new(), BTreeMap::<u32, pb::CsvDeletion>::new());
    parsed.devices.retain_mut(|device| {
        let (put, mut is_kept) = (put_of(device, registry), true);
        let has_outdated_certificate = super::fleet::may_be_outdated(&put, catalog);
        let options =
            MergeOptions { started_at: put.at, has_outdated_certificate, ..MergeOptions::default() };
        for mut removal in catalog.listed_removals(&put, &options) {
            let minute = removal.at.map_or(0, |at| u32::try_from(at.seconds() / 60).unwrap_or(u32::MAX));
            removal.is_skipped &= !restored_minutes.contains(&minute);
            let revival = revivals::describe(catalog, &put, &removal);
            if !removal.is_pruned {
                let group = deletions
                    .entry(minute)
                    .or_insert_with(|| pb::CsvDeletion { minute, ..Default::default() });
                group.rows += 1;
                if !revival.deleted_by.is_empty() && !group.deleted_by.contains(&revival.deleted_by) {
                    group.deleted_by.push(revival.deleted_by);
                }
            }
            if removal.is_skipped {
                device.certificate_pem.clear();
                is_kept &= removal.item != Revived::Device;
            }
            warnings.push(pb::CsvMessage { line: device.line, text: revival.text });
        }
        is_kept
    });
    parsed.deletions = deletions.into_values().rev().collect();
    warnings.append(&mut parsed.warnings);
    parsed.warnings = warnings;
}

/// The identity and the certificate of a row, as a fleet file would give them. The put is never applied.
fn put_of(device: &pb::CsvDevice, registry: &RegistryId) -> Put {
    let given = |text: &str| (!text.is_empty()).then(|| SmolStr::new(text));
    Put {
        at: clock::now(),
        operation_id: OperationId::new(""),
        subject: SmolStr::default(),
        attributes: PutAttributes {
            id: given(&device.id),
            name: given(&device.name),
            ..PutAttributes::default()
        },
        credentials: PutCredentials { certificates: certificates_of(device), ..PutCredentials::default() },
        entity: PutEntity::Device {
            registry: RegistryReference::Id(registry.clone()),
            device_type: None,
            topic_aliases: None,
            disabled: None,
        },
    }
}
