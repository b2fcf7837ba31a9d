//! `rookery.devices.v1.CredentialService`.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rookery_engine::actors::revoking_issuer::revoking_issuer;
use rookery_engine::clock;
use rookery_engine::domain::catalog::{
    AttributesPatch, Catalog, CertificateFilter, CertificatePosition, Change, PageRequest, UpdateDevice,
};
use rookery_engine::domain::credential::Certificate;
use rookery_engine::domain::id::DeviceId;
use rookery_engine::domain::principal::Principal;
use rookery_engine::verify::authority::CertificateFacts;
use rookery_engine::verify::crl::PresentedCertificate;
use rookery_proto::rookery::devices::v1::{self as pb, credential_service_server::CredentialService};
use tonic::{Request, Response, Status};

use super::request::{Backend, accept, run_blocking, space_of};
use crate::api::convert::authority::details;
use crate::api::convert::{entity_type, timestamp};
use crate::api::credential::read_certificate;
use crate::api::error::ApiError;
use crate::api::page_token::{decode_token, keyed_token};
use crate::api::remedies;
use crate::diagnosis::language::Language;

/// Maximum number of certificates per page.
const PAGE_SIZE_MAX: usize = 1000;

/// Marks page tokens, to distinguish them from those of other listings.
const TOKEN_KIND: &str = "c";

pub struct CredentialApi {
    backend: Backend,
}

impl CredentialApi {
    pub fn new(backend: Backend) -> Self {
        Self { backend }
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

/// The content of a page token.
struct CertificateCursor {
    last: CertificatePosition,
    /// The total of the first page.
    total: u64,
}

impl CertificateCursor {
    fn encode(&self) -> String {
        keyed_token(&[
            &TOKEN_KIND,
            &self.last.expiry_s,
            &URL_SAFE_NO_PAD.encode(self.last.digest),
            &self.total,
        ])
    }

    fn parse(fields: &[&str]) -> Option<Self> {
        let [TOKEN_KIND, expiry_s, digest, total] = *fields else { return None };
        let digest = URL_SAFE_NO_PAD.decode(digest).ok()?.try_into().ok()?;
        Some(Self {
            last: CertificatePosition { expiry_s: expiry_s.parse().ok()?, digest },
            total: total.parse().ok()?,
        })
    }
}

fn entity(catalog: &Catalog, id: &str) -> Result<Principal, Status> {
    let missing = || Status::not_found(format!("entity_id: there is no registry, device or broker {id:?}"));
    catalog.principal(id).ok_or_else(missing)
}

/// May verify a signature.
pub(super) fn summary(
    catalog: &Catalog,
    owner: &Principal,
    certificate: &Certificate,
) -> pb::CertificateSummary {
    let (text, table) = (&*certificate.certificate_data.text(), catalog.revocations());
    let facts = CertificateFacts::of_pem(text);
    let is_revoked =
        || PresentedCertificate::of_pem(text).is_some_and(|it| revoking_issuer(table, &it).is_some());
    let provisioned = owner.device().and_then(|device| catalog.provisioned(device));
    pb::CertificateSummary {
        fingerprint: certificate.fingerprint.to_string(),
        entity_id: owner.id().to_owned(),
        entity_name: catalog.name_of(owner).to_owned(),
        entity_type: entity_type(owner).to_owned(),
        space_id: owner.space().as_str().to_owned(),
        serial_number: facts.as_ref().map(CertificateFacts::serial_number_text).unwrap_or_default(),
        revoked: !table.is_empty() && is_revoked(),
        details: facts.map(details),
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
        let start = decode_token(&request.page_token, CertificateCursor::parse).map_err(ApiError::from)?;
        let space = match request.space_id.as_str() {
            "" => None,
            id => Some(space_of(&catalog, id)?),
        };
        let owner = match request.entity_id.as_str() {
            "" => None,
            id => Some(entity(&catalog, id)?),
        };
        let expires_by_s =
            request.ends_within_s.map(|it| clock::now().plus_seconds(it.into()).seconds().cast_signed());
        let filter = CertificateFilter { space, owner, expires_by_s, reader: Some(call.caller.token) };
        let listing = run_blocking(move || {
            let total = start.as_ref().map_or_else(|| catalog.count_certificates(&filter), |it| it.total);
            let mut found = catalog.certificates_after(&filter, start.as_ref().map(|it| it.last));
            let page: Vec<_> = found.by_ref().take(size).collect();
            let next = found
                .next()
                .and(page.last())
                .map(|(_, last)| CertificateCursor { last: CertificatePosition::of(last), total }.encode());
            let certificates = page.iter().map(|(owner, it)| summary(&catalog, owner, it)).collect();
            pb::ListCertificatesResponse { certificates, next_page_token: next.unwrap_or_default(), total }
        });
        listing.await.map(Response::new)
    }

    async fn check_certificate(
        &self,
        request: Request<pb::CheckCertificateRequest>,
    ) -> Result<Response<pb::CheckCertificateResponse>, Status> {
        let ((_, request), catalog) = (accept(request)?, self.backend.catalog.view());
        let owner = entity(&catalog, &request.entity_id)?;
        let certificate = read_certificate("certificate", &request.certificate).map_err(ApiError::from)?;
        let checking = run_blocking(move || {
            let (removed_at, removed_from) =
                remedies::last_removal(&catalog, catalog.folder_of(&owner), &certificate.digest).unzip();
            let language = Language::of_tag(&request.language);
            pb::CheckCertificateResponse {
                obstacle: remedies::obstacle_after_adding(&catalog, &owner, certificate, language),
                removed_time: removed_at.map(timestamp),
                removed_from: removed_from.unwrap_or_default(),
            }
        });
        checking.await.map(Response::new)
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
