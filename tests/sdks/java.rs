//! Paho for Java, with MQTT 3.1.1 and 5, over TLS and WebSocket. `java/pom.xml` names the versions.

use std::{path::PathBuf, process::Command, sync::OnceLock};

use rookery_harness::{
    cluster::holds_within,
    fixture::{Fixture, PASSWORD, Role},
    node::Node,
    ops,
    paths::binary,
    runtime::{WAIT, run},
    script,
};

use crate::{built, node, sources, succeed};

/// The folder with the libraries and the compiled programs.
fn folder() -> &'static PathBuf {
    static FOLDER: OnceLock<PathBuf> = OnceLock::new();
    FOLDER.get_or_init(|| {
        let (folder, sources) = (built("java"), sources("java"));
        let mut fetch = Command::new("mvn");
        fetch
            .args(["--batch-mode", "--quiet", "dependency:copy"])
            .arg(format!("-Dlibraries={}", folder.display()));
        succeed(fetch.current_dir(&sources), "", "Maven");
        let mut compile = Command::new("javac");
        compile.args(["-cp", "paho-3.jar:paho-5.jar", "-d", "."]).current_dir(&folder);
        compile.args(
            ["Plan.java", "Drained.java", "Version3.java", "Version5.java"].map(|file| sources.join(file)),
        );
        succeed(&mut compile, "", "a JDK");
        folder
    })
}

/// Runs a program as a new broker namespace, at these schemes and listeners.
fn carry_out(node: &Node, program: &str, library: &str, listeners: &[(&str, &str)]) {
    let login = run(async {
        let fixture = Fixture::create(node).await;
        fixture.api.add_password(fixture.entity(Role::B), PASSWORD).await.expect("the password is added");
        fixture.id(Role::B).to_owned()
    });
    let address =
        |(scheme, listener): &(&str, &str)| format!("{scheme}://localhost:{}", node.address(listener).port());
    let addresses: Vec<_> = listeners.iter().map(address).collect();
    let mut java = Command::new("java");
    java.args(["-XX:TieredStopAtLevel=1", "-cp", &format!(".:{library}"), program]).args(&addresses);
    let plan = format!("{}\n{login}\n{PASSWORD}\n", node.ca_path().display());
    let said = succeed(java.current_dir(folder()), &plan, "a JDK");
    assert_eq!(said.lines().collect::<Vec<_>>(), addresses, "each is named when it has worked");
}

/// Two clients of a broker exchange messages over TLS, and then over WebSocket with and without it.
fn exchange(program: &str, library: &str) {
    carry_out(node(), program, library, &[("ssl", "mqtts"), ("wss", "mqtts"), ("ws", "mqtt")]);
}

/// Paho resends its messages with the topic aliases of the previous connection, which lost them.
#[test]
fn paho_survives_a_drain() {
    let node = Node::start(binary());
    let counter = |name: &str| {
        let metrics = ops::get(&node, "/metrics").1;
        metrics.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<u64>().ok()).unwrap_or(0)
    };
    folder();
    std::thread::scope(|threads| {
        threads.spawn(|| carry_out(&node, "Drained", "paho-5.jar", &[("ssl", "mqtts")]));
        assert!(holds_within(WAIT, || counter("rookery_messages_received_total") > 100));
        for action in ["drain", "undrain"] {
            let mut command = Command::new(binary());
            command.args(["node", action, "--endpoint", &node.address("api").to_string()]);
            script::finish(command.arg("--data-dir").arg(node.data_directory()), "");
        }
    });
    assert_eq!(counter("rookery_publishes_refused_total"), 0, "a persistent session gets no aliases");
}

#[test]
fn paho_speaks_version_3_1_1() {
    exchange("Version3", "paho-3.jar");
}

#[test]
fn paho_speaks_version_5() {
    exchange("Version5", "paho-5.jar");
}

/// Its WebSocket key has 15 bytes instead of 16, and was refused.
#[test]
fn the_version_that_paho_for_android_prescribes_works() {
    exchange("Version3", "paho-android.jar");
}
