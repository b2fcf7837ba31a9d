//! A one-time migration that makes the CAs of older releases strict, unless that would stop devices from renewing their
//! certificates.
//!
//! The leader decides for each CA that has no value for `strict`. The decision is
//! stored as that value, so no CA is checked twice, and a value that an operator states meanwhile wins. An older backup
//! has CAs without a value, so a cluster restored from it is migrated too.

use std::collections::BTreeSet;
use std::time::Duration;

use rookery_background::task;
use rookery_cluster::NodeStatus;
use rookery_thresholds::Threshold;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval};

use crate::clock;
use crate::domain::authority::{Authority, EXPIRY_WARNING_S};
use crate::domain::catalog::{Catalog, Command, Gate, Owner, PageRequest};
use crate::domain::credential::Certificate;
use crate::domain::id::RegistryId;
use crate::input::pem;
use crate::store::duty::Background;
use crate::store::error::StoreError;
use crate::store::handle::catalog::CatalogHandle;
use crate::verify::authority::{CertificateFacts, check_signature};
use crate::verify::usage::check_client_usage;

const LOG_TARGET: &str = "rookery::store::migrations::strictness";

/// How often a node checks whether it is the leader and can start.
const TICK: Duration = Duration::from_millis(500);

/// The number of devices whose certificates one blocking task checks. A shutdown waits for that task.
const DEVICES_AT_ONCE: Threshold = Threshold::new(1000, 2);

/// A CA without a value for `strict`.
struct Candidate {
    authority: Authority,
    /// Why the CA must stay lenient, once a reason is found.
    obstacle: Option<String>,
}

/// Starts the migration. The task ends when there is nothing left to migrate.
pub(in crate::store) fn start_deciding(
    catalog: &CatalogHandle,
    status: watch::Receiver<NodeStatus>,
) -> Background {
    let catalog = catalog.clone();
    Background(tokio::spawn(task::optional("upgrade of CAs", async move {
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while !catalog.read(is_complete) {
            ticks.tick().await;
            let leads = status.borrow().is_leader();
            if leads && let Err(error) = decide_all(&catalog).await {
                tracing::debug!(target: LOG_TARGET, %error, "not all CAs are upgraded yet");
            }
        }
    })))
}

fn is_complete(catalog: &Catalog) -> bool {
    catalog.has(Gate::LENIENT_AUTHORITIES) && catalog.all_authorities().all(|(_, it)| it.strict.is_some())
}

async fn decide_all(catalog: &CatalogHandle) -> Result<(), StoreError> {
    // A new leader may not have applied the latest certificates yet.
    catalog.catch_up(None).await?;
    let registries: BTreeSet<RegistryId> = catalog.read(|catalog| {
        catalog.all_authorities().filter(|(_, it)| it.strict.is_none()).map(|(id, _)| id.clone()).collect()
    });
    for registry in registries {
        let candidates = check_registry(catalog, &registry).await?;
        let decisions = candidates.iter().map(|it| (it.authority.key_digest, it.obstacle.is_none()));
        catalog.propose(Command::DecideStrictness(decisions.collect())).await?;
        for Candidate { authority, obstacle } in candidates {
            let Some(reason) = obstacle else { continue };
            tracing::warn!(target: LOG_TARGET, %registry, ca = %authority.name, reason, "the CA is not made strict");
        }
    }
    Ok(())
}

/// Checks the undecided CAs of a registry against the certificates of its devices.
async fn check_registry(
    catalog: &CatalogHandle,
    registry: &RegistryId,
) -> Result<Vec<Candidate>, StoreError> {
    let now_s = clock::now().seconds().cast_signed();
    let authorities = catalog.read(|catalog| catalog.authorities_of(registry).to_vec());
    let undecided = authorities.into_iter().filter(|it| it.strict.is_none());
    let mut candidates: Vec<_> = undecided.map(|authority| Candidate::new(authority, now_s)).collect();
    let mut next = Some(PageRequest::first(DEVICES_AT_ONCE.get()));
    while let Some(page) = next.filter(|_| candidates.iter().any(|it| it.obstacle.is_none())) {
        let (view, registry) = (catalog.view(), registry.clone());
        let checking = tokio::task::spawn_blocking(move || {
            let found = view.devices_of_registry(&registry, &page);
            for device in &found.items {
                let held = view.certificates_of(&Owner::Device(device.id.clone())).unwrap_or_default();
                for der in held.iter().filter_map(|it| unless_for_clients(it)) {
                    candidates.iter_mut().for_each(|it| it.note_unfit(&der, device.id.as_str()));
                }
            }
            (candidates, found.next.map(|after| PageRequest { after: Some(after), ..page }))
        });
        (candidates, next) = checking.await.map_err(|_stopped| StoreError::Closing)?;
    }
    Ok(candidates)
}

/// The DER form of a certificate that a strict CA would reject. `None` also if only the digest is stored.
fn unless_for_clients(certificate: &Certificate) -> Option<Vec<u8>> {
    let der = pem::certificates(&certificate.certificate_data.text()).ok()?.ders.into_iter().next()?;
    check_client_usage(&der).is_err().then_some(der)
}

impl Candidate {
    fn new(authority: Authority, now_s: i64) -> Self {
        let own = CertificateFacts::of_pem(&authority.certificate.certificate_data.text());
        // A strict CA stops at its expiry, so the operator must get the whole warning period to replace it.
        let stays_valid =
            own.is_some_and(|own| own.is_valid_at(now_s) && own.is_valid_at(now_s + EXPIRY_WARNING_S));
        let reason = "the CA has expired, expires soon or is not yet valid";
        Self { authority, obstacle: (!stays_valid).then(|| reason.to_owned()) }
    }

    /// Takes note of a device's certificate that is not for clients, if this CA has signed it.
    fn note_unfit(&mut self, der: &[u8], device: &str) {
        if self.obstacle.is_some() {
            return;
        }
        let text = self.authority.certificate.certificate_data.text();
        // Comparing the names first spares a signature check for each certificate of another CA.
        let names = CertificateFacts::of_pem(&text).zip(CertificateFacts::of_der(der));
        if names.is_some_and(|(own, signed)| own.normalized_subject == signed.normalized_issuer)
            && check_signature(&text, der).is_ok()
        {
            self.obstacle = Some(format!("a certificate of device {device} is not meant for a TLS client"));
        }
    }
}
