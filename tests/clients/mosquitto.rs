//! mosquitto_pub and mosquitto_sub, as users paste them.

use std::process::{Child, Command, Stdio};

use rookery_harness::{
    fixture::{Fixture, PASSWORD, Role},
    janitor,
    log::Lines,
    packet::{Message, Packet},
    runtime::run,
};

use crate::{
    exchange::{Credential, certificate},
    fixture,
};

/// Arguments that name the node and the identity.
pub async fn arguments(fixture: &Fixture<'_>, role: Role, credential: Credential) -> Vec<String> {
    let text = |path: std::path::PathBuf| path.to_str().expect("the path is text").to_owned();
    let port = fixture.node.address("mqtts").port().to_string();
    let mut arguments = vec!["-h".into(), "localhost".into(), "-p".into(), port];
    arguments.extend(["--cafile".into(), text(fixture.node.ca_path())]);
    match credential {
        Credential::Certificate => {
            let certificate = certificate(fixture, role).await;
            arguments.extend([
                "--cert".into(),
                text(certificate.path),
                "--key".into(),
                text(certificate.key_path),
            ]);
        }
        Credential::Password => {
            let added = fixture.api.add_password(fixture.entity(role), PASSWORD).await;
            added.expect("the password is added");
            arguments.extend(["-u".into(), fixture.id(role).into(), "-P".into(), PASSWORD.into()]);
        }
    }
    arguments
}

/// A running mosquitto_sub, subscribed, that ends after `count` messages.
pub struct Subscriber {
    child: Child,
    output: Lines,
}

impl Subscriber {
    pub fn start(arguments: &[String], filter: &str, count: usize, extra: &[&str]) -> Self {
        // Without a terminal mosquitto_sub keeps its lines back; stdbuf has them written one by one.
        let mut child = Command::new("stdbuf")
            .args(["-oL", "mosquitto_sub", "-d", "-v", "-W", "60", "-C", &count.to_string(), "-t", filter])
            .args(extra)
            .args(arguments)
            .stdout(Stdio::piped())
            .spawn()
            .expect("mosquitto_sub is installed (tests/run does it)");
        janitor::guard(child.id());
        let output = Lines::collect(child.stdout.take().expect("standard output was asked for"));
        let subscriber = Self { child, output };
        let subscribed = subscriber.output.wait_for(|line| line.starts_with("Subscribed "));
        assert!(subscribed.is_some(), "mosquitto_sub:\n{}", subscriber.output.tail(20));
        subscriber
    }

    fn stop(mut self) -> Lines {
        // Fails only when it has ended already.
        let _ = self.child.kill();
        self.child.wait().expect("it is our child");
        janitor::release(self.child.id());
        self.output
    }

    /// Waits for the end; all messages have come.
    pub fn finish(mut self) -> Lines {
        let status = self.child.wait().expect("it is our child");
        janitor::release(self.child.id());
        assert!(status.success(), "mosquitto_sub: {status}\n{}", self.output.tail(20));
        // The collector may still be reading the last lines.
        self.output.wait_for(|_| false);
        self.output
    }
}

fn publish(arguments: &[String], topic: &str, payload: &str) {
    publish_with(arguments, &["-t", topic, "-m", payload]);
}

/// Publishes with QoS 1, unless `message` says otherwise.
pub fn publish_with(arguments: &[String], message: &[&str]) {
    let output = Command::new("mosquitto_pub")
        .args(["-q", "1"])
        .args(message)
        .args(arguments)
        .output()
        .expect("mosquitto_pub is installed (tests/run does it)");
    assert!(output.status.success(), "mosquitto_pub: {}", String::from_utf8_lossy(&output.stderr));
}

fn exchange(credential: Credential) {
    let (device, registry, events, commands) = run(async {
        let fixture = fixture().await;
        (
            arguments(&fixture, Role::D1, credential).await,
            arguments(&fixture, Role::R, credential).await,
            fixture.expand("$devices/{D1}/events"),
            fixture.expand("$devices/{D1}/commands"),
        )
    });
    let backend = Subscriber::start(&registry, &events, 1, &["-q", "1"]);
    publish(&device, &events, "21.5");
    let expected = format!("{events} 21.5");
    assert!(backend.finish().all().contains(&expected));

    let listener = Subscriber::start(&device, &commands, 1, &["-q", "1"]);
    publish(&registry, &commands, "reboot");
    let expected = format!("{commands} reboot");
    assert!(listener.finish().all().contains(&expected));
}

#[test]
fn mosquitto_by_certificate() {
    exchange(Credential::Certificate);
}

#[test]
fn mosquitto_by_password() {
    exchange(Credential::Password);
}

#[test]
fn mosquitto_reads_a_stored_state_and_subscribes_with_qos_2() {
    let (device, registry, state) = run(async {
        let fixture = fixture().await;
        let device = arguments(&fixture, Role::D1, Credential::Password).await;
        let registry = arguments(&fixture, Role::R, Credential::Password).await;
        (device, registry, fixture.expand("$devices/{D1}/state"))
    });
    publish(&device, &state, "on");
    let backend = Subscriber::start(&registry, &state, 1, &["-q", "2"]);
    let output = backend.finish();
    assert!(output.all().contains(&format!("{state} on")), "{}", output.tail(20));
    assert!(
        output.all().iter().any(|line| line.ends_with("QoS 1") || line.contains(": 1")),
        "granted 1 (U-M3)"
    );
}

#[test]
fn mosquitto_is_told_of_a_refused_subscription_and_a_wrong_password() {
    let (device, foreign) = run(async {
        let fixture = fixture().await;
        let device = arguments(&fixture, Role::D1, Credential::Password).await;
        (device, fixture.expand("$devices/{D2}/commands"))
    });
    let output = Command::new("mosquitto_sub")
        .args(["-W", "5", "-t", &foreign])
        .args(&device)
        .output()
        .expect("mosquitto_sub is installed (tests/run does it)");
    let complaint = String::from_utf8_lossy(&output.stderr);
    assert!(complaint.contains("All subscription requests were denied"), "{complaint}");

    let mut wrong = device;
    *wrong.last_mut().expect("the password is last") = "Wr0ngPasswordForDevice".into();
    let output = Command::new("mosquitto_pub").args(["-t", &foreign, "-m", "x"]).args(&wrong).output();
    let output = output.expect("mosquitto_pub is installed (tests/run does it)");
    let complaint = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && complaint.contains("bad user name or password"), "{complaint}");
}

#[test]
fn mosquitto_keeps_and_clears_a_retained_message() {
    let broker = run(async { arguments(&fixture().await, Role::B, Credential::Password).await });
    publish_with(&broker, &["-r", "-t", "home/lamp", "-m", "on"]);
    publish_with(&broker, &["-r", "-t", "home/door", "-m", "open"]);
    let retained_only = ["-q", "1", "--retained-only"];
    let output = Subscriber::start(&broker, "home/lamp", 1, &retained_only).finish();
    assert!(output.all().contains(&"home/lamp on".to_owned()), "{}", output.tail(20));
    publish_with(&broker, &["-r", "-t", "home/lamp", "-n"]);
    let output = Subscriber::start(&broker, "home/#", 1, &retained_only).finish();
    assert!(output.all().contains(&"home/door open".to_owned()), "{}", output.tail(20));
    assert!(!output.all().iter().any(|line| line.starts_with("home/lamp")), "{}", output.tail(20));
}

/// Regression: echoes of the removals overtook retained messages, and the client stops at the first live message.
#[test]
fn mosquitto_sees_all_retained_messages_while_it_removes_them() {
    const TOPICS: u16 = 1500;
    run(async {
        let fixture = fixture().await;
        let mut publisher = fixture.connect(Role::B).await;
        let message = |packet_identifier| {
            let message = Message::new(&format!("old/{packet_identifier}"), &[b'x'; 200], 1);
            Message { retain: true, packet_identifier, ..message }.encode()
        };
        publisher.send(&(1..=TOPICS).flat_map(message).collect::<Vec<_>>()).await;
        for packet_identifier in 1..=TOPICS {
            assert_eq!(publisher.next().await, Some(Packet::PubAck(packet_identifier)));
        }
        let broker = arguments(&fixture, Role::B, Credential::Password).await;
        let removing = ["-q", "1", "--remove-retained", "--retained-only"];
        let subscriber = Subscriber::start(&broker, "old/#", TOPICS.into(), &removing);
        // The topics come in the order of their names. After the last one it would wait for its timeout.
        let last = subscriber.output.wait_for(|line| line.starts_with("old/999 "));
        let output = subscriber.stop();
        assert!(last.is_some(), "{}", output.tail(5));
        assert_eq!(output.all().iter().filter(|line| line.starts_with("old/")).count(), usize::from(TOPICS));
    });
}
