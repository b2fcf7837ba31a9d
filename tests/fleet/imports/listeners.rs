//! Generates listeners, runs the commands that the import prints, and compares each address with a real Mosquitto.
//!
//! The import merged all listeners, so its commands opened ports that required a password or a certificate.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead as _, BufReader};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};
use rookery_harness::certificates::{self, Certificate};
use rookery_harness::client::Client;
use rookery_harness::janitor;
use rookery_harness::packet::{Connect, Packet};
use rookery_harness::runtime::{run, until};
use rookery_harness::tls::TlsOptions;

use super::shell::{Running, Shell, in_own_network};
use super::{HASH, seeds};
use crate::{PASSWORD, told};

/// Rookery's default ports, their successors, and Mosquitto's default.
const PORTS: [u16; 7] = [8080, 8081, 8443, 8444, 8550, 8883, 1883];
const TOPICS: [&str; 7] =
    ["dt/carol/a", "news/a", "inbox/a", "dt/alice/a", "dt/bob/a", "dt/meter/a", "other"];

/// The credentials of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Visitor {
    Anonymous,
    /// Is in both password files.
    Alice,
    /// Is only in the second password file.
    Bob,
    /// Is added after the import: to both password files, and to Rookery with the printed commands.
    Carol,
    /// Is in no password file.
    Stranger,
    /// Sends an arbitrary username, and no password.
    Guest,
    /// Has a certificate with the common name `meter`.
    Meter,
    /// Has that certificate, and also sends Alice's password.
    MeterAsAlice,
}

use Visitor::{Alice, Anonymous, Bob, Carol, Guest, Meter, MeterAsAlice, Stranger};

/// A client on the listener with this index.
type Visit = (usize, Visitor);

/// What a broker lets its clients do.
#[derive(Default)]
struct Access {
    connected: BTreeSet<Visit>,
    /// The receiver, the publisher and the topic of each message that arrives.
    delivered: BTreeSet<(Visit, Visit, String)>,
}

/// A generated Mosquitto deployment.
struct Deployment {
    directory: PathBuf,
    configuration: String,
    /// The address of each listener, and whether it uses TLS.
    listeners: Vec<(SocketAddr, bool)>,
    /// The username of [`Guest`].
    guest: &'static str,
}

fn pick<'a>(random: &mut StdRng, texts: &[&'a str]) -> &'a str {
    texts.choose(random).expect("there are some")
}

fn security_options(random: &mut StdRng, (passwords, acl): (&str, &str)) -> String {
    let anonymous = ["", "false", "true", "true", "true\nallow_anonymous false"];
    let options = [
        ("password_file", pick(random, &["", passwords, passwords, passwords, "both"])),
        ("acl_file", pick(random, &["", acl, acl, acl, acl, "public"])),
        ("allow_anonymous", pick(random, &anonymous)),
    ];
    options
        .iter()
        .filter(|(_, value)| !value.is_empty())
        .map(|(key, value)| format!("{key} {value}\n"))
        .collect()
}

impl Deployment {
    fn generate(seed: u64, pki: &Path) -> Self {
        let random = &mut StdRng::seed_from_u64(seed);
        // Common deployments that random options rarely give: an open broker, and a port for client certificates.
        let (fixed_options, has_certificate_port) = match seed % 8 {
            1 | 7 => (Some("allow_anonymous true\n"), false),
            2 => (Some("acl_file private\n"), true),
            3 => (Some("password_file both\nacl_file private\n"), true),
            _ => (None, false),
        };
        let is_per_listener = fixed_options.is_none() && random.random_bool(0.7);
        let usual =
            (pick(random, &["", "alice", "alice", "both"]), pick(random, &["", "private", "private"]));
        let mut configuration =
            format!("per_listener_settings {is_per_listener}\nuser root\nset_tcp_nodelay true\n");
        if let Some(options) = fixed_options {
            configuration.push_str(options);
        } else if !is_per_listener {
            configuration.push_str(&security_options(random, usual));
        }
        let mut listeners = Vec::new();
        let mut ports = PORTS;
        ports.shuffle(random);
        for port in ports.into_iter().take(random.random_range(1..4)) {
            let is_fixed = fixed_options.is_some() && listeners.is_empty();
            let is_tls = if is_fixed { has_certificate_port } else { random.random_bool(0.4) };
            let host = if random.random_bool(0.5) { Ipv4Addr::LOCALHOST } else { Ipv4Addr::UNSPECIFIED };
            let address = SocketAddr::from((host, port));
            configuration.push_str(&format!("listener {port} {host}\n"));
            if is_tls {
                configuration.push_str("cafile clients-ca.pem\ncertfile server.pem\nkeyfile server.key\n");
                let identity = "require_certificate true\nuse_identity_as_username true\n";
                let drawn = pick(random, &["", "", "require_certificate true\n", identity, identity]);
                configuration.push_str(if is_fixed { identity } else { drawn });
            }
            if is_per_listener {
                let files = if random.random_bool(0.3) { ("", "") } else { usual };
                configuration.push_str(&security_options(random, files));
            }
            listeners.push((address, is_tls));
        }
        let directory = janitor::new_directory("listeners-");
        for (name, text) in [
            ("mosquitto.conf", configuration.as_str()),
            ("alice", &format!("alice:{HASH}\n")),
            ("both", &format!("alice:{HASH}\nbob:{HASH}\n")),
            ("private", "topic write inbox/#\ntopic read news/#\npattern dt/%u/#\nuser alice\ntopic #\n"),
            ("public", "topic news/#\npattern read dt/%u/#\nuser meter\ntopic inbox/#\n"),
        ] {
            fs::write(directory.join(name), text).expect("the directory is writable");
        }
        for (from, to) in
            [("ca.pem", "clients-ca.pem"), ("server.pem", "server.pem"), ("server.key", "server.key")]
        {
            fs::copy(pki.join(from), directory.join(to)).expect("the files were issued");
        }
        let guest = pick(random, &["admin", "Living room", "датчик", "fleet", "user@example.com"]);
        Self { directory, configuration, listeners, guest }
    }

    /// Connects every kind of client to every listener, and lets each of them publish to and read every topic.
    /// With both brokers, TLS clients trust only the CA of Mosquitto's certificate. `other_ports` are open, but
    /// not for MQTT.
    async fn access(&self, meter: &Certificate, other_ports: &[u16]) -> Access {
        let ca_pem = &fs::read_to_string(self.directory.join("clients-ca.pem")).expect("it was copied");
        let mut clients: Vec<(Visit, Client)> = Vec::new();
        for (index, (address, is_tls)) in self.listeners.iter().enumerate() {
            let address = SocketAddr::from((Ipv4Addr::LOCALHOST, address.port()));
            if other_ports.contains(&address.port()) || TcpStream::connect(address).is_err() {
                continue;
            }
            for visitor in [Anonymous, Alice, Bob, Carol, Stranger, Guest, Meter, MeterAsAlice] {
                let has_certificate = matches!(visitor, Meter | MeterAsAlice);
                let options = if has_certificate { TlsOptions::with(meter) } else { TlsOptions::default() };
                let client = match is_tls {
                    true => Client::tls(address, ca_pem, &options).await.ok(),
                    false if has_certificate => None,
                    false => Some(Client::tcp(address).await),
                };
                let Some(mut client) = client else { continue };
                let connect = Connect::new(&format!("{index}-{visitor:?}"));
                let connect = match visitor {
                    Anonymous | Meter => connect,
                    Alice | MeterAsAlice => connect.login("alice", PASSWORD),
                    Bob => connect.login("bob", PASSWORD),
                    Carol => connect.login("carol", PASSWORD),
                    Stranger => connect.login("DVES_USER", "DVES_PASS"),
                    Guest => Connect { user_name: Some(self.guest.into()), ..connect },
                };
                client.send(&connect.encode()).await;
                if matches!(client.next().await, Some(Packet::ConnAck { code: 0, .. })) {
                    client.subscribe(&TOPICS.map(|topic| (topic, 1))).await;
                    clients.push(((index, visitor), client));
                }
            }
        }
        let visits: Vec<Visit> = clients.iter().map(|(visit, _)| *visit).collect();
        for (number, (_, client)) in (0..).zip(&mut clients) {
            for topic in TOPICS {
                client.publish(topic, &[number]).await;
            }
        }
        let mut access = Access { connected: visits.iter().copied().collect(), ..Access::default() };
        for (receiver, client) in &mut clients {
            // Mosquitto keeps only 20 messages in flight, so one fence may not reach the end of the queue.
            loop {
                client.fence().await;
                let messages = client.take_inbox();
                if messages.is_empty() {
                    break;
                }
                for message in messages {
                    let publisher = visits[usize::from(message.payload[0])];
                    access.delivered.insert((*receiver, publisher, message.topic));
                }
            }
        }
        access
    }

    fn in_mosquitto(&self, meter: &Certificate) -> Access {
        for path in ["alice", "both"].map(|name| self.directory.join(name)) {
            let users = fs::read_to_string(&path).expect("the file was generated");
            fs::write(path, format!("{users}carol:{HASH}\n")).expect("the directory is writable");
        }
        let program = Some("/usr/sbin/mosquitto").filter(|path| Path::new(path).exists());
        let mut command = Command::new(program.unwrap_or("mosquitto"));
        command.args(["-c", "mosquitto.conf"]).current_dir(&self.directory).stderr(Stdio::piped());
        let mut broker = Running(command.spawn().expect("mosquitto starts; its Debian package is mosquitto"));
        janitor::guard(broker.0.id());
        let mut log = BufReader::new(broker.0.stderr.as_mut().expect("it was asked for")).lines();
        let is_running = log.any(|line| line.is_ok_and(|line| line.ends_with(" running")));
        assert!(is_running, "mosquitto does not start: {}", self.configuration);
        run(self.access(meter, &[]))
    }

    /// Imports, and follows the steps on the terminal, starting from a node with default settings. Returns the access
    /// with each printed `rookery serve`, and the text on the terminal.
    fn in_rookery(&self, meter: &Certificate) -> (Vec<Access>, String) {
        let mut shell = Shell::new(&self.directory);
        let (code, terminal) = shell.attempt("rookery import mosquitto --conf mosquitto.conf --accept password-without-certificate,any-client-id");
        let commands = terminal.lines().filter_map(|line| line.strip_prefix("    "));
        let (serve, commands): (Vec<&str>, Vec<&str>) =
            commands.partition(|it| it.starts_with("rookery serve") || it.starts_with("export "));
        if serve.is_empty() {
            return (Vec::new(), terminal);
        }
        shell.serve("rookery serve");
        let add_carol = format!("echo {PASSWORD} | rookery device create carol --id carol");
        shell.run(&commands.join("\n").replace("rookery device create ID --id ID", &add_carol));
        if code == 0 {
            // The devices and rules that the commands add must survive a repeated import.
            shell.run("rookery apply -f fleet; rookery apply -f fleet --prune");
        }
        let mut accesses = Vec::new();
        for lines in serve.chunk_by(|_, next| next.starts_with("export ")) {
            let other_ports = shell.serve(lines[0]);
            shell.run(&[&lines[1..], &["rookery registry list"]].concat().join("\n"));
            let ready =
                terminal.split('`').find(|it| it.starts_with("rookery ready") && lines[0].contains("--ops"));
            run(until("the health check passes", || shell.attempt(ready.unwrap_or("rookery ready")).0 == 0));
            accesses.push(run(self.access(meter, &other_ports)));
        }
        (accesses, terminal)
    }

    /// Checks that the alternative command opens the addresses that it names, and widens no others. Clients without
    /// valid credentials must gain nothing.
    fn check_alternative(&self, before: &Access, after: &Access, terminal: &str, case: &str) {
        let (_, step) = terminal.split_once("Alternative with wider access").expect("the command is marked");
        let is_named = |listener| self.is_reported(step, listener, &["but Rookery"]);
        let may_gain = |&(listener, visitor): &Visit| {
            is_named(listener) && !matches!(visitor, Anonymous | Stranger | Guest)
        };
        for visit in after.connected.difference(&before.connected) {
            assert!(may_gain(visit), "the alternative admits {visit:?} silently: {case}");
        }
        for gained @ (receiver, publisher, _) in after.delivered.difference(&before.delivered) {
            assert!(
                may_gain(receiver) || may_gain(publisher),
                "the alternative delivers {gained:?} silently: {case}"
            );
        }
        let kept: Vec<&str> = terminal.lines().filter(|line| !line.contains("is left out")).collect();
        for visit in before.connected.difference(&after.connected).filter(|(listener, _)| is_named(*listener))
        {
            assert!(
                self.explains_rejection(&kept.join("\n"), *visit),
                "the alternative locks {visit:?} out: {case}"
            );
        }
    }

    /// Whether the terminal has a line about this listener with one of these texts.
    fn is_reported(&self, terminal: &str, listener: usize, texts: &[&str]) -> bool {
        let address = format!("`{}`", self.listeners[listener].0);
        terminal.lines().any(|line| line.contains(&address) && texts.iter().any(|text| line.contains(text)))
    }

    /// Whether the terminal says why a client cannot connect.
    fn explains_rejection(&self, terminal: &str, (listener, visitor): Visit) -> bool {
        let (anonymous, any_username) = ("anonymous clients are rejected", "accepted any username");
        let has = |text: &str| self.is_reported(terminal, listener, &[text]);
        has("is left out")
            || terminal.contains("its listeners grant different permissions")
            || match visitor {
                Anonymous => has(anonymous),
                Alice | Bob | Carol | Stranger | Guest => has(any_username),
                Meter => has(anonymous) || terminal.contains("certificates cannot connect yet"),
                MeterAsAlice => has(any_username) || terminal.contains("ignored a password"),
            }
    }
}

/// Issues the certificate of [`Meter`] with the CA in `pki`.
fn issue_for_meter(pki: &Path) -> Certificate {
    let script = "openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=meter -keyout meter.key \
                  | openssl x509 -req -CA ca.pem -CAkey ca.key -extfile names -set_serial 7 -out meter.pem";
    let (code, _, complaint) =
        told(&Command::new("sh").args(["-c", script]).current_dir(pki).output().expect("sh"));
    assert_eq!(code, 0, "{complaint}");
    let (path, key_path) = (pki.join("meter.pem"), pki.join("meter.key"));
    let read = |path: &Path| fs::read_to_string(path).expect("openssl wrote the file");
    Certificate { pem: read(&path), key_pem: read(&key_path), path, key_path }
}

#[test]
fn no_address_allows_more_than_in_mosquitto_and_every_loss_is_reported() {
    in_own_network(compare_with_mosquitto);
}

fn compare_with_mosquitto() {
    let pki = janitor::new_directory("listeners-pki-");
    certificates::issue_for_server(&pki);
    let meter = issue_for_meter(&pki);
    let (mut kept, mut deliveries, mut alternatives) = (BTreeSet::new(), 0, 0);
    for seed in seeds(8) {
        let deployment = Deployment::generate(seed, &pki);
        let (accesses, terminal) = deployment.in_rookery(&meter);
        let mut accesses = accesses.into_iter();
        let after = accesses.next().unwrap_or_default();
        let before = deployment.in_mosquitto(&meter);
        let case = format!("seed {seed}\n{}\n{terminal}", deployment.configuration);
        assert_eq!(
            after.connected.difference(&before.connected).next(),
            None,
            "only Rookery admits this: {case}"
        );
        assert_eq!(
            after.delivered.difference(&before.delivered).next(),
            None,
            "only Rookery delivers this: {case}"
        );
        for visit in before.connected.difference(&after.connected) {
            assert!(
                deployment.explains_rejection(&terminal, *visit),
                "{visit:?} is locked out silently: {case}"
            );
        }
        for lost @ (receiver, publisher, _) in before.delivered.difference(&after.delivered) {
            let is_explained = [receiver, publisher].into_iter().any(|visit| {
                !after.connected.contains(visit)
                    || deployment.is_reported(&terminal, visit.0, &["fewer topics"])
            });
            assert!(is_explained, "{lost:?} is lost silently: {case}");
        }
        if let Some(alternative) = accesses.next() {
            deployment.check_alternative(&before, &alternative, &terminal, &case);
            alternatives += 1;
        }
        kept.extend(after.connected.iter().map(|(_, visitor)| *visitor));
        deliveries += after.delivered.len();
        fs::remove_dir_all(&deployment.directory).expect("both brokers have stopped");
    }
    // An import that prints no command would pass the checks above.
    assert!(
        kept.is_superset(&[Anonymous, Alice, Carol, Stranger, Guest, Meter].into())
            && deliveries > 50
            && alternatives > 0,
        "{kept:?}, {deliveries}, {alternatives}"
    );
}
