//! How the demo's clients reach its node or cluster.

use std::cell::Cell;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use rookery_cli::arguments::mqtt::MqttConnection;
use rookery_cli::arguments::{ClientArguments, Format};
use rookery_cli::client::Client;
use rookery_cli::mqtt::connection::MqttSession;

use super::DemoError;

/// The folder of all the demo's resources.
pub const FOLDER: &str = "demo";

/// Attempts of an API call.
const ATTEMPTS: u32 = 5;

/// The public listeners of one node.
#[derive(Clone, Copy)]
pub struct NodeAddresses {
    pub mqtts: SocketAddr,
    pub api: SocketAddr,
}

/// The nodes, as clients see them.
pub struct DemoSite {
    /// The first node's directory, with the CA, the admin token and the demo's own files.
    pub data_dir: PathBuf,
    pub nodes: Vec<NodeAddresses>,
    /// The number of connections so far, which selects the next node.
    turn: Cell<usize>,
}

impl DemoSite {
    pub fn new(data_dir: &Path, nodes: Vec<NodeAddresses>) -> Self {
        Self { data_dir: data_dir.to_owned(), nodes, turn: Cell::new(0) }
    }

    pub fn is_cluster(&self) -> bool {
        self.nodes.len() > 1
    }

    /// An API client of the first node.
    pub fn api(&self) -> Result<Client, DemoError> {
        Ok(Client::new(&ClientArguments { retry: ATTEMPTS, ..self.arguments(0) })?)
    }

    /// An API client of one node that does not retry.
    pub fn api_at(&self, node: usize) -> Result<Client, DemoError> {
        Ok(Client::new(&self.arguments(node))?)
    }

    /// Connects an MQTT client as a load balancer would: nodes take turns, and one that fails is skipped.
    pub async fn open(&self, connection: &MqttConnection) -> Result<MqttSession, DemoError> {
        let (first, count) = (self.turn.replace(self.turn.get() + 1), self.nodes.len());
        let last = first + count - 1;
        for node in first..last {
            if let Ok(session) = self.open_at(node % count, connection).await {
                return Ok(session);
            }
        }
        self.open_at(last % count, connection).await
    }

    /// Connects an MQTT client to one node.
    pub async fn open_at(&self, node: usize, connection: &MqttConnection) -> Result<MqttSession, DemoError> {
        let connection = MqttConnection { server: self.nodes[node].mqtts.to_string(), ..connection.clone() };
        Ok(Box::pin(MqttSession::open(&self.arguments(node), &connection, None)).await?)
    }

    fn arguments(&self, node: usize) -> ClientArguments {
        ClientArguments {
            context: None,
            active_context: None,
            yes: false,
            endpoint: Some(self.nodes[node].api.to_string()),
            token_file: None,
            ca_file: None,
            tls_name: None,
            data_dir: Some(self.data_dir.clone()),
            folder_id: Some(FOLDER.into()),
            strict_folder: None,
            format: Format::Text,
            retry: 1,
            stale: false,
        }
    }
}
