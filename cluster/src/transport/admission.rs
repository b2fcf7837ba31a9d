//! Decides which nodes may call this node: members of the same cluster that have not been removed.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rookery_proto::transport::ConnectionInfo;
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::{Request, Status};

use super::arrivals::{ArrivalWatch, ReceivedBytes};
use super::origins::Origins;
use super::refusal::PeerRefusal;
use crate::pki::{PeerIdentity, SessionBinding};

/// How long a removed node's connections stay open, so that in-flight responses can be sent.
const REMOVAL_GRACE_PERIOD: Duration = Duration::from_secs(1);

/// The admission state, shared by the listener, its connections and the replicated state machine.
#[derive(Debug)]
pub(crate) struct PeerAdmission {
    state: watch::Sender<State>,
    /// The source IP addresses of admitted nodes.
    pub(crate) origins: Origins,
}

#[derive(Debug, Default)]
struct State {
    /// This node's cluster, once it belongs to one.
    cluster_id: Option<String>,
    /// Raft identifiers that were removed.
    removed: BTreeSet<u64>,
    /// Whether this node is shutting down.
    closed: bool,
}

/// Describes the connection on which a call arrived. Stored in the request's [`ConnectionInfo`].
#[derive(Debug, Clone)]
pub(crate) struct PeerInfo {
    /// The node that the client's certificate names; `None` if it came without one.
    pub(crate) identity: Option<PeerIdentity>,
    /// The TLS channel binding, a secret that only the two ends of the connection share.
    pub(crate) binding: SessionBinding,
    pub(crate) remote: SocketAddr,
    pub(crate) admission: Arc<PeerAdmission>,
    pub(crate) received: ReceivedBytes,
}

/// Watches the connection on which a streaming call arrived.
pub(crate) fn watch_arrivals<T>(request: &Request<T>) -> ArrivalWatch {
    let info = ConnectionInfo::get::<PeerInfo>(request.extensions());
    info.map(|info| ArrivalWatch::new(info.received.clone())).unwrap_or_default()
}

/// Returns the caller's Raft ID.
///
/// # Errors
/// `UNAUTHENTICATED` without a certificate; `PERMISSION_DENIED` for another cluster or a removed node.
pub(crate) fn authenticated<T>(request: &Request<T>) -> Result<u64, Status> {
    let info = ConnectionInfo::get::<PeerInfo>(request.extensions());
    let identity = info.and_then(|info| Some((&info.admission, info.identity.as_ref()?)));
    let (admission, identity) =
        identity.ok_or_else(|| Status::unauthenticated("a certificate of this cluster is required"))?;
    admission.check(identity)?;
    Ok(identity.node_id)
}

impl Default for PeerAdmission {
    fn default() -> PeerAdmission {
        PeerAdmission::new(Origins::default())
    }
}

impl PeerAdmission {
    /// Rejects every node until [`Self::set_cluster`] is called.
    pub(crate) fn new(origins: Origins) -> PeerAdmission {
        PeerAdmission { state: watch::channel(State::default()).0, origins }
    }

    /// Starts admitting members of this cluster.
    pub(crate) fn set_cluster(&self, cluster_id: &str) {
        self.state.send_modify(|state| state.cluster_id = Some(cluster_id.to_owned()));
    }

    /// Replaces the set of removed nodes, and closes their connections.
    pub(crate) fn set_removed(&self, removed: BTreeSet<u64>) {
        self.origins.forget(&removed);
        self.state.send_if_modified(|state| {
            let changed = state.removed != removed;
            state.removed = removed;
            changed
        });
    }

    /// Ends every connection.
    pub(crate) fn close(&self) {
        self.state.send_modify(|state| state.closed = true);
    }

    /// Whether calls of the node are accepted.
    pub(crate) fn check(&self, identity: &PeerIdentity) -> Result<(), Status> {
        let state = self.state.borrow();
        if state.cluster_id.as_ref() != Some(&identity.cluster_id) {
            return Err(Status::permission_denied("the certificate belongs to another cluster"));
        }
        if state.removed.contains(&identity.node_id) {
            return Err(PeerRefusal::Removed.into());
        }
        Ok(())
    }

    /// Resolves when a connection of `node_id` must end.
    pub(crate) fn until_refused(&self, node_id: Option<u64>) -> impl Future<Output = ()> + Send + use<> {
        let mut state = self.state.subscribe();
        async move {
            let refused = |state: &State| {
                state.closed || node_id.is_some_and(|node_id| state.removed.contains(&node_id))
            };
            // An error means that the listener was dropped, which also closes the connection.
            drop(state.wait_for(refused).await);
            // New calls are already rejected, but a call in progress may be the one that requested this removal.
            drop(timeout(REMOVAL_GRACE_PERIOD, state.wait_for(|state| state.closed)).await);
        }
    }
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;

    fn request(admission: &Arc<PeerAdmission>, identity: Option<(&str, u64)>) -> Request<()> {
        let identity =
            identity.map(|(cluster_id, node_id)| PeerIdentity { cluster_id: cluster_id.to_owned(), node_id });
        let mut request = Request::new(());
        request.extensions_mut().insert(ConnectionInfo::new(PeerInfo {
            identity,
            binding: [0; 32],
            remote: "127.0.0.1:1".parse().unwrap(),
            admission: Arc::clone(admission),
            received: ReceivedBytes::default(),
        }));
        request
    }

    #[test]
    fn only_members_are_admitted() {
        let admission = Arc::new(PeerAdmission::default());
        let code = |identity| authenticated(&request(&admission, identity)).map_err(|status| status.code());
        assert_eq!(code(Some(("c1", 2))), Err(Code::PermissionDenied), "this node has no cluster yet");
        admission.set_cluster("c1");
        assert_eq!(code(Some(("c1", 2))), Ok(2));
        assert_eq!(code(Some(("c2", 2))), Err(Code::PermissionDenied));
        assert_eq!(code(None), Err(Code::Unauthenticated));
        admission.set_removed(BTreeSet::from([2]));
        assert_eq!(code(Some(("c1", 2))), Err(Code::PermissionDenied));
        assert_eq!(code(Some(("c1", 3))), Ok(3));
        assert_eq!(authenticated(&Request::new(())).unwrap_err().code(), Code::Unauthenticated);
    }

    #[tokio::test]
    async fn the_connections_of_a_removed_node_end() {
        let admission = PeerAdmission::default();
        let (two, three) = (admission.until_refused(Some(2)), admission.until_refused(Some(3)));
        admission.set_removed(BTreeSet::from([2]));
        two.await;
        let three = tokio::spawn(three);
        assert!(!three.is_finished());
        admission.close();
        three.await.unwrap();
    }
}
