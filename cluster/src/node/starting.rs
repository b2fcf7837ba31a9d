//! Node startup: opens the data directory, assembles the modules, and loads or creates the node's identity.

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};

use tokio::sync::watch;

use crate::consensus::ElectionContext;
use crate::entries::nodes::FOUNDER_NODE_ID;
use crate::interface::effects::Effects;
use crate::interface::error::ClusterStartError;
use crate::interface::options::{LEASE_UNRECORDED, NodeOptions, PeerOptions, PeerSettings};
use crate::interface::peer::PeerService;
use crate::interface::replica::AnyReplica;
use crate::link::{LinkDependencies, Links};
use crate::liveness::LivenessControl;
use crate::machine::applied::Applied;
use crate::machine::state_machine::Machine;
use crate::membership;
use crate::node::shared::{ProcessResources, SharedNode};
use crate::node::tasks;
use crate::node::view::NodeView;
use crate::partitions::Partitions;
use crate::pki::{self, PeerCredentials, PeerIdentity, PeerPkiError};
use crate::proposer::commands::Commands;
use crate::reader::{Leader, ReadIndex, StateReader};
use crate::storage::disk::DiskGuard;
use crate::storage::files::io_error;
use crate::storage::identity::{DataDir, IdentityFile, NodeIdentity};
use crate::storage::local_member::LocalMember;
use crate::storage::snapshot::format::Verified;
use crate::storage::snapshot::store::SnapshotStore;
use crate::storage::{credentials, join_request};
use crate::transport::server::PeerServer;
use crate::transport::{Channels, PeerAdmission};

pub(crate) fn serve_peers(
    shared: &Arc<SharedNode>,
    listener: std::net::TcpListener,
) -> Result<PeerServer, ClusterStartError> {
    let credentials = shared.local_member.get().and_then(|local_member| local_member.credentials.as_ref());
    let tls = credentials.map_or_else(pki::tls::unknown_server, pki::tls::member_server);
    let tls = tls.map_err(unusable(shared))?;
    let routes = tasks::services(shared);
    PeerServer::start(
        listener,
        tls,
        Arc::clone(&shared.admission),
        routes,
        shared.options.stream_threads.clone(),
    )
    .map_err(|error| ClusterStartError::Peers { reason: error.to_string() })
}

/// A node whose files are open except for the log.
pub(crate) struct Prepared {
    pub(crate) shared: Arc<SharedNode>,
    pub(crate) resources: ProcessResources,
    pub(crate) listener: Option<std::net::TcpListener>,
}

impl Prepared {
    pub(crate) fn open(
        mut options: NodeOptions,
        replica: Box<AnyReplica>,
        effects: Arc<Effects>,
        service: Arc<dyn PeerService>,
    ) -> Result<Prepared, ClusterStartError> {
        let (listener, peer_settings) = split(options.peers.take())?;
        let data_dir = DataDir::lock(&options.data_dir)?;
        let own = StoredIdentity::open(&data_dir, peer_settings.as_ref())?;
        let guard = DiskGuard::new(Arc::clone(&options.disk_probe), &options.data_dir, options.reserve_bytes)
            .map(Arc::new)
            .map_err(io_error("measure free space of", &options.data_dir))?;
        let channels = channels_from(listener.as_ref());
        let shared = assemble(options, peer_settings, guard, channels, (replica, effects, service));
        if let Some(identity) = &own.identity {
            take(&shared, identity, own.credentials)?;
        }
        let resources = ProcessResources { data_dir, server: None, driver: None };
        Ok(Prepared { shared: Arc::new(shared), resources, listener })
    }
}

/// Creates and connects the modules of a node.
fn assemble(
    options: NodeOptions,
    peer_settings: Option<PeerSettings>,
    guard: Arc<DiskGuard>,
    channels: Channels,
    (replica, effects, service): (Box<AnyReplica>, Arc<Effects>, Arc<dyn PeerService>),
) -> SharedNode {
    let (local_member, commands) = (Arc::new(OnceLock::new()), Commands::new(&options, &guard));
    let (admission, links) = (Arc::new(PeerAdmission::new(channels.origins().clone())), Links::default());
    let formats = options.release.formats;
    let applied =
        Applied::new(Arc::clone(&local_member), formats, effects, Arc::clone(&admission), links.clone());
    let pending = Arc::clone(&commands.pending);
    let machine = Machine::new(replica, pending, Arc::clone(&local_member), Arc::clone(&applied));
    let lease = peer_settings.as_ref().and_then(|settings| settings.lease).unwrap_or(LEASE_UNRECORDED);
    let (raft, view) = (watch::channel(None).0, NodeView::new(Arc::clone(&guard)));
    let read_index = ReadIndex::new();
    let leader = Leader::new(&commands.routes, &channels, &read_index);
    let membership = peer_settings.as_ref().map(|settings| {
        let context = membership::MembershipContext {
            local_member: Arc::clone(&local_member),
            raft: raft.subscribe(),
            applied: Arc::clone(machine.applied()),
            channels: channels.clone(),
            proposals: commands.pause.clone(),
            release: options.release.clone(),
            unrecorded_lease: lease,
        };
        membership::MembershipModule::new(&options, settings, context)
    });
    let (partitions, inbox) = Partitions::new();
    SharedNode {
        partitions,
        partition_inbox: Some(inbox).into(),
        awaited_snapshot: None.into(),
        peer_settings,
        membership,
        service,
        guard,
        admission,
        links,
        commands,
        machine: Arc::new(machine),
        reader: StateReader::new(Arc::clone(&local_member), view.members.subscribe(), &applied, leader),
        read_index,
        raft,
        elections: ElectionContext {
            local_member: Arc::clone(&local_member),
            channels: channels.clone(),
            applied: Arc::clone(&applied),
            history: Arc::default(),
            vote_recovery: Arc::default(),
            leader_contact: Arc::default(),
        },
        liveness: LivenessControl::new(applied, lease, options.release.clone()),
        view,
        duplicate: watch::channel(None).0,
        local_member,
        channels,
        options,
    }
}

/// The identity and credentials in the data directory.
struct StoredIdentity {
    /// `None` if the node has not joined a cluster yet.
    identity: Option<NodeIdentity>,
    credentials: Option<PeerCredentials>,
}

impl StoredIdentity {
    /// Loads the identity. In an empty directory, bootstraps a cluster if that needs no other nodes.
    fn open(data_dir: &DataDir, peers: Option<&PeerSettings>) -> Result<StoredIdentity, ClusterStartError> {
        let mut identity = data_dir.open_identity()?;
        if identity.is_none() && peers.is_none_or(PeerSettings::founds_alone) {
            let founded = NodeIdentity::found();
            data_dir.save_identity(&founded)?;
            identity = Some(founded);
        }
        if identity.is_some() {
            // Clean up after a crash in `settle`, between saving the identity and deleting the join request.
            join_request::discard(&data_dir.path)?;
        }
        let credentials = match (&mut identity, peers) {
            (Some(identity), Some(_)) => Some(open_credentials(data_dir, identity)?),
            _ => None,
        };
        Ok(StoredIdentity { identity, credentials })
    }
}

fn split(
    peers: Option<PeerOptions>,
) -> Result<(Option<std::net::TcpListener>, Option<PeerSettings>), ClusterStartError> {
    let peers = peers.map(PeerOptions::split).transpose();
    Ok(peers.map_err(|error| ClusterStartError::Peers { reason: error.to_string() })?.unzip())
}

/// Dials from the listener's address, if that is a specific one, so that nodes can be distinguished by source address.
fn channels_from(listener: Option<&std::net::TcpListener>) -> Channels {
    let source = listener.and_then(|listener| listener.local_addr().ok()).map(|own| own.ip());
    Channels::new(source.filter(|source| !source.is_unspecified()))
}

/// Saves the certificates and then the identity of a node that has just joined or bootstrapped a cluster. After a crash
/// between the two writes, the node starts over.
pub(crate) fn settle(
    data_dir: &DataDir,
    credentials: &PeerCredentials,
) -> Result<NodeIdentity, ClusterStartError> {
    credentials::save(credentials, &data_dir.path)?;
    let PeerIdentity { cluster_id, node_id } = credentials.identity();
    let mut identity = NodeIdentity::new(cluster_id, *node_id);
    identity.certified = true;
    data_dir.save_identity(&identity)?;
    join_request::discard(&data_dir.path)?;
    Ok(identity)
}

/// Activates the node's identity and certificates, and restores the newest snapshot into the replica. Blocks on disk
/// I/O.
pub(crate) fn take(
    shared: &SharedNode,
    identity: &NodeIdentity,
    credentials: Option<PeerCredentials>,
) -> Result<(), ClusterStartError> {
    let NodeIdentity { cluster_id, node_id, .. } = identity;
    let (snapshots, newest) =
        SnapshotStore::open(&shared.options.data_dir, cluster_id, *node_id, Arc::clone(&shared.guard))?;
    if let Some(credentials) = &credentials {
        let tls = pki::tls::member_client(credentials).map_err(unusable(shared))?;
        shared.channels.set_identity(tls);
    }
    shared.admission.set_cluster(cluster_id);
    let local_member = LocalMember {
        cluster_id: cluster_id.clone(),
        node_id: *node_id,
        incarnation: AtomicU64::new(0),
        identity: IdentityFile::new(&shared.options.data_dir, identity.clone()),
        snapshots: Arc::new(snapshots),
        credentials,
    };
    if shared.local_member.set(local_member).is_err() {
        return Err(ClusterStartError::Raft { reason: "the node already belongs to a cluster".to_owned() });
    }
    shared.view.show_membership(shared.local_member());
    start_links(shared, *node_id);
    restore(shared, newest)
}

fn start_links(shared: &SharedNode, node_id: u64) {
    shared.links.start(LinkDependencies {
        own_id: node_id,
        release: shared.options.release.clone(),
        format: shared.machine.format(),
        channels: shared.channels.clone(),
        effects: Arc::clone(&shared.machine.applied().effects),
        barrier: shared.machine.applied().barrier.clone(),
        service: Arc::clone(&shared.service),
        threads: shared.options.stream_threads.clone(),
    });
}

fn restore(shared: &SharedNode, newest: Option<Verified>) -> Result<(), ClusterStartError> {
    let (Some(newest), Some(path)) = (newest, shared.local_member().snapshots.current_path()) else {
        return Ok(());
    };
    shared.machine.restore(&newest, None).map_err(|source| ClusterStartError::Restore { path, source })
}

/// Loads the certificates for `identity`. A previously standalone node creates the cluster CA here.
pub(crate) fn open_credentials(
    data_dir: &DataDir,
    identity: &mut NodeIdentity,
) -> Result<PeerCredentials, ClusterStartError> {
    let invalid =
        |rule: String| ClusterStartError::CredentialsInvalid { path: data_dir.path.join("peer"), rule };
    let of_identity = PeerIdentity { cluster_id: identity.cluster_id.clone(), node_id: identity.node_id };
    let credentials = match credentials::load(&data_dir.path)? {
        Some(credentials) if *credentials.identity() == of_identity => credentials,
        Some(credentials) => {
            let found = credentials.identity().uri();
            return Err(invalid(format!("they must belong to {} (got {found})", of_identity.uri())));
        }
        None if identity.certified || identity.node_id != FOUNDER_NODE_ID => {
            return Err(invalid("they must exist on a member of a cluster".to_owned()));
        }
        None => {
            let credentials =
                PeerCredentials::found(&of_identity).map_err(|error| invalid(error.to_string()))?;
            credentials::save(&credentials, &data_dir.path)?;
            credentials
        }
    };
    if !identity.certified {
        identity.certified = true;
        data_dir.save_identity(identity)?;
    }
    Ok(credentials)
}

/// Converts a PKI error to a startup error that names the certificate directory.
pub(crate) fn unusable(shared: &SharedNode) -> impl Fn(PeerPkiError) -> ClusterStartError {
    let path = shared.options.data_dir.join("peer");
    move |error| ClusterStartError::CredentialsInvalid { path: path.clone(), rule: error.to_string() }
}
