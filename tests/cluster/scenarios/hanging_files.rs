//! Each path in a node's configuration stops answering, as on a network share whose server is gone.

use std::{
    fs,
    path::Path,
    time::{Duration, Instant},
};

use rookery_harness::{
    certificates,
    cluster::{Cluster, Options, name, network::Way},
    janitor,
    machine::{DiskFault, Effect, Operation},
    ops,
    runtime::{WAIT, run},
};

use super::{
    on_own_nodes,
    site::{Site, others},
    variable,
};

/// Settings and the names of their files. The harness supplies the token and the join secret.
const FILES: [(&str, &str); 6] = [
    ("ROOKERY_SECURITY__TLS_CERT", "server.pem"),
    ("ROOKERY_SECURITY__TLS_KEY", "server.key"),
    ("ROOKERY_SECURITY__TLS_RSA_CERT", "rsa.crt"),
    ("ROOKERY_SECURITY__TLS_RSA_KEY", "rsa.key"),
    ("ROOKERY_SECURITY__ANONYMOUS_PASSWORD_FILE", PASSWORD_FILE),
    ("SSL_CERT_FILE", SYSTEM_CAS),
];
const PASSWORD_FILE: &str = "anonymous.password";
const SYSTEM_CAS: &str = "system-cas.crt";

fn options(share: &Path) -> Options {
    certificates::issue_for_server(share);
    let (rsa, ca) = (certificates::rsa(2048), share.join("ca.pem"));
    fs::copy(&ca, share.join(SYSTEM_CAS)).expect("the CA is copied");
    for (file, content) in [("rsa.crt", &*rsa.pem), ("rsa.key", &rsa.key_pem), (PASSWORD_FILE, "first")] {
        fs::write(share.join(file), content).expect("the file is written");
    }
    let files = FILES.into_iter().chain([("ROOKERY_CA_FILE", "ca.pem")]);
    let mut environment: Vec<_> =
        files.map(|(setting, file)| (setting.to_owned(), share.join(file).display().to_string())).collect();
    environment.push(("ROOKERY_SECURITY__ANONYMOUS_USERNAME".to_owned(), "guests".to_owned()));
    Options { environment, ..Options::three(Way::Proxy) }
}

fn hang(cluster: &Cluster, node: usize, path: &'static str) {
    cluster.machine(node).break_disk(DiskFault { operation: Operation::Any, effect: Effect::Hangs, path });
}

fn count_in_log(cluster: &Cluster, node: usize, parts: &[&str]) -> usize {
    cluster.node(node).log().all().iter().filter(|line| parts.iter().all(|part| line.contains(part))).count()
}

fn expect_alive(cluster: &Cluster) {
    for node in 0..cluster.size() {
        assert_eq!(ops::get(&cluster.node(node), "/livez").0, 200, "{}", name(node));
    }
}

/// Raft's threads had polled these files, so a hanging share stopped all nodes, including `/livez`.
#[test]
fn nodes_keep_serving_while_any_configured_file_hangs() {
    let share = janitor::new_directory("share-");
    on_own_nodes(options(&share), |cluster| {
        let site = run(Site::create(cluster));
        for file in FILES.map(|(_, file)| file).into_iter().chain(["admin.token", "join.secret"]) {
            let named = if file == SYSTEM_CAS { "the system's CAs" } else { file };
            for node in 0..cluster.size() {
                hang(cluster, node, file);
                cluster.node(node).signal("HUP");
            }
            cluster.wait_until(&format!("all nodes report {file}"), || {
                (0..cluster.size()).all(|node| count_in_log(cluster, node, &["has been hanging", named]) > 0)
            });
            expect_alive(cluster);
            cluster.wait_until_all_ready();
            run(site.is_whole());
            let status = cluster.run(0, &["status", "--format", "json"]);
            let warnings =
                serde_json::from_str::<serde_json::Value>(&status).unwrap()["warnings"].to_string();
            assert!(warnings.contains("has been hanging") && warnings.contains(named), "{status}");

            if file != PASSWORD_FILE {
                let reloads = || count_in_log(cluster, 0, &["reloaded security.anonymous_password_file"]);
                let before = reloads();
                fs::write(share.join(PASSWORD_FILE), file).unwrap();
                cluster.wait_until("another file is still reloaded", || reloads() > before);
            }
            (0..cluster.size()).for_each(|node| cluster.machine(node).heal());
            cluster.wait_until("the problem is over", || {
                let metric = "rookery_node_problems{kind=\"file_stalled\"}";
                (0..cluster.size()).all(|node| ops::metric(&cluster.node(node), metric) == Some(0.0))
            });
        }
    });
}

/// The node stays alive, because a restart would not help, and the others must not keep waiting for it.
#[test]
fn a_leader_whose_data_directory_hangs_is_replaced_and_stays_alive() {
    on_own_nodes(Options::three(Way::of_choice()), |cluster| {
        let (site, leader) = (run(Site::create(cluster)), cluster.leader(0));
        let healthy = others(cluster, leader);
        let mut subscriber = run(site.subscriber(healthy[0], &site.broker, "news"));
        hang(cluster, leader, ["/n1/", "/n2/", "/n3/"][leader]);
        let since = Instant::now();
        cluster.node(leader).signal("HUP");
        // A client that is turned away during the election tries again.
        cluster.wait_until("the others accept a change", || {
            expect_alive(cluster);
            cluster
                .command(healthy[1], &["broker", "create", &format!("b{}", since.elapsed().as_millis())])
                .status
                .success()
        });
        run(async {
            site.connect(healthy[1], &site.broker).await.publish("news", b"served").await;
            assert_eq!(subscriber.receive().await.text(), "served");
        });
        let limit = Duration::from_secs(variable("ROOKERY_CLUSTER_STALL_S", WAIT.as_secs()));
        assert!(since.elapsed() < limit, "the takeover took {:?}", since.elapsed());
        cluster.wait_until("the node is not ready", || !cluster.is_ready(leader));
        expect_alive(cluster);
        cluster.heal();
        run(site.is_whole());
    });
}
