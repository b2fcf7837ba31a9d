//! Clients that check their own histories beside the recorded workload: [`super::presence`] and [`super::revocation`].

use std::sync::Arc;

use rookery_harness::cluster::Cluster;
use tokio::{sync::watch, task::JoinHandle};

use super::{presence::Presence, revocation::Revocation};

/// The running clients.
pub struct Habits {
    presence: JoinHandle<usize>,
    revocation: JoinHandle<usize>,
    is_ending: watch::Sender<bool>,
}

impl Habits {
    /// Creates the clients' resources on a healthy cluster.
    pub async fn start(cluster: &Arc<Cluster>) -> Self {
        let is_ending = watch::Sender::new(false);
        let presence = tokio::spawn(Presence::create(cluster).await.live(is_ending.subscribe()));
        let revocation = tokio::spawn(Revocation::create(cluster).await.live(is_ending.subscribe()));
        Self { presence, revocation, is_ending }
    }

    /// Ends the clients on a healed cluster. Panics if a client has found a violation.
    pub async fn finish(self) {
        self.is_ending.send_replace(true);
        let (statuses, removals) = (self.presence.await, self.revocation.await);
        let statuses = statuses.expect("no will has overtaken a later connection");
        let removals = removals.expect("no connection has read past its permission");
        eprintln!("{statuses} statuses after a reset and {removals} removed permissions were checked");
        assert!(statuses > 0 && removals > 0, "the clients have tested too little");
    }
}
