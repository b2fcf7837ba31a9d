//! `rookery serve` and `rookery demo`. A value that is absent here comes from the environment, the
//! configuration file or the defaults, in this order.

use std::path::PathBuf;

use clap::Args;
use clap::builder::{BoolishValueParser, PossibleValuesParser, TypedValueParser as _};

use super::text::TextArguments;

/// Run a node
#[derive(Args, Clone, Debug, Default)]
#[command(after_help = "On the first start the node generates a private CA (pki/ca.pem), a server \
certificate and an admin token (admin.token) in the data directory.\n\n\
Example:\n  rookery serve --data-dir ./data\n  \
rookery --data-dir ./data registry create my-registry")]
pub struct ServeArguments {
    /// Configuration file (TOML)
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    #[command(flatten)]
    pub text: TextArguments,
    /// Directory for the node's data
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Name of this node, unique in the cluster [default: the host name; a node that was started before keeps its name]
    #[arg(long, value_name = "NAME")]
    pub node_name: Option<String>,
    /// Listen addresses for MQTT over TLS, comma-separated [default: 0.0.0.0:8883]
    #[arg(long, value_name = "ADDR")]
    pub mqtts: Option<String>,
    /// Listen addresses for MQTT without TLS, comma-separated [default: off]
    #[arg(long, value_name = "ADDR")]
    pub mqtt: Option<String>,
    /// Listen address for the web console and the REST and gRPC APIs, over TLS [default: 127.0.0.1:8443]
    #[arg(long, value_name = "ADDR")]
    pub api: Option<String>,
    /// Listen address for metrics and health checks, over HTTP [default: 127.0.0.1:8080]
    #[arg(long, value_name = "ADDR")]
    pub ops: Option<String>,
    /// Listen address for traffic between nodes, over mutual TLS [default: 127.0.0.1:8550; a node alone does without if
    /// that is taken]
    #[arg(long, value_name = "ADDR")]
    pub peer: Option<String>,
    /// Address at which other nodes reach this one [default: the address of --peer]
    #[arg(long, value_name = "HOST:PORT")]
    pub advertise_peer: Option<String>,
    /// Peer addresses of the cluster to join; used only on the first start
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',')]
    pub join: Option<Vec<String>>,
    /// Initial number of voters in a new cluster: 1, 3 or 5; used only on the first start
    #[arg(long, value_name = "N")]
    pub expect_voters: Option<u32>,
    /// File with the secret that nodes need to join the cluster [default: <DATA_DIR>/join.secret, made on the first
    /// start]
    #[arg(long, value_name = "FILE")]
    pub join_secret_file: Option<PathBuf>,
    /// Admin token file [default: <DATA_DIR>/admin.token, made on the first start]
    #[arg(long, value_name = "FILE")]
    pub admin_token_file: Option<PathBuf>,
    /// Log clients without credentials in with this username, on the --mqtt listener only [default: reject them]
    #[arg(long, value_name = "ID")]
    pub anonymous_username: Option<String>,
    /// File with the password of --anonymous-username
    #[arg(long, value_name = "FILE")]
    pub anonymous_password_file: Option<PathBuf>,
    /// Addresses of --mqtt that admit clients without credentials, comma-separated [default: all of them]
    #[arg(long, value_name = "ADDR")]
    pub anonymous_addresses: Option<String>,
    /// Treat clients with unknown usernames as anonymous too, whatever their password
    #[arg(long)]
    pub anonymous_any_username: bool,
    /// Origins of web pages that may be anonymous, comma-separated [default: WebSocket clients need credentials]
    #[arg(long, value_name = "ORIGIN")]
    pub anonymous_origins: Option<String>,
    /// Server certificate chain (PEM) [default: made from a private CA on the first start]
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    pub tls_cert: Option<PathBuf>,
    /// Private key of the server certificate (PEM)
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub tls_key: Option<PathBuf>,
    /// Additional host names and IP addresses for the generated server certificate
    #[arg(long, value_name = "HOST,...", value_delimiter = ',', conflicts_with = "tls_cert")]
    pub tls_names: Option<Vec<String>>,
    /// Write only the log; do not print the listeners or `ready` to standard output
    #[arg(long, env = "ROOKERY_LOG_ONLY", hide_env_values = true, value_parser = BoolishValueParser::new())]
    pub log_only: bool,
    /// Exit as soon as standard input closes; for the nodes that `rookery demo` starts
    #[arg(long, hide = true)]
    pub exit_with_demo: bool,
}

/// Run a temporary node or cluster with simulated devices
#[derive(Args, Clone, Debug)]
pub struct DemoArguments {
    /// Number of nodes. With 3 or 5, each node is a process, and the demo kills the leader while devices publish
    #[arg(long, value_name = "N", default_value_t = 1)]
    #[arg(value_parser = PossibleValuesParser::new(["1", "3", "5"]).try_map(|it| it.parse::<usize>()))]
    pub nodes: usize,
    /// Exit once all messages have been delivered
    #[arg(long)]
    pub once: bool,
    /// Address of the first node's MQTT over TLS listener [default: a free port on 127.0.0.1]
    #[arg(long, value_name = "ADDRESS")]
    pub mqtts: Option<std::net::SocketAddr>,
    /// Address of the first node's API and console [default: a free port on 127.0.0.1]
    #[arg(long, value_name = "ADDRESS")]
    pub api: Option<std::net::SocketAddr>,
}

/// Check that a node accepts clients, for container health checks; exits with 1 if not
#[derive(Args, Clone, Debug)]
pub struct ReadyArguments {
    /// Address of the node's operations listener
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:8080")]
    pub ops: String,
}
