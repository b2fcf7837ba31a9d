//! `rookery node leave --if-scaled-down` against a stand-in for the Kubernetes API.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::sync::Arc;
use std::thread;

use rookery_harness::janitor;
use rookery_harness::node::Node;
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};

use crate::{BINARY, bare, text};

/// Runs the hook of the pod `rookery-0` against an API that answers with each of these statuses once; with 0 it hangs
/// up. Returns what the hook has said.
fn pod_ends(node: &Node, statuses: &'static [u16]) -> String {
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("a certificate");
    let account = janitor::new_directory("account-");
    fs::write(account.join("token"), "of the pod").expect("the directory is writable");
    fs::write(account.join("ca.crt"), made.cert.pem()).expect("the directory is writable");
    let key = PrivatePkcs8KeyDer::from(made.signing_key.serialize_der()).into();
    let builder = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
    let builder =
        builder.with_safe_default_protocol_versions().expect("there are some").with_no_client_auth();
    let tls = Arc::new(builder.with_single_cert(vec![made.cert.der().clone()], key).expect("they match"));
    let listener = TcpListener::bind("127.0.0.1:0").expect("there is a port");
    let port = listener.local_addr().expect("it is bound").port();
    thread::spawn(move || {
        for (status, socket) in statuses.iter().zip(listener.incoming()) {
            let connection = ServerConnection::new(Arc::clone(&tls)).expect("the configuration is valid");
            let mut stream = StreamOwned::new(connection, socket.expect("the hook connects"));
            BufReader::new(&mut stream).lines().find(|line| line.as_ref().expect("a request").is_empty());
            if *status != 0 {
                let body = r#"{"spec":{"replicas":1}}"#;
                let head = format!("HTTP/1.1 {status} X\r\nRetry-After: 0\r\nContent-Length: {}", body.len());
                write!(stream, "{head}\r\n\r\n{body}").and_then(|()| stream.flush()).expect("the hook reads");
            }
        }
    });
    let mut command = bare(&["node", "leave", "--if-scaled-down", "--timeout", "120"]);
    command
        .env("ROOKERY_ENDPOINT", node.address("api").to_string())
        .env("ROOKERY_DATA_DIR", node.data_directory())
        .env("ROOKERY_KUBERNETES_ACCOUNT", &account)
        .envs([("POD_NAME", "rookery-0"), ("POD_NAMESPACE", "iot"), ("KUBERNETES_SERVICE_HOST", "127.0.0.1")])
        .env("KUBERNETES_SERVICE_PORT", port.to_string());
    let output = command.output().expect("the program starts");
    assert!(output.status.success(), "{}", text(&output.stderr));
    text(&output.stderr)
}

#[test]
fn a_busy_api_is_asked_again_and_one_that_refuses_is_not() {
    // After one 429 a surplus node stayed a member, and the message blamed permissions.
    let node = Node::start(BINARY);
    let said = pod_ends(&node, &[429, 503, 0, 200]);
    assert_eq!(said.matches("asking again").count(), 3, "{said}");
    assert!(!said.contains("account") && !said.contains("; the node stays"), "{said}");
    let said = pod_ends(&node, &[403]);
    assert!(said.contains("may the pod's account") && !said.contains("asking again"), "{said}");
}
