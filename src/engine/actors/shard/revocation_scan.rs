//! Closes the connections whose certificates a CRL lists, or whose CA is locked out.
//!
//! The catalog's sessions know only a certificate's digest, so each shard checks its own connections, in pieces. A
//! connection has its serial number before it is authenticated: either the authenticator sees a new list, or the scan
//! that follows the list sees the connection.
//!
//! The scan does not keep the Raft entry from being in effect. That would delay every SUBACK in the cluster until all
//! signatures are verified.
//!
//! A lock-out matches every certificate of a namesake, such as the CA's next key. Each connection therefore remembers
//! the keys that have not signed its certificate, so that the next list does not verify the whole fleet again.

use rookery_thresholds::Threshold;
use tokio::sync::watch;

use super::state::ShardState;
use crate::actors::address::slot::LocalSlot;
use crate::actors::close::CloseReason;
use crate::actors::revoking_issuer::revoking_issuer;
use crate::domain::catalog::{KeySetDigest, RevocationTable};
use crate::verify::crl::PresentedCertificate;

/// The slots that are checked between two polls of the sockets.
const SLOTS_PER_PIECE: Threshold = Threshold::new(512, 2);

/// A connection whose certificate's signature must be verified.
struct ListedConnection {
    target: LocalSlot,
    der: Vec<u8>,
    signers: KeySetDigest,
}

impl ShardState {
    /// Starts a scan, or schedules another one. The batches of a large list thus share a few scans.
    pub(super) fn scan_for_revoked(&mut self, table: RevocationTable) {
        let start = || {
            let (sender, receiver) = watch::channel(RevocationTable::default());
            actix_rt::spawn(scan_after_changes(receiver));
            sender
        };
        self.revocations.get_or_insert_with(start).send_replace(table);
    }

    /// The connections in one piece whose issuer and serial number are listed. `None` beyond the last slot.
    fn listed_from(&self, first: usize, table: &RevocationTable) -> Option<Vec<ListedConnection>> {
        let outboxes = self.outboxes.get(first..)?.iter().take(SLOTS_PER_PIECE.get());
        let listed = outboxes.zip(first..).filter_map(|(outbox, index)| {
            let link = outbox.link.as_ref()?;
            let signers = table.rejected_signers(link.certificate_serial.get()?);
            let signers = signers.needs_check(link.cleared_keys.get()).then(|| signers.digest())?;
            let target = LocalSlot { index: u32::try_from(index).ok()?, generation: outbox.generation };
            Some(ListedConnection { target, der: link.transport.borrow().certificate()?.to_vec(), signers })
        });
        Some(listed.collect())
    }
}

async fn scan_after_changes(mut tables: watch::Receiver<RevocationTable>) {
    while tables.changed().await.is_ok() {
        for first in (0..).step_by(SLOTS_PER_PIECE.get()) {
            // Each piece uses the newest table, so that a released hold closes no more connections.
            let table = tables.borrow().clone();
            let Some(listed) = super::current().borrow().listed_from(first, &table) else { break };
            if !listed.is_empty() {
                close_revoked(listed, table).await;
            }
            tokio::task::yield_now().await;
        }
    }
}

async fn close_revoked(listed: Vec<ListedConnection>, table: RevocationTable) {
    let all: Vec<_> = listed.iter().map(|it| (it.target, it.signers)).collect();
    let verifying = tokio::task::spawn_blocking(move || {
        let is_revoked = |certificate: PresentedCertificate| revoking_issuer(&table, &certificate).is_some();
        listed.iter().map(|it| PresentedCertificate::of_der(&it.der).is_none_or(is_revoked)).collect()
    });
    // If the check fails, a client that is not revoked only has to reconnect.
    let verdicts: Vec<bool> = verifying.await.unwrap_or_else(|_| vec![true; all.len()]);
    for ((target, signers), is_revoked) in all.into_iter().zip(verdicts) {
        let turn = if is_revoked { super::current().borrow_mut().await_turn() } else { None };
        if let Some(turn) = turn {
            let _shard_has_stopped = turn.await;
        }
        let link = super::current().borrow_mut().get(target).and_then(|outbox| outbox.link.clone());
        match link {
            Some(link) if is_revoked => _ = link.request_close(CloseReason::CertificateRevoked),
            Some(link) => link.cleared_keys.set(signers),
            None => {}
        }
    }
}
