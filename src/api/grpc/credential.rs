//! `rookery.devices.v1.CredentialService`.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use rookery_engine::clock;
use rookery_engine::domain::catalog::{AttributesPatch, Catalog, Change, Owner, PageRequest, UpdateDevice};
use rookery_engine::domain::credential::{Certificate, CertificateDigest};
use rookery_engine::domain::id::DeviceId;
use rookery_engine::domain::principal::Principal;
use rookery_engine::domain::token::{ApiAction, ApiToken};
use rookery_engine::verify::authority::CertificateFacts;
use rookery_proto::rookery::devices::v1::{self as pb, credential_service_server::CredentialService};
use tonic::{Request, Response, Status};

use super::call::{Backend, accept, run_blocking, space_of};
use crate::api::convert::authority::details;
use crate::api::convert::{entity_type, timestamp};
use crate::api::error::ApiError;
use crate::api::offset::Offset;

/// Maximum number of certificates per page.
const PAGE_SIZE_MAX: usize = 1000;

/// A cache of certificate expiry times, in seconds since 1970. Parsing a whole fleet's certificates takes a second, and
/// overview pages poll often.
type ExpiryCache = HashMap<CertificateDigest, i64>;

pub struct CredentialApi {
    backend: Backend,
    expiries: Arc<Mutex<ExpiryCache>>,
}

impl CredentialApi {
    pub fn new(backend: Backend) -> Self {
        Self { backend, expiries: Arc::default() }
    }

    async fn set_disabled(
        &self,
        request: Request<pb::DeviceAccessRequest>,
        disabled: bool,
    ) -> Result<Response<pb::DeviceAccess>, Status> {
        let (call, pb::DeviceAccessRequest { device_id }) = accept(request)?;
        let change = UpdateDevice {
            id: DeviceId::new(&device_id),
            attributes: AttributesPatch::default(),
            topic_aliases: None,
            disabled: Some(disabled),
        };
        self.backend.mutate(call, Change::UpdateDevice(change)).await?;
        Ok(Response::new(pb::DeviceAccess { device_id, disabled }))
    }
}

/// Returns the certificates that match a request, earliest expiry first.
fn selected<'a>(
    catalog: &'a Catalog,
    request: &pb::ListCertificatesRequest,
    reader: &ApiToken,
    expiries: &mut ExpiryCache,
) -> Vec<(i64, Principal, &'a Certificate)> {
    let until = request
        .ends_within_s
        .map_or(i64::MAX, |it| clock::now().plus_seconds(it.into()).seconds().cast_signed());
    let is_selected = |owner: &Principal| {
        (request.space_id.is_empty() || owner.space().as_str() == request.space_id)
            && catalog.folder_of(owner).is_some_and(|folder| reader.allows_in(folder, ApiAction::Read))
    };
    let of_entity = |(owner, _): &(Owner, _)| request.entity_id.is_empty() || owner.id() == request.entity_id;
    let mut found = Vec::new();
    for (owner, certificate) in catalog.all_certificates().filter(of_entity) {
        let Some(owner) = catalog.principal(owner.id()).filter(is_selected) else { continue };
        let end = match &*certificate.certificate_data {
            "" => i64::MAX,
            text => *expiries
                .entry(certificate.digest)
                .or_insert_with(|| CertificateFacts::of_pem(text).map_or(i64::MAX, |it| it.not_after_s)),
        };
        if end <= until {
            found.push((end, owner, &**certificate));
        }
    }
    // Evict deleted certificates once they make up more than half of the cache.
    if expiries.len() > 2 * catalog.certificate_count() {
        expiries.retain(|digest, _| catalog.by_certificate(digest).is_some());
    }
    found.sort_unstable_by_key(|(end, _, certificate)| (*end, certificate.digest));
    found
}

fn summary(catalog: &Catalog, owner: &Principal, certificate: &Certificate) -> pb::CertificateSummary {
    let provisioned = owner.device().and_then(|device| catalog.provisioned(device));
    pb::CertificateSummary {
        fingerprint: certificate.fingerprint.to_string(),
        entity_id: owner.id().to_owned(),
        entity_name: catalog.name_of(owner).to_owned(),
        entity_type: entity_type(owner).to_owned(),
        space_id: owner.space().as_str().to_owned(),
        details: CertificateFacts::of_pem(&certificate.certificate_data).map(details),
        created_time: Some(timestamp(certificate.created_at)),
        last_used_time: certificate.last_used_at.map(timestamp),
        onboarded: provisioned.is_some_and(|it| it.certificate == certificate.digest),
    }
}

impl CredentialService for CredentialApi {
    async fn list_certificates(
        &self,
        request: Request<pb::ListCertificatesRequest>,
    ) -> Result<Response<pb::ListCertificatesResponse>, Status> {
        let ((call, request), catalog) = (accept(request)?, self.backend.catalog.view());
        let size = PageRequest::parse(request.page_size, PAGE_SIZE_MAX, "").map_err(ApiError::from)?.size;
        let offset = Offset::decode(&request.page_token).map_err(ApiError::from)?;
        if !request.space_id.is_empty() {
            space_of(&catalog, &request.space_id)?;
        }
        if !request.entity_id.is_empty() && catalog.principal(&request.entity_id).is_none() {
            return Err(Status::not_found(format!(
                "entity_id: there is no registry, device or broker {:?}",
                request.entity_id
            )));
        }
        let expiries = Arc::clone(&self.expiries);
        let listing = run_blocking(move || {
            let found = selected(&catalog, &request, &call.caller.token, &mut expiries.lock());
            let (page, next_page_token) = offset.page(&found, size);
            let certificates = page.iter().map(|(_, owner, it)| summary(&catalog, owner, it)).collect();
            pb::ListCertificatesResponse { certificates, next_page_token, total: found.len() as u64 }
        });
        listing.await.map(Response::new)
    }

    async fn disable_device(
        &self,
        request: Request<pb::DeviceAccessRequest>,
    ) -> Result<Response<pb::DeviceAccess>, Status> {
        self.set_disabled(request, true).await
    }

    async fn enable_device(
        &self,
        request: Request<pb::DeviceAccessRequest>,
    ) -> Result<Response<pb::DeviceAccess>, Status> {
        self.set_disabled(request, false).await
    }
}
