//! Performs membership changes on the leader, one at a time.
//!
//! A leader may fail at any point of a change. That can leave a joint configuration, or a member whose Raft ID is
//! already retired, and the next leader completes either first ([`Changer::reconcile`]). For this reason, a removal
//! begins by retiring the node's ID.

use futures::future::join_all;
use openraft::async_runtime::WatchReceiver as _;
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use openraft::ChangeMembers;
use openraft::errors::{ClientWriteError, RaftError};
use rookery_proto::rookery::cluster::v1::{JoinRequest, JoinResponse, SetAddress};
use tokio::sync::{Mutex, watch};
use tokio::time::timeout;

use super::raft_view::{is_joint, is_leader, is_leading, members, voters, wait_for};
use super::rules::{ChangeRefusal, MembershipSituation, Warning, check_rejoin_name, check_rename};
use super::{MembershipContext, fencing};
use crate::consensus::leader_contact::lost_quorum;
use crate::entries::command::{
    AdmitNode, CommandBatch, RemoveNode, SetFormat, SetLease, SystemChange, SystemCommand, milliseconds,
};
use crate::entries::nodes::Nodes;
use crate::entries::raft::{LogPayload, Metrics, Raft, RaftMember, TypeConfig, until_metrics};
use crate::interface::formats::{FORMAT_OF_LEASES, Formats, MemberFormats};
use crate::interface::node_names::{node_label, node_name};
use crate::interface::options::{LEASE_RANGE, RemovalLoss};
use crate::machine::applied::Applied;
use crate::pki::{PeerCredentials, PeerIdentity};
use crate::proposer::pause::Pause;
use crate::storage::local_member::LocalMember;
use crate::transport::Channels;

/// A change that takes longer times out; the next leader or attempt finishes it.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// A newly elected leader gets this long to apply the entries in its log.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(5);

/// Why a membership change failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ChangeError {
    /// Only the leader changes the membership.
    #[error("this node is not the leader")]
    NotLeader { leader: Option<u64> },
    /// The change violates a membership rule.
    #[error(transparent)]
    Refused(#[from] ChangeRefusal),
    /// The request is invalid or conflicts with the cluster's state, for example through a duplicate name.
    #[error("{0}")]
    NotAdmitted(String),
    /// The change was not confirmed, but may still take effect.
    #[error("the change was not confirmed: {0}; it may still take effect")]
    Unconfirmed(String),
    /// The change could not be started.
    #[error("{0}")]
    Unavailable(String),
}

impl From<RaftError<TypeConfig, ClientWriteError<TypeConfig>>> for ChangeError {
    fn from(error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> ChangeError {
        ChangeError::Unconfirmed(error.to_string())
    }
}

/// Performs membership changes while this node is the leader.
pub(crate) struct Changer {
    pub(super) local_member: Arc<OnceLock<LocalMember>>,
    pub(super) raft: watch::Receiver<Option<Raft>>,
    /// The replicated node table, as of the last applied entry.
    pub(super) nodes: watch::Receiver<Arc<Nodes>>,
    pub(super) applied: Arc<Applied>,
    pub(super) channels: Channels,
    pub(super) proposals: Pause,
    /// The lease length to use if the log records none.
    unrecorded_lease: Duration,
    removal_loss: RemovalLoss,
    /// Held during a change.
    pub(super) serial: Mutex<()>,
}

/// The leader's Raft core and its view of the members at the start of a change.
pub(super) struct Leading {
    pub(super) raft: Raft,
    pub(super) situation: MembershipSituation,
    peers: BTreeMap<u64, RaftMember>,
}

impl Changer {
    /// All changes fail until the node belongs to a cluster.
    pub(crate) fn new(context: MembershipContext, removal_loss: RemovalLoss) -> Changer {
        let MembershipContext {
            local_member,
            raft,
            applied,
            channels,
            proposals,
            unrecorded_lease,
            release: _,
        } = context;
        let (nodes, serial) = (applied.watch_nodes(), Mutex::new(()));
        Changer {
            local_member,
            raft,
            nodes,
            applied,
            channels,
            proposals,
            unrecorded_lease,
            removal_loss,
            serial,
        }
    }

    /// This node's ID; 0 while it belongs to no cluster.
    pub(crate) fn node_id(&self) -> u64 {
        self.local_member.get().map_or(0, |local_member| local_member.node_id)
    }

    /// This node's credentials, including the CA that signs the certificates of joining nodes.
    fn credentials(&self) -> Result<&PeerCredentials, ChangeError> {
        let credentials = self.local_member.get().and_then(|local_member| local_member.credentials.as_ref());
        credentials.ok_or_else(|| ChangeError::Unavailable("this node has no cluster certificate".to_owned()))
    }

    /// Whether this node was removed, as far as it knows.
    pub(crate) fn is_removed(&self) -> bool {
        self.nodes.borrow().is_removed(self.node_id())
    }

    fn nodes(&self) -> Arc<Nodes> {
        Arc::clone(&self.nodes.borrow())
    }

    /// The Raft core, while there is one.
    pub(super) fn raft(&self) -> Result<Raft, ChangeError> {
        let raft = self.raft.borrow().clone();
        raft.ok_or_else(|| ChangeError::Unavailable("the node is not running".to_owned()))
    }

    /// The members with their names and addresses, without those that were removed.
    pub(crate) fn peers(&self) -> BTreeMap<u64, RaftMember> {
        let Ok(raft) = self.raft() else { return BTreeMap::new() };
        let nodes = self.nodes();
        let mut peers = members(&raft.metrics().borrow_watched());
        peers.retain(|node_id, _| !nodes.is_removed(*node_id));
        peers
    }

    /// Removes a member permanently.
    pub(crate) async fn remove(&self, node_id: u64) -> Result<(), ChangeError> {
        self.change(async {
            let mut leading = self.leading().await?;
            leading.situation.removal(node_id)?;
            // A node that has just failed is still registered, and would wrongly count toward the quorum.
            self.drop_silent(&mut leading.situation).await;
            leading.situation.removal(node_id)?;
            self.remove_now(&leading, node_id).await
        })
        .await
    }

    /// Makes a learner a voter.
    pub(crate) async fn promote(&self, node_id: u64) -> Result<Option<Warning>, ChangeError> {
        self.change(async {
            let mut leading = self.leading().await?;
            leading.situation.promotion(node_id)?;
            self.drop_silent(&mut leading.situation).await;
            let warning = leading.situation.promotion(node_id)?;
            if let Some(warning) = &warning {
                tracing::warn!(node_id, node_name = node_name(node_id), "{warning}");
            }
            self.promote_now(&leading, node_id).await?;
            Ok(warning)
        })
        .await
    }

    /// Probes the voters, and treats unreachable ones as unregistered.
    async fn drop_silent(&self, situation: &mut MembershipSituation) {
        let own_id = self.node_id();
        let asked = situation.voters.iter().copied().filter(|node_id| *node_id != own_id);
        let answered = join_all(asked.map(async |node_id| (node_id, self.answers(node_id).await))).await;
        for (node_id, _) in answered.into_iter().filter(|(_, answers)| !answers) {
            situation.registered.remove(&node_id);
        }
    }

    /// Gives a member a new name or address. If another member has the name, changes the rest and returns an error.
    pub(crate) async fn set_address(&self, change: SetAddress) -> Result<(), ChangeError> {
        self.change(async {
            let leading = self.leading().await?;
            let SetAddress { node_id, name, address, never_votes } = change;
            let known = leading.peers.get(&node_id).ok_or(ChangeRefusal::Unknown(node_id))?;
            // Members may have swapped addresses: the previous holder of this address will report its new one.
            let of_address =
                |(other, peer): (&u64, &RaftMember)| *other != node_id && peer.address == address;
            let holder = leading.peers.iter().find(|known| of_address(*known)).map(|(holder, _)| *holder);
            let is_free = match holder {
                Some(holder) => !self.channels.answers_at(holder, &address).await,
                None => true,
            };
            if !is_free {
                leading.refuse_taken(None, &address, Some(node_id))?;
            }
            let renamed = check_rename(&leading.peers, node_id, &name).map_err(ChangeError::from);
            let name = if renamed.is_ok() { name } else { known.name.clone() };
            let peer = RaftMember { name, address, never_votes };
            if *known == peer {
                return renamed;
            }
            tracing::info!(
                node_id,
                name = peer.name,
                address = peer.address,
                "a member has a new name or address"
            );
            let changed = ChangeMembers::SetNodes(BTreeMap::from([(node_id, peer)]));
            change_members(&leading.raft, changed).await?;
            renamed
        })
        .await
    }

    /// Switches the cluster to another format, provided that the members and voters are those of the decision.
    pub(crate) async fn set_format(
        &self,
        set: SetFormat,
        expected: &MemberFormats,
    ) -> Result<(), ChangeError> {
        self.change(async {
            let leading = self.leading().await?;
            if !leading.peers.keys().eq(expected.reported.keys())
                || leading.situation.voters != expected.voters
            {
                return Err(ChangeError::Unavailable("the members have changed".to_owned()));
            }
            self.system(&leading.raft, SystemChange::SetFormat(set)).await
        })
        .await
    }

    /// Changes the lease length.
    pub(crate) async fn set_lease(&self, lease_ms: u32) -> Result<(), ChangeError> {
        self.change(async {
            let leading = self.leading().await?;
            let (nodes, asked) = (self.nodes(), Duration::from_millis(lease_ms.into()));
            if !LEASE_RANGE.contains(&asked) {
                let (min, max) = (LEASE_RANGE.start().as_millis(), LEASE_RANGE.end().as_millis());
                let rule = format!("a lease lasts {min} to {max} ms (got {lease_ms})");
                return Err(ChangeError::NotAdmitted(rule));
            }
            if nodes.format() < FORMAT_OF_LEASES {
                let rule = "the lease can be changed when all nodes run this release; until then each node uses its configured value";
                return Err(ChangeError::NotAdmitted(rule.to_owned()));
            }
            let before = nodes.lease(self.unrecorded_lease);
            if before.changed_index != 0 && before.current == asked {
                return Ok(());
            }
            tracing::info!(lease_ms, "changing the lease length");
            let set = SetLease { lease_ms, outstanding_ms: milliseconds(before.longest) };
            self.system(&leading.raft, SystemChange::SetLease(set)).await
        })
        .await
    }

    /// Completes an interrupted change, or promotes one learner if there are fewer than `wanted` voters.
    pub(crate) async fn reconcile(&self, wanted: usize) -> Result<(), ChangeError> {
        self.change(async {
            let leading = self.leading().await?;
            let removed = leading.peers.keys().copied().find(|id| leading.situation.removed.contains(id));
            if let Some(node_id) = removed {
                return self.expel(&leading, node_id).await;
            }
            match leading.situation.next_promotion(wanted) {
                Some(node_id) => self.promote_now(&leading, node_id).await,
                None => Ok(()),
            }
        })
        .await
    }

    /// Whether [`Self::reconcile`] would find anything to do.
    pub(crate) fn needs_reconciling(&self, wanted: usize) -> bool {
        let Ok(raft) = self.raft() else { return false };
        let metrics = raft.metrics().borrow_watched().clone();
        let situation = self.situation(&metrics);
        let removed = members(&metrics).keys().any(|node_id| situation.removed.contains(node_id));
        is_leading(&metrics) && (removed || is_joint(&metrics) || situation.next_promotion(wanted).is_some())
    }

    /// Admits a node that has proven the join secret: allocates a Raft ID, issues a certificate and adds the node as a
    /// learner.
    pub(crate) async fn admit(&self, request: JoinRequest) -> Result<JoinResponse, ChangeError> {
        self.change(async {
            let leading = self.leading().await?;
            leading.situation.can_commit()?;
            let nodes = self.nodes();
            if nodes.format() == 0 && leading.peers.len() == 1 {
                // A second member would delay the first format until it has reported its own formats.
                return Err(ChangeError::Unavailable("the cluster is still being founded".to_owned()));
            }
            check_formats(&request, &nodes)?;
            let admitted = nodes.admitted(&request.request_id);
            if let Some(node_id) = admitted.filter(|node_id| has_run(&nodes, *node_id)) {
                let refused = format!("this join request was already used for node ID {node_id}");
                return Ok(JoinResponse { refused, request_used: true, ..JoinResponse::default() });
            }
            leading.refuse_taken(Some(&request.name), &request.address, admitted)?;
            if request.is_rejoining {
                check_rejoin_name(&leading.peers, &request.name, &request.address)?;
            }
            let leading = self.remove_dead_members_named(leading, &request, admitted).await?;
            let admit = AdmitNode { request_id: request.request_id.clone(), name: request.name.clone() };
            self.system(&leading.raft, SystemChange::Admit(admit)).await?;
            let node_id = self.nodes().admitted(&request.request_id);
            let node_id = node_id.ok_or_else(|| unconfirmed("the node ID is not known yet"))?;
            let certificate = self.certify(&request, node_id)?;
            let JoinRequest { name, address, never_votes, .. } = request;
            let peer = RaftMember { name, address, never_votes };
            tracing::info!(
                node_id,
                name = peer.name,
                address = peer.address,
                version = request.version,
                "admitting a new node"
            );
            let added = ChangeMembers::SetNodes(BTreeMap::from([(node_id, peer)]));
            change_members(&leading.raft, added).await?;
            self.admission(node_id, certificate)
        })
        .await
    }

    /// Removes dead members with the joining node's name, which occurs when a node rejoins with an empty data
    /// directory.
    async fn remove_dead_members_named(
        &self,
        leading: Leading,
        request: &JoinRequest,
        admitted: Option<u64>,
    ) -> Result<Leading, ChangeError> {
        let name = request.name.as_str();
        let namesake = |(node_id, peer): (&u64, &RaftMember)| (peer.name == name).then_some(*node_id);
        let namesakes = leading.peers.iter().filter_map(namesake);
        let old: Vec<u64> = namesakes.filter(|node_id| Some(*node_id) != admitted).collect();
        let mut leading = leading;
        for node_id in old {
            let label = node_label(node_id);
            if self.answers(node_id).await {
                let reason = format!("{label}, which is alive, has the name {name}; each node needs its own");
                return Err(ChangeError::NotAdmitted(reason));
            }
            // A voter that has just failed is still registered. If it counted, the removal could commit when the old
            // member returns, and leave a quorum that needs the failed voter.
            self.drop_silent(&mut leading.situation).await;
            leading.situation.removal(node_id).map_err(|refusal| {
                let reason = format!(
                    "{label}, which is unreachable, has the name {name} and cannot be removed: {refusal}"
                );
                ChangeError::NotAdmitted(reason)
            })?;
            if request.is_rejoining
                && let Some(loss) = (self.removal_loss)(node_id, &leading.peers.keys().copied().collect())
            {
                return Err(ChangeError::NotAdmitted(format!(
                    "the old data of {label} is still needed: {loss}"
                )));
            }
            tracing::warn!(
                node_id,
                name,
                "removing an unreachable member, because an empty node is joining under its name"
            );
            self.remove_now(&leading, node_id).await?;
            leading = self.leading().await?;
        }
        Ok(leading)
    }

    fn certify(&self, request: &JoinRequest, node_id: u64) -> Result<String, ChangeError> {
        let credentials = self.credentials()?;
        let cluster_id = credentials.identity().cluster_id.clone();
        let identity = PeerIdentity { cluster_id, node_id };
        let certificate = credentials.authority().certify(&request.certificate_request, &identity);
        certificate.map_err(|error| ChangeError::NotAdmitted(error.to_string()))
    }

    fn admission(&self, node_id: u64, certificate: String) -> Result<JoinResponse, ChangeError> {
        let credentials = self.credentials()?;
        let authority = credentials.authority();
        Ok(JoinResponse {
            cluster_id: credentials.identity().cluster_id.clone(),
            node_id,
            certificate,
            ca_certificate: authority.certificate_pem().to_owned(),
            ca_key: authority.key_pem().to_string(),
            ..JoinResponse::default()
        })
    }

    async fn promote_now(&self, leading: &Leading, node_id: u64) -> Result<(), ChangeError> {
        tracing::info!(node_id, node_name = node_name(node_id), "promoting a learner to voter");
        let added = ChangeMembers::AddVoterIds(BTreeSet::from([node_id]));
        change_members(&leading.raft, added).await?;
        let voters = self.final_voters(&leading.raft).await?;
        if voters.contains(&node_id) { Ok(()) } else { Err(unconfirmed("the node is not a voter")) }
    }

    /// Retires the Raft ID first, so that the removal is permanent even if this leader fails.
    async fn remove_now(&self, leading: &Leading, node_id: u64) -> Result<(), ChangeError> {
        tracing::info!(node_id, node_name = node_name(node_id), "removing a member");
        self.system(&leading.raft, SystemChange::Remove(RemoveNode { node_id, is_dead: false })).await?;
        self.expel(leading, node_id).await
    }

    /// Removes a node with a retired ID from the Raft membership, demoting it first if it is a voter.
    async fn expel(&self, leading: &Leading, node_id: u64) -> Result<(), ChangeError> {
        let raft = &leading.raft;
        fencing::evict_when_fenced(node_id, raft, &self.channels, &self.applied);
        if leading.situation.voters.contains(&node_id) {
            change_members(raft, ChangeMembers::RemoveVoters(BTreeSet::from([node_id]))).await?;
            if self.final_voters(raft).await?.contains(&node_id) {
                return Err(unconfirmed("the node is still a voter"));
            }
        }
        change_members(raft, ChangeMembers::RemoveNodes(BTreeSet::from([node_id]))).await?;
        let is_gone = !members(&raft.metrics().borrow_watched()).contains_key(&node_id);
        if is_gone { Ok(()) } else { Err(unconfirmed("the node is still a member")) }
    }

    /// The voters, after completing a joint configuration if there is one.
    async fn final_voters(&self, raft: &Raft) -> Result<BTreeSet<u64>, ChangeError> {
        let joint = {
            let metrics = raft.metrics().borrow_watched().clone();
            is_joint(&metrics).then(|| voters(&metrics))
        };
        if let Some(last) = joint {
            change_members(raft, ChangeMembers::ReplaceAllVoters(last)).await?;
        }
        let metrics = raft.metrics().borrow_watched().clone();
        if is_joint(&metrics) {
            return Err(unconfirmed("the change of voters is still in progress"));
        }
        Ok(voters(&metrics))
    }

    /// Commits a node table change.
    async fn system(&self, raft: &Raft, change: SystemChange) -> Result<(), ChangeError> {
        let batch = CommandBatch { groups: Vec::new(), system: Some(SystemCommand { change: Some(change) }) };
        raft.client_write(LogPayload(Arc::new(batch))).await?;
        Ok(())
    }

    /// Serializes changes and applies the timeout.
    pub(super) async fn change<T>(
        &self,
        change: impl Future<Output = Result<T, ChangeError>>,
    ) -> Result<T, ChangeError> {
        let serialised = async {
            let _alone = self.serial.lock().await;
            timeout(CHANGE_TIMEOUT, change).await
        };
        match timeout(CHANGE_TIMEOUT * 2, serialised).await {
            Ok(Ok(result)) => result,
            Ok(Err(_elapsed)) => {
                Err(unconfirmed(&format!("no quorum confirmed it within {} s", CHANGE_TIMEOUT.as_secs())))
            }
            Err(_elapsed) => Err(ChangeError::Unavailable("another change is under way".to_owned())),
        }
    }

    /// Checks that this node is a leader with a quorum, completes any joint configuration, and returns the current
    /// state.
    pub(super) async fn leading(&self) -> Result<Leading, ChangeError> {
        let raft = self.raft()?;
        // A new leader must base its decisions on everything that was committed before it.
        let seen = wait_for(&raft, SETTLE_TIMEOUT, |seen| !is_leader(seen) || is_leading(seen)).await;
        let seen = seen.ok_or_else(|| {
            ChangeError::Unavailable("the leader was elected a moment ago and is not ready yet".to_owned())
        })?;
        if !is_leader(&seen) {
            let leader = seen.current_leader.filter(|leader| *leader != self.node_id());
            return Err(ChangeError::NotLeader { leader });
        }
        if lost_quorum(&seen) {
            // Without a quorum no node can be evicted, so the set of registered nodes is unreliable.
            return Err(ChangeError::Unavailable("the leader has no quorum of voters".to_owned()));
        }
        self.final_voters(&raft).await?;
        let seen = raft.metrics().borrow_watched().clone();
        Ok(Leading { raft, situation: self.situation(&seen), peers: members(&seen) })
    }

    /// Collects the input for the membership rules.
    pub(super) fn situation(&self, metrics: &Metrics) -> MembershipSituation {
        let nodes = self.nodes();
        let voters = voters(metrics);
        let all = members(metrics);
        let last = metrics.last_log_index.unwrap_or_default();
        let lag = metrics.replication.iter().flatten();
        let lag = lag.filter_map(|(id, matched)| Some((*id, last.saturating_sub(matched.as_ref()?.index))));
        MembershipSituation {
            leader: self.node_id(),
            learners: all.keys().copied().filter(|node_id| !voters.contains(node_id)).collect(),
            registered: nodes.registered(),
            removed: nodes.removed(),
            lag: lag.collect(),
            never_vote: all
                .iter()
                .filter(|(_, peer)| peer.never_votes)
                .map(|(node_id, _)| *node_id)
                .collect(),
            voters,
        }
    }
}

impl Leading {
    /// Rejects a name or address that another live member uses.
    fn refuse_taken(&self, name: Option<&str>, address: &str, own: Option<u64>) -> Result<(), ChangeError> {
        let alive =
            |node_id: &u64| *node_id == self.situation.leader || self.situation.registered.contains(node_id);
        let others = self.peers.iter().filter(|(node_id, _)| Some(**node_id) != own && alive(node_id));
        for (node_id, peer) in others {
            let taken = if name == Some(peer.name.as_str()) {
                format!("the name {}", peer.name)
            } else if peer.address == address {
                format!("the address {address}")
            } else {
                continue;
            };
            let reason =
                format!("{}, which is alive, has {taken}; each node needs its own", node_label(*node_id));
            return Err(ChangeError::NotAdmitted(reason));
        }
        Ok(())
    }
}

/// Commits a change, and waits until the metrics show it. A voter that the change removes becomes a learner.
async fn change_members(raft: &Raft, change: ChangeMembers<u64, RaftMember>) -> Result<(), ChangeError> {
    let written = Some(raft.change_membership(change, true).await?.log_id);
    until_metrics(raft, |seen| *seen.membership_config.log_id() >= written).await;
    Ok(())
}

/// Rejects a joining node that cannot write the cluster's data format.
fn check_formats(request: &JoinRequest, nodes: &Nodes) -> Result<(), ChangeError> {
    let (oldest, newest) = (request.oldest_format, request.newest_format);
    let formats = Formats::announced(oldest, newest).ok_or_else(|| {
        ChangeError::NotAdmitted(format!(
            "the node reported an invalid range of data formats: {oldest} to {newest}"
        ))
    })?;
    formats.check(nodes.format()).map_err(|error| ChangeError::NotAdmitted(error.to_string()))
}

/// Whether a process has registered with this Raft ID, or the ID is retired.
fn has_run(nodes: &Nodes, node_id: u64) -> bool {
    nodes.is_removed(node_id) || nodes.get(node_id).is_some_and(|node| node.incarnation != 0)
}

pub(super) fn unconfirmed(reason: &str) -> ChangeError {
    ChangeError::Unconfirmed(reason.to_owned())
}
