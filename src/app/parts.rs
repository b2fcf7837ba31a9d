//! The components that the listeners, metrics and health checks depend on.

use std::sync::Arc;

use actix_rt::Arbiter;
use rookery_engine::actors::environment::Environment;
use rookery_engine::observe::audit_log::AuditLog;
use rookery_engine::store::Store;
use rookery_engine::verify::password::PasswordVerifier;
use rookery_identity::Identities;
use rookery_outputs::Outputs;

use super::backends::operators::ClusterOperators;
use super::history::HistoryRecorder;
use super::monitor::problems::NodeMonitor;
use super::monitor::replica_sync::ReplicaSync;
use super::monitor::sharing::SharingMonitor;
use super::setup::certificates::CertificateState;
use crate::api::sso::counters::LoginCounters;

/// References to the components of a running node.
pub struct ListenerParts<'a> {
    /// The message path.
    pub environment: &'a Arc<Environment>,
    pub store: &'a Arc<Store>,
    /// Verifies passwords.
    pub verifier: &'a Arc<PasswordVerifier>,
    /// The backend of the admin API.
    pub operators: &'a Arc<ClusterOperators>,
    /// The connection threads.
    pub arbiters: &'a [Arbiter],
    /// The state of the server certificate.
    pub certificate: &'a Arc<CertificateState>,
    pub audit_log: &'a AuditLog,
    /// The results of single sign-on through this node.
    pub logins: &'a Arc<LoginCounters>,
    /// The data for the console's charts.
    pub history: &'a Arc<HistoryRecorder>,
    /// Finds the node's problems.
    pub monitor: &'a Arc<NodeMonitor>,
    /// Whether the node's replicas are in sync.
    pub replicas: &'a Arc<ReplicaSync>,
    /// Measures shared resources.
    pub sharing: &'a Arc<SharingMonitor>,
    pub outputs: &'a Arc<Outputs>,
    /// The clients of issuers and authenticators.
    pub identities: &'a Arc<Identities>,
}
