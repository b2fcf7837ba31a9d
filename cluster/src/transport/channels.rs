//! A cache of gRPC channels to the other members.

use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use rustls::ClientConfig;
use tonic::transport::Channel;

use super::dial::{DialTarget, dial, lazy_channel};
use super::origins::Origins;
use crate::pki::name::server_name;
use crate::pki::tls::stream_client;

/// A channel's traffic class. Each class has its own connection, so bulk traffic never delays a heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Purpose {
    /// Leases, votes, heartbeats, small appends and membership.
    Raft,
    /// Batches of commands for the leader.
    Proposals,
    /// Large appends, snapshots and application requests.
    Bulk,
}

/// Why there is no channel.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ChannelError {
    /// This node belongs to no cluster yet, or has no peer listener.
    #[error("this node has no certificate of a cluster")]
    NoIdentity,
    /// The membership does not name the node.
    #[error("node ID {0} is not a member")]
    UnknownNode(u64),
}

/// Channels to the members, dialled when first used; clones share them.
#[derive(Clone, Default)]
pub(crate) struct Channels {
    inner: Arc<Inner>,
}

#[derive(Default)]
struct Inner {
    /// The address from which to dial.
    source: Option<IpAddr>,
    origins: Origins,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    tls: Option<Arc<ClientConfig>>,
    /// The members' addresses according to the Raft log.
    addresses: BTreeMap<u64, String>,
    /// Discovered addresses of members that have moved. These override `addresses`.
    found: BTreeMap<u64, String>,
    kept: HashMap<(u64, Purpose), Channel>,
}

impl Channels {
    /// Creates an empty cache. `source` is the local address for outgoing connections.
    pub(crate) fn new(source: Option<IpAddr>) -> Channels {
        Channels { inner: Arc::new(Inner { source, ..Inner::default() }) }
    }

    /// The address from which to dial.
    pub(crate) fn source(&self) -> Option<IpAddr> {
        self.inner.source
    }

    /// The members' source IP addresses, used as a fallback when dialling a host name fails.
    pub(crate) fn origins(&self) -> &Origins {
        &self.inner.origins
    }

    /// Sets the client certificate to present, once this node has become a member.
    pub(crate) fn set_identity(&self, tls: Arc<ClientConfig>) {
        let mut state = self.inner.state.lock();
        state.tls = Some(tls);
        state.kept.clear();
    }

    /// Updates the members' addresses. Channels to nodes that moved or left are dropped, which ends their calls.
    pub(crate) fn set_addresses(&self, addresses: BTreeMap<u64, String>) {
        let mut state = self.inner.state.lock();
        if state.addresses != addresses {
            let known = std::mem::replace(&mut state.addresses, addresses);
            let State { kept, addresses, found, .. } = &mut *state;
            kept.retain(|(node_id, _), _| known.get(node_id) == addresses.get(node_id));
            found.retain(|node_id, _| known.get(node_id) == addresses.get(node_id));
        }
    }

    /// The members' addresses according to the Raft log.
    pub(crate) fn addresses(&self) -> BTreeMap<u64, String> {
        self.inner.state.lock().addresses.clone()
    }

    /// Overrides a member's address with a discovered one, until its address in the Raft log changes.
    pub(crate) fn set_found(&self, node_id: u64, address: String) {
        let mut state = self.inner.state.lock();
        state.found.insert(node_id, address);
        state.kept.retain(|(kept, _), _| *kept != node_id);
    }

    /// Whether the member is reachable at its current address.
    pub(crate) async fn answers(&self, node_id: u64) -> bool {
        let target = self.target(&self.inner.state.lock(), node_id);
        match target {
            Ok(target) => dial(target).await.is_ok(),
            Err(_no_member) => false,
        }
    }

    /// Whether the member answers at this address.
    pub(crate) async fn answers_at(&self, node_id: u64, address: &str) -> bool {
        let target = self.target(&self.inner.state.lock(), node_id);
        match target {
            Ok(target) => {
                dial(DialTarget { address: address.to_owned(), elsewhere: None, ..target }).await.is_ok()
            }
            Err(_no_member) => false,
        }
    }

    /// The cached channel to a member. It connects and reconnects lazily, and requires the member's certificate.
    ///
    /// # Errors
    /// See [`ChannelError`]. An unreachable member causes an error only when the channel is used.
    pub(crate) fn channel(&self, node_id: u64, purpose: Purpose) -> Result<Channel, ChannelError> {
        let mut state = self.inner.state.lock();
        if let Some(channel) = state.kept.get(&(node_id, purpose)) {
            return Ok(channel.clone());
        }
        let channel = lazy_channel(self.target(&state, node_id)?);
        state.kept.insert((node_id, purpose), channel.clone());
        Ok(channel)
    }

    /// Replaces the channel to a member.
    #[cfg(test)]
    pub(crate) fn insert(&self, node_id: u64, purpose: Purpose, channel: Channel) {
        self.inner.state.lock().kept.insert((node_id, purpose), channel);
    }

    /// A channel to a member for one long stream, with a dedicated connection that ends with the channel.
    ///
    /// # Errors
    /// See [`ChannelError`].
    pub(crate) fn fresh_channel(&self, node_id: u64) -> Result<Channel, ChannelError> {
        let target = self.target(&self.inner.state.lock(), node_id)?;
        Ok(lazy_channel(DialTarget { tls: stream_client(&target.tls), ..target }))
    }

    /// A dedicated channel to a node at exactly this address. It works before the members' addresses are set.
    ///
    /// # Errors
    /// [`ChannelError::NoIdentity`].
    pub(crate) fn channel_at(&self, node_id: u64, address: &str) -> Result<Channel, ChannelError> {
        let tls = self.inner.state.lock().tls.clone().ok_or(ChannelError::NoIdentity)?;
        let (address, name) = (address.to_owned(), server_name(node_id));
        Ok(lazy_channel(DialTarget { address, elsewhere: None, name, tls, source: self.inner.source }))
    }

    fn target(&self, state: &State, node_id: u64) -> Result<DialTarget, ChannelError> {
        let tls = state.tls.clone().ok_or(ChannelError::NoIdentity)?;
        let known = state.addresses.get(&node_id).ok_or(ChannelError::UnknownNode(node_id))?;
        let address = state.found.get(&node_id).unwrap_or(known).clone();
        let (origins, known) = (self.inner.origins.clone(), known.clone());
        Ok(DialTarget {
            address,
            elsewhere: Some(Arc::new(move || origins.of(node_id, &known))),
            name: server_name(node_id),
            tls,
            source: self.inner.source,
        })
    }
}
