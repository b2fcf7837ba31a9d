//! Prevents a Kubernetes deployment from bootstrapping a second cluster (`cluster.kubernetes_record`).
//!
//! A node with an empty volume cannot tell a first installation from a cluster whose other pods are stopped. So members
//! record in a ConfigMap that their cluster exists, and a node bootstraps only if Kubernetes confirms that there is no
//! record. Joining does not depend on the Kubernetes API.

use std::time::Duration;

use rookery_background::Backoff;
use rookery_cli::kubernetes::record::ClusterRecord;
use rookery_engine::store::{FoundingVeto, NodeStatus};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::config::Cluster;

/// How often the record is polled while the node has no cluster.
const LOOK: Duration = Duration::from_secs(2);

/// The pauses between attempts to write the record.
const RETRY: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(30));

/// Reads and writes the ConfigMap record for one node.
pub struct FoundingGuard<'a> {
    record: ClusterRecord<'a>,
    may_found: bool,
    veto: watch::Sender<Option<String>>,
}

impl<'a> FoundingGuard<'a> {
    /// `None` if the configuration names no record.
    pub fn new(cluster: &'a Cluster) -> Option<Self> {
        let (config_map, key) = cluster.kubernetes_record.as_ref()?;
        let veto = watch::channel(Some("it is asking Kubernetes whether a cluster exists".to_owned())).0;
        Some(Self {
            record: ClusterRecord { config_map, key },
            may_found: cluster.expect_voters.is_some(),
            veto,
        })
    }

    /// A channel with the reason why the node must not bootstrap a cluster, if there is one.
    pub fn veto(&self) -> FoundingVeto {
        self.veto.subscribe()
    }

    /// Polls the record until the node is a member of a cluster, and then writes it.
    pub async fn run(&self, mut status: watch::Receiver<NodeStatus>) {
        let membership = async {
            let member = status.wait_for(|status| !status.cluster_id.is_empty()).await;
            member.map(|status| status.cluster_id.clone())
        };
        tokio::select! {
            biased;
            member = membership => if let Ok(cluster_id) = member {
                self.write(&cluster_id).await;
            },
            () = self.follow() => {}
        }
    }

    /// Polls the record and updates the veto. Never returns.
    async fn follow(&self) {
        if !self.may_found {
            self.veto.send_replace(None);
            return std::future::pending().await;
        }
        let ClusterRecord { config_map, key } = self.record;
        let mut logged = None;
        loop {
            let reason = match self.record.read().await {
                Ok(None) => None,
                Ok(Some(cluster_id)) => Some(format!(
                    "the ConfigMap {config_map} says that cluster {cluster_id} exists. Start its nodes or restore a \
                     backup; to create a new cluster, remove the key {key}"
                )),
                Err(error) => Some(error.to_string()),
            };
            let veto = reason.map(|reason| format!("this node founds no cluster: {reason}"));
            // Warn only from the second poll on, because a replacement node usually joins its cluster before that.
            let lasts = self.veto.send_replace(veto.clone()) == veto;
            if let Some(text) = veto.as_ref().filter(|_| lasts && logged != veto) {
                tracing::warn!("{text}");
                logged = veto;
            }
            sleep(LOOK).await;
        }
    }

    async fn write(&self, cluster_id: &str) {
        let (mut backoff, mut is_logged) = (RETRY, false);
        while let Err(error) = self.record.write(cluster_id).await {
            if !std::mem::replace(&mut is_logged, true) {
                tracing::warn!(%error, "the cluster is not on record in Kubernetes yet; trying again");
            }
            sleep(backoff.next_delay()).await;
        }
        tracing::info!(config_map = self.record.config_map, "the cluster is on record in Kubernetes");
    }
}
