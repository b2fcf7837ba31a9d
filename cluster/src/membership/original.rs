//! Keeps two processes from running as the same node, as happens when a data directory or a machine is cloned.
//!
//! A copy has the original's certificate, so the other members cannot tell the two processes apart, and the copy's
//! calls would disturb the original. Each process therefore checks for itself. The process that answers at the node's
//! recorded address keeps the identity, and any other process ends. A process is recognized by its random instance ID.
//!
//! A host name can resolve to the copy on the copy's own machine, so other members are asked to dial the address too.
//! Only an answer with the node's certificate counts as evidence: silence never stops a node.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use openraft::async_runtime::WatchReceiver as _;
use rookery_proto::rookery::cluster::v1::membership_client::MembershipClient;
use rookery_proto::rookery::cluster::v1::{IdentifyRequest, LocateRequest, LocateResponse};
use tokio::time::{Instant, timeout, timeout_at};
use tonic::{Code, Status};

use super::MembershipModule;
use super::change::Changer;
use super::dial::Dialer;
use crate::entries::raft::{RaftMember, StoredMembership};
use crate::interface::error::DuplicateNode;
use crate::transport::Channels;
use crate::transport::dial::connect_to;

/// The time for a DNS lookup, and for a TCP connection. The address of a replaced machine often drops packets, which
/// must not hold up the restart.
const CONNECT_WAIT: Duration = Duration::from_millis(300);
/// The longest that the probes delay an ordinary restart.
const RESTART_WAIT: Duration = Duration::from_millis(700);
/// The time limit of a probe that no ordinary restart waits for.
pub(super) const PROBE_WAIT: Duration = Duration::from_secs(3);
/// How many other members are asked.
const WITNESSES_MAX: usize = 4;

/// What the probes found at this node's recorded address.
pub(super) enum AddressHolder {
    /// Another member has reached this process there.
    ThisProcess,
    /// Another process runs as this node.
    Duplicate(DuplicateNode),
    /// The cluster has moved this node to this address, where no process answers or holds a lease.
    Abandoned(String),
    Unknown,
}

impl MembershipModule {
    /// Fails if another process runs as this node.
    pub(crate) async fn refuse_copy(&self, stored: &StoredMembership) -> Result<(), DuplicateNode> {
        let begun = Instant::now();
        let holder = self.find_holder(stored, RESTART_WAIT).await;
        tracing::debug!(
            elapsed_ms = begun.elapsed().as_millis(),
            "searched for another process of this node"
        );
        match holder {
            AddressHolder::Duplicate(duplicate) => Err(duplicate),
            _ => Ok(()),
        }
    }

    /// Probes the recorded address, directly and through other members, for at most `wait`. A node with a new address
    /// also probes its `join` addresses, and waits longer for an address that accepts the connection.
    pub(super) async fn find_holder(&self, stored: &StoredMembership, wait: Duration) -> AddressHolder {
        let (node_id, membership) = (self.router.changer().node_id(), stored.membership());
        let Some(recorded) = membership.get_node(&node_id) else { return AddressHolder::Unknown };
        // The copy of a single node is a separate cluster, which harms nobody.
        if membership.nodes().count() == 1 {
            return AddressHolder::ThisProcess;
        }
        let now = Instant::now();
        let mut places = BTreeSet::from([&recorded.address]);
        let mut direct_wait = wait;
        if recorded.address != self.me.address {
            places.extend(&self.introducer.me().join);
            direct_wait = PROBE_WAIT;
        }
        let mut probes = FuturesUnordered::new();
        for place in places {
            probes.push(timeout_at(now + direct_wait, self.probe(place, recorded).boxed()));
        }
        let own_index = stored.log_id().map_or(0, |id| id.index);
        let mut witnesses: Vec<u64> =
            membership.voter_ids().chain(membership.non_write_voter_ids()).collect();
        witnesses.retain(|witness| *witness != node_id);
        for witness in witnesses.into_iter().take(WITNESSES_MAX) {
            let Some(member) = membership.get_node(&witness) else { continue };
            let asking = self.ask_witness(witness, &member.address, recorded, own_index);
            probes.push(timeout_at(now + wait, asking.boxed()));
        }
        let mut holder = AddressHolder::Unknown;
        while let Some(found) = probes.next().await {
            match found {
                Ok(Some(abandoned @ AddressHolder::Abandoned(_))) => holder = abandoned,
                Ok(Some(conclusive)) => return conclusive,
                Ok(None) | Err(_) => {}
            }
        }
        holder
    }

    /// Looks for another process of this node at all addresses of `place`.
    async fn probe(&self, place: &str, recorded: &RaftMember) -> Option<AddressHolder> {
        let addresses = timeout(CONNECT_WAIT, Dialer::resolve(place)).await.ok()?.ok()?;
        let found = join_all(addresses.into_iter().map(|address| self.other_process_at(address))).await;
        let address = found.into_iter().flatten().next()?.to_string();
        let name = recorded.name.clone();
        Some(AddressHolder::Duplicate(match recorded.address == self.me.address {
            true => DuplicateNode::Cloned { name, address },
            false => DuplicateNode::Moved { name, address },
        }))
    }

    /// Returns `address` if another process answers there as this node.
    async fn other_process_at(&self, address: SocketAddr) -> Option<SocketAddr> {
        let changer = self.router.changer();
        timeout(CONNECT_WAIT, connect_to(address, changer.channels.source())).await.ok()?.ok()?;
        let instance = instance_at(&changer.channels, changer.node_id(), &address.to_string()).await?;
        (instance != self.router.instance).then_some(address)
    }

    /// Asks another member which process answers at this node's recorded address.
    async fn ask_witness(
        &self,
        witness: u64,
        witness_address: &str,
        recorded: &RaftMember,
        own_index: u64,
    ) -> Option<AddressHolder> {
        let channel = self.router.changer().channels.channel_at(witness, witness_address).ok()?;
        let answer = MembershipClient::new(channel).locate(LocateRequest {}).await.ok()?.into_inner();
        // A member that lags behind may still have an earlier address of this node.
        if answer.membership_index < own_index {
            return None;
        }
        let (name, address) = (recorded.name.clone(), answer.address);
        let is_replaced = address != self.me.address && recorded.address == self.me.address;
        let duplicate = match answer.instance {
            None => return (is_replaced && !answer.registered).then_some(AddressHolder::Abandoned(address)),
            Some(instance) if instance == self.router.instance => return Some(AddressHolder::ThisProcess),
            Some(_) if is_replaced => DuplicateNode::Replaced { name, address },
            Some(_) if address == self.me.address => DuplicateNode::Cloned { name, address },
            Some(_) => DuplicateNode::Moved { name, address },
        };
        Some(AddressHolder::Duplicate(duplicate))
    }
}

impl Changer {
    /// Dials a member at its recorded address on that member's behalf.
    pub(super) async fn locate(&self, node_id: u64) -> Result<LocateResponse, Status> {
        let raft = self.raft().map_err(|error| Status::unavailable(error.to_string()))?;
        let stored = raft.metrics().borrow_watched().membership_config.clone();
        let member = stored.membership().get_node(&node_id);
        let address = member.ok_or_else(|| Status::not_found("the caller is not a member"))?.address.clone();
        let instance = timeout(PROBE_WAIT, instance_at(&self.channels, node_id, &address)).await;
        Ok(LocateResponse {
            address,
            membership_index: stored.log_id().map_or(0, |id| id.index),
            instance: instance.ok().flatten(),
            registered: self.nodes.borrow().epoch(node_id).is_some(),
        })
    }
}

/// The instance ID of the process that answers at `address` with the certificate of `node_id`. The ID is empty for a
/// release before 0.8.0, which lacks the call and therefore cannot be the process that asks.
async fn instance_at(channels: &Channels, node_id: u64, address: &str) -> Option<Bytes> {
    let channel = channels.channel_at(node_id, address).ok()?;
    match MembershipClient::new(channel).identify(IdentifyRequest {}).await {
        Ok(answer) => Some(answer.into_inner().instance),
        Err(status) => (status.code() == Code::Unimplemented).then(Bytes::new),
    }
}
