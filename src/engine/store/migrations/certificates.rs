//! A one-time migration that removes everything but certificates from stored PEM texts. Releases with format 1 stored
//! uploaded files whole, including any private key.
//!
//! The leader scans the texts, and proposes commands that carry the cleaned versions. The catalog then records that the
//! migration is complete, so no node scans again. An older backup lacks that record, so a cluster restored from it is
//! cleaned too.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use rookery_background::task;
use rookery_cluster::NodeStatus;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use tokio::sync::{mpsc, watch};
use tokio::time::{MissedTickBehavior, interval};

use crate::domain::catalog::{
    Catalog, CertificateLocation, CleanCertificates, Command, OperationResponse, Record,
};
use crate::domain::credential::Certificate;
use crate::input::pem;
use crate::store::duty::Background;
use crate::store::error::StoreError;
use crate::store::features::FORMAT_2;
use crate::store::handle::catalog::CatalogHandle;
use crate::verify::certificate::sha256;

const LOG_TARGET: &str = "rookery::store::migrations::certificates";

/// How often a node checks whether it is the leader and can start. The migration is not urgent.
const TICK: Duration = Duration::from_secs(1);

/// Maximum bytes of text in one command: half the command size limit, and four times the longest text.
const TEXT_BYTES_MAX: usize = 256 * 1024;

/// Starts the migration, unless it is already complete.
pub(in crate::store) fn start_cleaning(
    catalog: &CatalogHandle,
    status: watch::Receiver<NodeStatus>,
) -> Option<Background> {
    if catalog.read(Catalog::certificates_are_clean) {
        return None;
    }
    let catalog = catalog.clone();
    Some(Background(tokio::spawn(task::optional("certificate cleaning", async move {
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while !catalog.read(Catalog::certificates_are_clean) {
            ticks.tick().await;
            let leads = status.borrow().is_leader();
            // Until format 2, another node can still add such a text.
            let may_start = leads && catalog.data_format() >= FORMAT_2;
            if may_start && let Err(error) = clean(&catalog).await {
                tracing::debug!(target: LOG_TARGET, %error, "not all certificate texts are cleaned yet");
            }
        }
    }))))
}

async fn clean(catalog: &CatalogHandle) -> Result<(), StoreError> {
    let view = catalog.view();
    let (sender, mut commands) = mpsc::channel(1);
    // Scanning a large fleet takes seconds. The scan stops early if the receiver is dropped.
    tokio::task::spawn_blocking(move || find(&view, |command| sender.blocking_send(command).is_ok()));
    let mut cleaned = 0;
    while let Some(command) = commands.recv().await {
        cleaned += command.texts.len();
        catalog.propose(Command::CleanCertificates(command)).await?;
    }
    if cleaned > 0 {
        tracing::info!(
            target: LOG_TARGET,
            texts = cleaned,
            "removed extra content, such as private keys, from stored certificates"
        );
    }
    Ok(())
}

/// Scans the catalog and passes the cleanup commands to the callback, until the callback returns `false`.
fn find(catalog: &Catalog, mut hand_over: impl FnMut(CleanCertificates) -> bool) {
    let (mut texts, mut bytes) = (Vec::new(), 0);
    for record in catalog.records() {
        let (location, text) = match record {
            Record::Certificate { certificate, .. } => {
                let (digest, created_at) = (certificate.digest, certificate.created_at);
                (CertificateLocation::Credential { digest, created_at }, cleaned(&certificate))
            }
            Record::Operation(operation) => match &operation.response {
                OperationResponse::Certificate(certificate) => {
                    (CertificateLocation::Operation(operation.id.clone()), cleaned(certificate))
                }
                _ => continue,
            },
            _ => continue,
        };
        let Some(text) = text else { continue };
        if bytes + text.len() > TEXT_BYTES_MAX {
            bytes = 0;
            if !hand_over(CleanCertificates { texts: std::mem::take(&mut texts), is_last: false }) {
                return;
            }
        }
        bytes += text.len();
        texts.push((location, text));
    }
    hand_over(CleanCertificates { texts, is_last: true });
}

/// Returns the text with only its certificates, or `None` if it is already clean. The certificate that the entity
/// authenticates with stays first.
fn cleaned(certificate: &Certificate) -> Option<Arc<str>> {
    let text = &*certificate.certificate_data.text();
    match pem::certificates(text) {
        Ok(found) if sha256(&found.ders[0]) == certificate.digest => match found.text {
            Cow::Borrowed(_) => None,
            Cow::Owned(text) => Some(text.into()),
        },
        // Older releases parsed the text with rustls, which accepts a few unusual forms.
        _ => {
            let mut ders = CertificateDer::pem_slice_iter(text.as_bytes()).flatten();
            let own = ders.find(|der| sha256(der) == certificate.digest);
            Some(own.map(|der| pem::encode(pem::CERTIFICATE, &der)).unwrap_or_default().into())
        }
    }
}
