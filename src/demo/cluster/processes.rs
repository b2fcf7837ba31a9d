//! The node processes of the cluster demo: their ports, their start, and their end.

use std::fs::{self, File};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use futures::future::try_join_all;
use rookery_cli::arguments::server::DemoArguments;
use rookery_cli::next;
use tokio::net::TcpSocket;
use tokio::sync::Notify;
use tokio::time::sleep;

use crate::demo::hints::RESTART_DELAY;
use crate::demo::site::{DemoSite, NodeAddresses};
use crate::demo::{DemoError, say};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The name of the node with this index.
pub fn node_name(node: usize) -> String {
    format!("n{}", node + 1)
}

/// Called in a node: exits when standard input closes. The demo holds the other end of that pipe, which the kernel
/// closes even if the demo is killed.
pub fn exit_with_demo() {
    std::thread::spawn(|| {
        // A read error also means that the demo is gone.
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        std::process::exit(0);
    });
}

/// The running nodes. Dropping the cluster kills them.
pub struct DemoCluster {
    nodes: Vec<NodeProcess>,
    first_data_dir: PathBuf,
    _ports: ReservedPorts,
}

impl DemoCluster {
    /// Starts the processes, without waiting for them. The first node takes the addresses that the user has chosen.
    pub fn start(arguments: &DemoArguments, directory: &Path) -> Result<Self, DemoError> {
        Self::spawn(arguments, directory).map_err(DemoError::system("starting the nodes"))
    }

    fn spawn(arguments: &DemoArguments, directory: &Path) -> io::Result<Self> {
        let mut ports = ReservedPorts::default();
        let (mut peers, mut listeners) = (Vec::new(), Vec::new());
        let (mut mqtts, mut api) = (arguments.mqtts, arguments.api);
        for _ in 0..arguments.nodes {
            peers.push(ports.reserve(None)?.to_string());
            listeners
                .push(NodeAddresses { mqtts: ports.reserve(mqtts.take())?, api: ports.reserve(api.take())? });
        }
        // Only Linux lets a node listen on a reserved port.
        if !cfg!(target_os = "linux") {
            ports.0.clear();
        }
        // Unlike `File::create`, this makes a file that only the user can read.
        let secret = tempfile::NamedTempFile::new_in(directory)?.into_temp_path().keep()?;
        fs::write(&secret, format!("{:032x}{:032x}", rand::random::<u128>(), rand::random::<u128>()))?;

        let mut nodes = Vec::new();
        for (index, (peer, addresses)) in peers.iter().zip(listeners).enumerate() {
            let name = node_name(index);
            let log = directory.join(format!("{name}.log"));
            let mut command = serve_command(&log)?;
            command.arg("--data-dir").arg(directory.join(&name)).arg("--join-secret-file").arg(&secret);
            command.args(["--node-name", &name, "--peer", peer, "--join", &peers.join(",")]);
            command.args(["--expect-voters", &peers.len().to_string(), "--ops", "off"]);
            command.args(["--mqtts", &addresses.mqtts.to_string(), "--api", &addresses.api.to_string()]);
            nodes.push(NodeProcess { child: command.spawn()?, name, addresses, command, log });
        }
        Ok(Self { nodes, first_data_dir: directory.join(node_name(0)), _ports: ports })
    }

    /// The addresses and credentials for clients.
    pub fn site(&self) -> DemoSite {
        let reachable = |node: &NodeProcess| NodeAddresses {
            mqtts: next::reachable(node.addresses.mqtts),
            api: next::reachable(node.addresses.api),
        };
        DemoSite::new(&self.first_data_dir, self.nodes.iter().map(reachable).collect())
    }

    pub fn pid(&self, node: usize) -> u32 {
        self.nodes[node].child.id()
    }

    /// Sends SIGKILL, and waits until the process has ended.
    pub fn kill(&mut self, node: usize) -> Result<(), DemoError> {
        self.nodes[node].kill().map_err(DemoError::system("killing a node"))
    }

    /// Starts a node again, with the same data and ports.
    pub fn restart(&mut self, node: usize) -> Result<(), DemoError> {
        self.nodes[node].restart()
    }

    /// Fails if a node has exited.
    pub fn expect_running(&mut self) -> Result<(), DemoError> {
        self.nodes
            .iter_mut()
            .find_map(NodeProcess::ending)
            .map_or(Ok(()), |it| Err(DemoError::NodeExited(it)))
    }

    /// Restarts each node that exits, after a delay in which the user can inspect the remaining cluster.
    /// Each exit notifies `exits`.
    pub async fn supervise(&mut self, exits: &Notify) -> Result<(), DemoError> {
        try_join_all(self.nodes.iter_mut().map(|node| node.supervise(exits))).await.map(drop)
    }
}

/// `rookery serve`, unaffected by settings that the user has exported for other nodes.
fn serve_command(log: &Path) -> io::Result<Command> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["serve", "--exit-with-demo"]);
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().to_ascii_uppercase().starts_with("ROOKERY_") {
            command.env_remove(name);
        }
    }
    let log = File::create(log)?;
    // In its own process group, a node does not receive the terminal's Ctrl-C, which would look like a failure.
    command.process_group(0).stdin(Stdio::piped()).stdout(log.try_clone()?).stderr(log);
    Ok(command)
}

struct NodeProcess {
    name: String,
    addresses: NodeAddresses,
    command: Command,
    child: Child,
    log: PathBuf,
}

impl NodeProcess {
    fn kill(&mut self) -> io::Result<()> {
        self.child.kill()?;
        self.child.wait().map(drop)
    }

    fn restart(&mut self) -> Result<(), DemoError> {
        self.child = self.command.spawn().map_err(DemoError::system("restarting a node"))?;
        Ok(())
    }

    /// Describes how the process has ended, with its error if it has printed one. `None` while the process runs.
    fn ending(&mut self) -> Option<String> {
        let status = self.child.try_wait().ok()??;
        let mut text = format!("{} ended with {status}", self.name);
        if status.code().is_some_and(|code| code != 0) {
            let log = fs::read_to_string(&self.log).unwrap_or_default();
            let error = log.lines().rfind(|line| line.starts_with("error")).or(log.lines().last());
            text.push_str(&format!(" ({})", error.unwrap_or("its log is empty")));
        }
        Some(text)
    }

    async fn supervise(&mut self, exits: &Notify) -> Result<(), DemoError> {
        loop {
            if let Some(ending) = self.ending() {
                say(&format!("{ending}, and restarts in {} s.", RESTART_DELAY.as_secs()))?;
                exits.notify_one();
                sleep(RESTART_DELAY).await;
                self.restart()?;
                say(&format!("{} restarted with pid {}.", self.name, self.child.id()))?;
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        // The data is about to be deleted, so a graceful shutdown would only take time. If the signal fails, the node
        // still exits when its standard input closes.
        let _ = self.kill();
    }
}

/// Sockets that are bound but do not listen. The kernel then gives their ports to no other program or outgoing
/// connection, even while a node is down.
#[derive(Default)]
struct ReservedPorts(Vec<TcpSocket>);

impl ReservedPorts {
    /// Returns `chosen` if it has a port, and otherwise an address with a free port.
    fn reserve(&mut self, chosen: Option<SocketAddr>) -> io::Result<SocketAddr> {
        let address = chosen.unwrap_or_else(|| (Ipv4Addr::LOCALHOST, 0).into());
        if address.port() != 0 {
            return Ok(address);
        }
        let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        let address = socket.local_addr();
        self.0.push(socket);
        address
    }
}
