//! Keeps a copy of a running node's data directory from taking that node's place.
//!
//! The copy has the original's certificate, so the other members cannot tell the two processes apart. The copy's
//! heartbeats and lease requests would disturb the original even if the leader refused the new address. A node that
//! starts at a new address therefore looks for the original itself, before it calls any member.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use futures::future::join_all;
use rookery_proto::rookery::cluster::v1::HelloRequest;
use tokio::time::timeout;

use super::MembershipModule;
use super::dial::{DialError, Dialer};
use super::proof::nonce;
use crate::entries::raft::Membership;
use crate::interface::error::ClusterStartError;
use crate::pki::PeerIdentity;
use crate::transport::dial::{connect_to, unverified_identity_at};

/// The time for a DNS lookup, and for a TCP connection. The address of a replaced machine often drops packets, which
/// must not hold up the restart.
const ANSWER_WAIT: Duration = Duration::from_millis(300);

impl MembershipModule {
    /// Fails if this node has a new address, and another process runs as this node at the recorded address or at a
    /// `join` address.
    pub(crate) async fn refuse_copy(
        &self,
        identity: &PeerIdentity,
        membership: &Membership,
    ) -> Result<(), ClusterStartError> {
        let Some(recorded) = membership.get_node(&identity.node_id) else { return Ok(()) };
        // The copy of a single node is a separate cluster, which harms nobody.
        if recorded.address == self.me.address || membership.nodes().count() == 1 {
            return Ok(());
        }
        let places = self.introducer.me().join.iter().chain([&recorded.address]);
        let resolved = join_all(places.map(|place| timeout(ANSWER_WAIT, Dialer::resolve(place)))).await;
        let addresses: BTreeSet<SocketAddr> = resolved.into_iter().flatten().flatten().flatten().collect();
        let found = join_all(addresses.into_iter().map(|address| self.original_at(address, identity))).await;
        match found.into_iter().flatten().next() {
            Some(address) => Err(ClusterStartError::AlreadyRunning { name: recorded.name.clone(), address }),
            None => Ok(()),
        }
    }

    /// Returns `address` if another process answers there with this node's identity.
    async fn original_at(&self, address: SocketAddr, identity: &PeerIdentity) -> Option<SocketAddr> {
        let source = self.router.changer().channels.source();
        timeout(ANSWER_WAIT, connect_to(address, source)).await.ok()?.ok()?;
        if unverified_identity_at(address, source).await.ok()? != *identity {
            return None;
        }
        // The address may be another name for this process.
        let hello = HelloRequest { nonce: nonce(), ..HelloRequest::default() };
        let is_other = match self.dialer.hello(address, hello).await {
            Ok(answer) => answer.instance[..] != self.introducer.me().instance[..],
            Err(error) => matches!(error, DialError::Secret(_)),
        };
        is_other.then_some(address)
    }
}
