//! The settings of `docs/operations/load-balancers.md` for HAProxy and nginx, executed as they stand there.

use std::{
    fs,
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream},
    path::Path,
    process::{Child, Command, Stdio},
};

use rookery_harness::{
    client::Client,
    cluster::{Cluster, Options, network::Way},
    fixture::unique_client_id,
    janitor,
    log::Lines,
    runtime::run,
    tls::TlsOptions,
};

use super::{
    on_own_nodes,
    site::{Site, connect},
};

const PAGE: &str = include_str!("../../../docs/operations/load-balancers.md");

/// Where Debian has the part of nginx that forwards TCP; other builds have it within.
const STREAM_MODULE: &str = "/usr/lib/nginx/modules/ngx_stream_module.so";

/// A running load balancer, ended when this is dropped.
struct Balancer {
    program: &'static str,
    address: SocketAddr,
    process: Child,
}

impl Balancer {
    fn haproxy(cluster: &Cluster) -> Self {
        Self::start(cluster, "haproxy", &["-db", "-f"], "global\n    maxconn 100\n", "bind :8883")
    }

    fn nginx(cluster: &Cluster) -> Self {
        let pid = janitor::new_directory("nginx-").join("pid");
        let mut head = format!("daemon off;\nmaster_process off;\npid {};\nevents {{}}\n", pid.display());
        if Path::new(STREAM_MODULE).exists() {
            head.insert_str(0, &format!("load_module {STREAM_MODULE};\n"));
        }
        Self::start(cluster, "nginx", &["-e", "stderr", "-c"], &head, "listen 8883")
    }

    /// Only the addresses differ from the example, which is the one that has `listening`.
    fn start(cluster: &Cluster, program: &'static str, flags: &[&str], head: &str, listening: &str) -> Self {
        let example = PAGE.split("```").skip(1).step_by(2).find(|block| block.contains(listening));
        let (_language, example) = example.and_then(|block| block.split_once('\n')).expect("the page has it");
        let free = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).and_then(|listener| listener.local_addr());
        let address = free.expect("a port is free");
        let keyword = listening.split(' ').next().unwrap_or_default();
        let mut settings = example.replace(listening, &format!("{keyword} {address}"));
        for node in 0..cluster.size() {
            let real = cluster.node(node).address("mqtts").to_string();
            settings = settings.replace(&format!("10.0.0.{}:8883", node + 1), &real);
        }
        let is_foreign = |word: &&str| word.matches('.').count() >= 3 && !word.starts_with("127.0.0.1:");
        assert_eq!(settings.split_whitespace().find(is_foreign), None, "an address that is no node");
        let file = janitor::new_directory("balancer-").join("settings");
        fs::write(&file, format!("{head}{settings}")).expect("the directory is writable");
        let installed = Path::new("/usr/sbin").join(program);
        let mut process = Command::new(if installed.exists() { installed } else { program.into() })
            .args(flags)
            .arg(file)
            .stderr(Stdio::piped())
            .spawn()
            .expect("the Debian packages haproxy, nginx and libnginx-mod-stream are installed");
        janitor::guard(process.id());
        let log = Lines::collect(process.stderr.take().expect("standard error was asked for"));
        let mut balancer = Self { program, address, process };
        cluster.wait_until("the balancer listens", || {
            let has_ended = balancer.process.try_wait().expect("it is our child").is_some();
            assert!(!has_ended, "{program} has ended:\n{}", log.tail(10));
            TcpStream::connect(address).is_ok()
        });
        balancer
    }

    /// Clients that all get in at their first try.
    async fn connect(&self, site: &Site<'_>, count: usize, when: &str) -> Vec<Client> {
        let (mut clients, ca) = (Vec::new(), site.cluster.node(0).ca_pem());
        for _ in 0..count {
            let opened = Client::tls(self.address, &ca, &TlsOptions::default()).await;
            let mut client = opened.unwrap_or_else(|error| panic!("{} {when}: {error}", self.program));
            let code = client.connect(&connect(&site.broker, &unique_client_id())).await;
            assert_eq!(code, 0, "{} {when}", self.program);
            clients.push(client);
        }
        clients
    }
}

impl Drop for Balancer {
    fn drop(&mut self) {
        // Both fail only when the process has ended already.
        let _ = self.process.kill();
        let _ = self.process.wait();
        janitor::release(self.process.id());
    }
}

fn listens(cluster: &Cluster, node: usize) -> bool {
    TcpStream::connect(cluster.node(node).address("mqtts")).is_ok()
}

/// A drained node had the fewest connections, got nearly every new client, and refused it.
#[test]
fn haproxy_and_nginx_pass_by_a_node_that_drains_is_fenced_or_leaves() {
    let environment = vec![("ROOKERY_LISTEN__PROXIES".to_owned(), "127.0.0.1".to_owned())];
    on_own_nodes(Options { environment, ..Options::three(Way::Proxy) }, |cluster| {
        cluster.wait_until("all nodes listen", || (0..3).all(|node| listens(cluster, node)));
        let balancers = [Balancer::haproxy(cluster), Balancer::nginx(cluster)];
        run(async {
            let site = Site::create(cluster).await;
            // They stay, so that a node without clients is the one that the balancers prefer.
            let mut clients = Vec::new();
            let mut all_get_in = async |when: &str| {
                for balancer in &balancers {
                    clients.extend(balancer.connect(&site, 6, when).await);
                }
            };
            all_get_in("at first").await;

            cluster.run(1, &["node", "drain"]);
            all_get_in("while a node is drained").await;
            cluster.run(1, &["node", "undrain"]);
            cluster.wait_until("the node listens again", || listens(cluster, 1));
            site.connect(1, &site.broker).await.fence().await;

            cluster.network().isolate(&[2]);
            cluster.wait_until("the fenced node has closed its port", || !listens(cluster, 2));
            cluster.wait_until_ready(0);
            all_get_in("while a node is fenced").await;
            cluster.network().heal_all();
            cluster.wait_until("the node listens again", || listens(cluster, 2));

            let data_dir = cluster.node(1).data_directory().display().to_string();
            cluster.run(1, &["node", "leave", "--data-dir", &data_dir]);
            all_get_in("when a node has left").await;
        });
    });
}

/// With Linux's default interval of 75 s, unanswered probes disconnected a sleeping modem after 16 minutes.
#[test]
fn the_probes_of_the_examples_outlast_their_idle_timeouts() {
    const LINUX_PROBES: u32 = 9;
    let number_after = |prefix: &str| -> u32 {
        let (_, rest) = PAGE.split_once(prefix).expect(prefix);
        rest.chars().take_while(char::is_ascii_digit).collect::<String>().parse().expect(prefix)
    };
    let haproxy_s = number_after("clitcpka-idle ") + LINUX_PROBES * number_after("clitcpka-intvl ");
    assert!(haproxy_s > 60 * number_after("timeout client "));
    let idle_s = number_after("so_keepalive=");
    let nginx_s = idle_s + LINUX_PROBES * number_after(&format!("so_keepalive={idle_s}s:"));
    assert!(nginx_s > 60 * number_after("proxy_timeout "));
}
