//! Cluster membership: bootstrapping, joining, promotion, removal and leadership transfer.
//!
//! A node with an empty data directory becomes a member in [`obtain`], where [`bootstrap`] decides whether to create a
//! cluster or join one. [`dial`] is the client and [`introduction`] the server of that exchange, and both authenticate
//! with the join secret ([`proof`]).
//!
//! On a member, [`service`] forwards change requests to the leader, which checks the [`rules`] and performs them
//! ([`change`], [`transfer`], [`fencing`]) with a [`raft_view`]. The [`controller`] makes the automatic changes.
//! [`address_discovery`] finds members after all addresses have changed, and [`foreign_clusters`] detects `join`
//! addresses of another cluster. A copy of a data directory does not start while its [`original`] runs, or else
//! [`duplicate_watch`] ends it.

mod address_discovery;
mod bootstrap;
mod change;
mod controller;
mod dial;
mod duplicate_watch;
mod fencing;
pub mod foreign_clusters;
mod introduction;
mod obtain;
mod original;
mod proof;
mod raft_view;
mod rules;
mod service;
mod transfer;

use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use rookery_proto::Services;
use rookery_proto::rookery::cluster::v1::change_request::Change;
use tokio::sync::watch;

use crate::entries::raft::{Raft, RaftMember};
use crate::interface::error::ClusterStartError;
use crate::interface::formats::Release;
use crate::interface::options::{FoundingVeto, NodeOptions, PeerSettings};
use crate::machine::applied::Applied;
use crate::pki::PeerCredentials;
use crate::proposer::pause::Pause;
use crate::storage::local_member::LocalMember;
use crate::transport::Channels;
pub(crate) use address_discovery::AddressDiscovery;
pub(crate) use foreign_clusters::ForeignClusterWatch;

use bootstrap::{Label, OwnSettings};
use change::Changer;
use dial::Dialer;
use introduction::Introducer;
use proof::JoinSecret;
use service::Router;

/// The length of a process's random instance ID.
const INSTANCE_BYTES: usize = 16;

/// The membership module of a node. It exists before the node belongs to a cluster.
pub(crate) struct MembershipModule {
    introducer: Introducer,
    dialer: Dialer,
    router: Router,
    me: Label,
    /// The number of voters that the cluster promotes automatically.
    voters_wanted: usize,
    never_votes: bool,
    /// See [`crate::NodeOptions::keeps_name`].
    keeps_name: bool,
    veto: Option<FoundingVeto>,
    release: Release,
}

/// The dependencies that the node passes to this module.
pub(crate) struct MembershipContext {
    pub(crate) local_member: Arc<OnceLock<LocalMember>>,
    pub(crate) raft: watch::Receiver<Option<Raft>>,
    pub(crate) applied: Arc<Applied>,
    pub(crate) channels: Channels,
    pub(crate) proposals: Pause,
    pub(crate) release: Release,
    /// The lease length to use if the log records none.
    pub(crate) unrecorded_lease: Duration,
}

impl MembershipModule {
    pub(crate) fn new(
        options: &NodeOptions,
        settings: &PeerSettings,
        context: MembershipContext,
    ) -> MembershipModule {
        let me = Label { name: options.node_name.clone(), address: settings.advertise.clone() };
        let secret = JoinSecret::new(settings.join_secret.clone());
        let dialer = Dialer::new(context.channels.source(), secret.clone());
        let introducer = Introducer::new(
            secret,
            OwnSettings {
                label: me.clone(),
                instance: proof::random(INSTANCE_BYTES),
                // Candidates bootstrap only if all expect the same number, so this also stops the others.
                expect_voters: settings.expect_voters.filter(|_| options.rejoin_advice.is_none()),
                rejoin_advice: options.rejoin_advice.clone(),
                never_votes: settings.never_votes,
                join: settings.join.clone(),
            },
        );
        let release = context.release.clone();
        let changer = Changer::new(context, Arc::clone(&options.removal_loss));
        let router = Router::new(Arc::new(changer), introducer.me().instance.clone().into());
        introducer.set_host(Arc::new(router.clone()));
        let PeerSettings { expect_voters, voters, never_votes, .. } = *settings;
        let voters_wanted = rules::voters_wanted(expect_voters, voters);
        let (keeps_name, veto) = (options.keeps_name, settings.founding_veto.clone());
        MembershipModule {
            introducer,
            dialer,
            router,
            me,
            voters_wanted,
            never_votes,
            keeps_name,
            veto,
            release,
        }
    }

    /// Adds the services of this module to those of the peer listener.
    pub(crate) fn add_services(&self, services: Services) -> Services {
        services.with(self.introducer.service()).with(self.router.service())
    }

    /// Requests a change from the leader.
    pub(crate) fn change(&self, change: Change) -> BoxFuture<'_, Result<ChangeReport, MembershipError>> {
        Box::pin(self.router.ask(change))
    }

    /// Waits until this node has joined or bootstrapped a cluster.
    ///
    /// # Errors
    /// If the data directory is not writable or key generation fails.
    pub(crate) async fn obtain_credentials(
        &self,
        data_dir: &Path,
        waits_for: &(dyn Fn(String) + Sync),
    ) -> Result<PeerCredentials, ClusterStartError> {
        let Self { introducer, dialer, release, veto, .. } = self;
        obtain::obtain_credentials(introducer, dialer, data_dir, release, veto.as_ref(), waits_for).await
    }

    /// The automatic maintenance task, which runs alongside a Raft core until it is aborted.
    pub(crate) fn controller(&self) -> impl Future<Output = ()> + Send + use<> {
        let me = RaftMember {
            name: self.me.name.clone(),
            address: self.me.address.clone(),
            never_votes: self.never_votes,
        };
        controller::run(self.router.clone(), me, self.keeps_name, self.voters_wanted)
    }

    /// The entry point for change requests.
    pub(crate) fn router(&self) -> &Router {
        &self.router
    }
}

/// The result of a successful membership change.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ChangeReport {
    /// A warning for the operator, such as an even number of voters.
    pub warning: Option<String>,
}

/// Why a membership change failed or was not confirmed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// The change violates a rule. Nothing was changed.
    #[error("refused: {reason}")]
    Refused {
        /// The violated rule.
        reason: String,
    },
    /// There is no leader, it cannot be reached, or it could not complete the change in time; the reason says
    /// whether the change may still take effect.
    #[error("not possible now: {reason}")]
    Unavailable {
        /// The cause.
        reason: String,
    },
}

#[cfg(test)]
mod tests;
