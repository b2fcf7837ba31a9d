//! Paho for C over WebSocket. It handles one packet of a frame, and leaves the others until more arrives.

use std::process::{Command, Stdio};

use rookery_harness::{
    client::Outcome,
    fixture::{PASSWORD, Role, unique_client_id},
    janitor,
    log::Lines,
    packet::Message,
    runtime::run,
};

use crate::fixture;

const TOPICS: usize = 20;

#[test]
fn paho_for_c_gets_all_messages_at_once_over_websocket() {
    let fixture = run(async {
        let fixture = fixture().await;
        fixture.api.add_password(fixture.entity(Role::B), PASSWORD).await.expect("the password is added");
        let mut publisher = fixture.connect(Role::B).await;
        for number in 0..TOPICS {
            let message =
                Message::new(&format!("settings/{number:02}"), format!("value {number}").as_bytes(), 1);
            let outcome = publisher.try_publish_message(Message { retain: true, ..message }).await;
            assert_eq!(outcome, Outcome::Acknowledged);
        }
        fixture
    });
    for (scheme, listener) in [("ws", "mqtt"), ("wss", "mqtts")] {
        let address = format!("{scheme}://localhost:{}/mqtt", fixture.node.address(listener).port());
        // With QoS 0 and a long keep-alive no further traffic comes that would bring the rest to light.
        let mut child = Command::new("stdbuf")
            .args(["-oL", "paho_c_sub", "-c", &address, "-t", "settings/#", "-q", "0", "-k", "600"])
            .args(["-i", &unique_client_id(), "-u", fixture.id(Role::B), "-P", PASSWORD, "--cafile"])
            .arg(fixture.node.ca_path())
            .stdout(Stdio::piped())
            .spawn()
            .expect("stdbuf is installed (Debian package coreutils)");
        janitor::guard(child.id());
        let output = Lines::collect(child.stdout.take().expect("standard output was asked for"));
        let last = output.wait_for(|line| line.ends_with(&format!("value {}", TOPICS - 1)));
        // Fails only when it has ended already.
        let _ = child.kill();
        child.wait().expect("it is our child");
        janitor::release(child.id());
        assert!(
            last.is_some(),
            "paho_c_sub (Debian package paho.mqtt.c-examples), {scheme}:\n{}",
            output.tail(5)
        );
        assert_eq!(output.all().iter().filter(|line| line.contains("value ")).count(), TOPICS, "{scheme}");
    }
}
