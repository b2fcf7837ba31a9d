//! The brokers of others, with fair settings: nothing written to disk unless sessions are to be kept, no limits that
//! Rookery does not have, no delay of small packets.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use crate::tls::authority::Authority;

use super::node::{Listeners, Node, free_port};

/// Startup settings for a third-party broker.
#[derive(Clone, Copy)]
pub(super) struct Place<'a> {
    /// The broker's working directory.
    pub(super) directory: &'a Path,
    /// Has signed its certificate.
    pub(super) authority: &'a Authority,
    /// Whether clients over TLS must show a certificate.
    pub(super) certificates: bool,
    /// Whether it is to keep sessions on disk.
    pub(super) persistent: bool,
}

/// Starts Mosquitto.
pub(super) fn mosquitto(mut command: Command, place: Place<'_>) -> anyhow::Result<Node> {
    let listeners = listeners()?;
    let path = place.directory.join("mosquitto.conf");
    fs::write(&path, mosquitto_configuration(&listeners, place))?;
    command.arg("-c").arg(path);
    Node::spawn("mosquitto", command, place.directory)?.wait_until_listening(Some(&listeners))
}

/// Starts RMQTT.
pub(super) fn rmqtt(mut command: Command, place: Place<'_>) -> anyhow::Result<Node> {
    let listeners = listeners()?;
    let path = place.directory.join("rmqtt.toml");
    fs::write(&path, rmqtt_configuration(&listeners, free_port()?, place))?;
    command.arg("-f").arg(path).current_dir(place.directory);
    Node::spawn("rmqttd", command, place.directory)?.wait_until_listening(Some(&listeners))
}

/// Starts a cluster of NATS, in which every node has an fsynced replica of all sessions and messages.
pub(super) fn nats(program: impl Fn() -> Command, nodes: u32, place: Place<'_>) -> anyhow::Result<Vec<Node>> {
    let peers = (0..nodes).map(|_| free_port()).collect::<anyhow::Result<Vec<_>>>()?;
    let routes: Vec<_> = peers.iter().map(|peer| format!("\"nats://{peer}\"")).collect();
    let start = |(peer, number): (&SocketAddr, u32)| {
        let (name, mqtt) = (format!("nats{number}"), free_port()?);
        let path = place.directory.join(format!("{name}.conf"));
        let configuration = format!(
            "server_name: {name}\nlisten: \"{}\"\njetstream {{ store_dir: \"{}\", sync_interval: always }}\n\
             cluster {{ name: load, listen: \"{peer}\", routes: [{}] }}\n\
             mqtt {{ listen: \"{mqtt}\", stream_replicas: {nodes} }}\n",
            free_port()?,
            place.directory.join(&name).display(),
            routes.join(", ")
        );
        fs::write(&path, configuration)?;
        let mut command = program();
        command.arg("-c").arg(path);
        Node::spawn(&name, command, place.directory)?
            .wait_until_listening(Some(&Listeners::new([("mqtt", mqtt)])))
    };
    peers.iter().zip(1..).map(start).collect()
}

fn listeners() -> anyhow::Result<Listeners> {
    Ok(Listeners::new([("mqtt", free_port()?), ("mqtts", free_port()?)]))
}

fn port(listeners: &Listeners, name: &str) -> u16 {
    listeners.get(name).map_or(0, |address| address.port())
}

fn mosquitto_configuration(listeners: &Listeners, place: Place<'_>) -> String {
    let Place { authority, certificates, persistent, directory } = place;
    let certificates = match certificates {
        false => String::new(),
        true => format!("cafile {}\nrequire_certificate true\n", authority.certificate.display()),
    };
    format!(
        "user root\nper_listener_settings false\nallow_anonymous true\nlog_type none\n\
         persistence {persistent}\npersistence_location {}/\n\
         max_inflight_messages 100\nmax_queued_messages 0\nmax_queued_bytes 0\nset_tcp_nodelay true\n\
         listener {} 127.0.0.1\n\
         listener {} 127.0.0.1\ncertfile {}\nkeyfile {}\n{certificates}",
        directory.display(),
        port(listeners, "mqtt"),
        port(listeners, "mqtts"),
        authority.server_certificate.display(),
        authority.server_key.display()
    )
}

/// No plug-ins; by default it would ask one for every publish, and send each client 1,000 messages per second.
fn rmqtt_configuration(listeners: &Listeners, rpc: SocketAddr, place: Place<'_>) -> String {
    let Place { authority, certificates, directory, .. } = place;
    let listener = |kind: &str, port: u16| {
        format!(
            "[listener.{kind}.external]\naddr = \"127.0.0.1:{port}\"\nallow_anonymous = true\nnodelay = true\n\
             max_connections = 1000000\nmax_handshaking_limit = 5000\nmin_keepalive = 0\nallow_zero_keepalive = true\n\
             max_inflight = 100\nmax_mqueue_len = 100000\nmqueue_rate_limit = \"4294967295,1s\"\n"
        )
    };
    let certificates = match certificates {
        false => String::new(),
        true => {
            format!("cross_certificate = true\nclient_ca_certs = \"{}\"\n", authority.certificate.display())
        }
    };
    format!(
        "node.id = 1\nrpc.server_addr = \"{rpc}\"\nlog.to = \"off\"\n\
         plugins.dir = \"{}\"\nplugins.disabled_default_startups = [\"rmqtt-acl\", \"rmqtt-http-api\"]\n{}{}cert = \"{}\"\nkey = \"{}\"\n{certificates}",
        directory.display(),
        listener("tcp", port(listeners, "mqtt")),
        listener("tls", port(listeners, "mqtts")),
        authority.server_certificate.display(),
        authority.server_key.display()
    )
}
