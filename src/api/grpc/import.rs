//! `rookery.devices.v1.ImportService`.

use std::sync::Arc;

use rookery_engine::clock;
use rookery_engine::domain::catalog::{
    Catalog, NewCertificate, Put, PutAttributes, PutCredentials, PutEntity, RegistryReference, Revived,
};
use rookery_engine::domain::credential::Fingerprint;
use rookery_engine::domain::id::{OperationId, RegistryId};
use rookery_engine::domain::token::ApiAction;
use rookery_engine::input::document::TextEncoding;
use rookery_engine::store::CatalogHandle;
use rookery_engine::verify::certificate::parse_pem;
use rookery_proto::rookery::devices::v1::{self as pb, import_service_server::ImportService};
use smol_str::SmolStr;
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status};

use super::call::accept;
use crate::api::device_csv;
use crate::api::error::ApiError;
use crate::api::revivals::RemovedItems;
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
            if let Some(registry) = registry {
                skip_deleted(&mut parsed, &registry, &catalog);
            }
            parsed
        });
        parsing.await.map(Response::new).map_err(|_| Status::internal("the file could not be parsed"))
    }
}

/// Removes deleted devices and certificates, and warns about them and about pruned ones. These warnings come first,
/// because the console shows only the first few.
fn skip_deleted(parsed: &mut pb::ParseCsvResponse, registry: &RegistryId, catalog: &Catalog) {
    let mut warnings = Vec::new();
    parsed.devices.retain_mut(|device| {
        let put = put_of(device, registry);
        let removed = RemovedItems::of(catalog, &put, put.at, &[]);
        if !removed.deleted.is_empty() {
            device.certificate_pem.clear();
        }
        let line = device.line;
        warnings.extend(
            removed.describe(&put, true).into_iter().map(|it| pb::CsvMessage { line, text: it.text }),
        );
        !removed.is_deleted(&Revived::Device)
    });
    warnings.append(&mut parsed.warnings);
    parsed.warnings = warnings;
}

/// The identity and the certificate of a row, as a fleet file would give them. The put is never applied.
fn put_of(device: &pb::CsvDevice, registry: &RegistryId) -> Put {
    let given = |text: &str| (!text.is_empty()).then(|| SmolStr::new(text));
    let certificate = parse_pem(&device.certificate_pem).ok().map(|(parsed, text)| NewCertificate {
        digest: parsed.sha256,
        fingerprint: Fingerprint::from_sha1(&parsed.sha1),
        certificate_data: Arc::from(&*text),
    });
    Put {
        at: clock::now(),
        operation_id: OperationId::new(""),
        subject: SmolStr::default(),
        attributes: PutAttributes {
            id: given(&device.id),
            name: given(&device.name),
            ..PutAttributes::default()
        },
        credentials: PutCredentials {
            certificates: certificate.into_iter().collect(),
            ..PutCredentials::default()
        },
        entity: PutEntity::Device {
            registry: RegistryReference::Id(registry.clone()),
            device_type: None,
            topic_aliases: None,
            disabled: None,
        },
    }
}
