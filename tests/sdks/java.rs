//! Paho for Java, with MQTT 3.1.1 and 5, over TLS and WebSocket. `java/pom.xml` names the versions.

use std::{path::PathBuf, process::Command, sync::OnceLock};

use rookery_harness::{
    fixture::{Fixture, PASSWORD, Role},
    runtime::run,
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
        succeed(fetch.current_dir(&sources), "", "maven");
        let mut compile = Command::new("javac");
        compile.args(["-cp", "paho-3.jar:paho-5.jar", "-d", "."]).current_dir(&folder);
        compile.args(["Plan.java", "Version3.java", "Version5.java"].map(|file| sources.join(file)));
        succeed(&mut compile, "", "default-jdk-headless");
        folder
    })
}

/// Two clients of a broker exchange messages over TLS, and then over WebSocket with and without it.
fn exchange(program: &str, library: &str) {
    let login = run(async {
        let fixture = Fixture::create(node()).await;
        fixture.api.add_password(fixture.entity(Role::B), PASSWORD).await.expect("the password is added");
        fixture.id(Role::B).to_owned()
    });
    let addresses = [("ssl", "mqtts"), ("wss", "mqtts"), ("ws", "mqtt")]
        .map(|(scheme, listener)| format!("{scheme}://localhost:{}", node().address(listener).port()));
    let mut java = Command::new("java");
    java.args(["-XX:TieredStopAtLevel=1", "-cp", &format!(".:{library}"), program]).args(&addresses);
    let plan = format!("{}\n{login}\n{PASSWORD}\n", node().ca_path().display());
    let said = succeed(java.current_dir(folder()), &plan, "default-jdk-headless");
    assert_eq!(said.lines().collect::<Vec<_>>(), addresses, "each is named when it has worked");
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
