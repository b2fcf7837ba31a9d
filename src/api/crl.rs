//! Verifies uploaded certificate revocation lists (CRLs), and stores them, links and lock-outs in the catalog.

use std::sync::Arc;

use bytes::Bytes;
use rookery_engine::clock;
use rookery_engine::domain::authority::Authority;
use rookery_engine::domain::catalog::{
    Catalog, Command, CrlUpload, Rejection, RevocationPlan, RevocationTable,
};
use rookery_engine::input::crl::{CRL_FILE_BYTES_MAX, CrlFileError};
use rookery_engine::store::{CatalogHandle, StoreError};
use rookery_engine::verify::crl::{self, CrlError};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::Status;

use super::error::ApiError;
use super::validate::FieldViolation;

/// The methods whose requests contain CRLs.
pub const METHODS: [&str; 2] =
    ["/rookery.devices.v1.AuthorityService/Add", "/rookery.devices.v1.AuthorityService/Revoke"];
/// The REST body limit of [`METHODS`]. It fits the largest file as Base64.
pub const JSON_BYTES_MAX: usize = CRL_FILE_BYTES_MAX / 3 * 4 + 256 * 1024;

/// A parsed list takes about ten times its size in memory, so a node handles only this many uploads at a time. Other
/// calls wait until their timeout.
const UPLOADS_MAX: usize = 2;
/// How often an upload starts again because another upload for the same CA has interfered.
const ATTEMPTS_MAX: usize = 10;

/// What to store for a CA, before its lists are verified.
pub struct CrlRequest {
    /// Without lists.
    pub upload: CrlUpload,
    /// The PEM or DER file.
    pub content: Option<Bytes>,
    /// The linked CAs. If one of them has signed the lists, they are stored for that CA.
    pub relatives: Vec<Authority>,
    pub is_dry_run: bool,
}

/// The result of [`CrlUploads::store`].
pub struct StoredCrl {
    pub upload: Arc<CrlUpload>,
    pub before: RevocationTable,
    pub after: RevocationTable,
}

/// Limits the concurrent uploads of a node.
pub struct CrlUploads {
    permits: Arc<Semaphore>,
}

impl Default for CrlUploads {
    fn default() -> Self {
        Self { permits: Arc::new(Semaphore::new(UPLOADS_MAX)) }
    }
}

impl CrlUploads {
    /// Stores what is new in the lists. If the call fails between two batches, repeating it stores the rest.
    ///
    /// # Errors
    /// INVALID_ARGUMENT for a list that is not accepted, RESOURCE_EXHAUSTED above a limit, or the store's error.
    pub async fn store(&self, catalog: &CatalogHandle, request: CrlRequest) -> Result<StoredCrl, Status> {
        let is_dry_run = request.is_dry_run;
        let permit = Arc::new(Arc::clone(&self.permits).acquire_owned().await.ok());
        let upload = Arc::new(run_with(&permit, move || verified(request)).await?);
        let mut first_before = None;
        for _ in 0..ATTEMPTS_MAX {
            let (view, planned) = (catalog.view(), Arc::clone(&upload));
            let RevocationPlan { before, after, changes } =
                run_with(&permit, move || plan(&view, &planned)).await?;
            let before = first_before.get_or_insert(before).clone();
            let proposing = async {
                let commands: Vec<_> = changes.into_iter().map(Command::ChangeRevocations).collect();
                for command in commands.iter().filter(|_| !is_dry_run) {
                    catalog.make(command).await?;
                }
                Ok(())
            };
            match proposing.await {
                Ok(()) => return Ok(StoredCrl { upload, before, after }),
                Err(StoreError::Rejected(Rejection::ChangedConcurrently { .. })) => {}
                Err(error) => return Err(ApiError::from(error).into()),
            }
        }
        Err(Status::aborted("other calls keep changing the revocations of this CA; try again"))
    }
}

/// Runs `work` on the blocking pool. The permit lasts until the work ends, even if the caller has left.
async fn run_with<T: Send + 'static>(
    permit: &Arc<Option<OwnedSemaphorePermit>>,
    work: impl FnOnce() -> Result<T, Status> + Send + 'static,
) -> Result<T, Status> {
    let permit = Arc::clone(permit);
    let running = tokio::task::spawn_blocking(move || {
        let _running = permit;
        work()
    });
    running.await.map_err(|_| Status::internal("the CRL could not be read"))?
}

fn verified(request: CrlRequest) -> Result<CrlUpload, Status> {
    let CrlRequest { mut upload, content, relatives, .. } = request;
    let Some(content) = content else { return Ok(upload) };
    let read = |authority: &Authority| crl::read(&authority.certificate.certificate_data.text(), &content);
    let mut lists = read(&upload.authority);
    // After a change of keys, the job that uploads the list may still name the old CA.
    if matches!(lists, Err(CrlError::OtherSignature { .. }))
        && let Some((signer, signed)) =
            relatives.into_iter().find_map(|it| read(&it).ok().map(|lists| (it, lists)))
    {
        (upload.authority, lists) = (signer, Ok(signed));
    }
    upload.lists = lists.map_err(|error| match error {
        CrlError::File(CrlFileError::TooLarge) => Status::resource_exhausted(format!("crl: {error}")),
        error => ApiError::from(FieldViolation::new("crl", error)).into(),
    })?;
    Ok(upload)
}

fn plan(catalog: &Catalog, upload: &CrlUpload) -> Result<RevocationPlan, Status> {
    Ok(catalog.plan_revocations(upload, clock::now().seconds().cast_signed()).map_err(ApiError::from)?)
}
