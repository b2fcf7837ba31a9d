//! A pod's node and its hook, `rookery node leave --if-scaled-down`, against a stand-in for the Kubernetes API.

use std::fs;
use std::io::{BufRead as _, BufReader, Read, Write as _};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};
use std::thread;

use rookery_harness::cluster::network::Way;
use rookery_harness::cluster::{Cluster, Options, holds_within};
use rookery_harness::log::Lines;
use rookery_harness::node::{Launch, Node};
use rookery_harness::runtime::WAIT;
use rookery_harness::{certificates, janitor, ops};
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::{ServerConnection, StreamOwned};
use serde_json::{Value, json};

use crate::operators::{call, json};
use crate::rotation::{file_with, node_with_token_file, replace};
use crate::{bare, binary, field, text};

/// Starts an API that answers the first line and the body of each request with a status and a body; with the status 0
/// it hangs up. Returns the variables of the pod `rookery-0`.
fn api(mut answer: impl FnMut(&str, &str) -> (u16, Value) + Send + 'static) -> Vec<(String, String)> {
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("a certificate");
    let account = janitor::new_directory("account-");
    fs::write(account.join("token"), "of the pod").expect("the directory is writable");
    fs::write(account.join("ca.crt"), made.cert.pem()).expect("the directory is writable");
    let key = PrivatePkcs8KeyDer::from(made.signing_key.serialize_der()).into();
    let builder = rookery_tls::peer_server().with_no_client_auth();
    let tls = Arc::new(builder.with_single_cert(vec![made.cert.der().clone()], key).expect("they match"));
    let listener = TcpListener::bind("127.0.0.1:0").expect("there is a port");
    let port = listener.local_addr().expect("it is bound").port();
    thread::spawn(move || {
        for socket in listener.incoming().flatten() {
            let connection = ServerConnection::new(Arc::clone(&tls)).expect("the configuration is valid");
            let mut stream = StreamOwned::new(connection, socket);
            let Some((line, body)) = request(&mut stream) else { continue };
            let (status, body) = answer(&line, &body);
            if status != 0 {
                let body = body.to_string();
                let head = format!("HTTP/1.1 {status} X\r\nRetry-After: 0\r\nContent-Length: {}", body.len());
                // A node that has been ended reads no answer.
                let _ = write!(stream, "{head}\r\n\r\n{body}").and_then(|()| stream.flush());
            }
        }
    });
    let variables = [
        ("ROOKERY_KUBERNETES_ACCOUNT", account.display().to_string()),
        ("POD_NAME", "rookery-0".to_owned()),
        ("POD_NAMESPACE", "iot".to_owned()),
        ("KUBERNETES_SERVICE_HOST", "127.0.0.1".to_owned()),
        ("KUBERNETES_SERVICE_PORT", port.to_string()),
    ];
    variables.map(|(name, value)| (name.to_owned(), value)).to_vec()
}

fn request(stream: impl Read) -> Option<(String, String)> {
    let mut stream = BufReader::new(stream);
    let head: Vec<_> =
        (&mut stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = String::new();
    stream.take(length.unwrap_or(0)).read_to_string(&mut body).ok()?;
    Some((head.into_iter().next()?, body))
}

/// The hook of a pod whose set is to have this many replicas.
fn hook(node: &Node, replicas: u32, statuses: &'static [u16]) -> Command {
    let mut statuses = statuses.iter();
    let mut command = bare(&["node", "leave", "--if-scaled-down", "--timeout", "120"]);
    command
        .env("ROOKERY_ENDPOINT", node.address("api").to_string())
        .env("ROOKERY_DATA_DIR", node.data_directory())
        .envs(api(move |_, _| (*statuses.next().unwrap_or(&0), json!({"spec": {"replicas": replicas}}))));
    command
}

/// Runs a hook that must succeed, and returns what it has said.
fn said_by(hook: &mut Command) -> String {
    let output = hook.output().expect("the program starts");
    assert!(output.status.success(), "{}", text(&output.stderr));
    text(&output.stderr)
}

#[test]
fn a_busy_api_is_asked_again_and_one_that_refuses_is_not() {
    // After one 429 a surplus node stayed a member, and the message blamed permissions.
    let node = Node::start(binary());
    let said = said_by(&mut hook(&node, 1, &[429, 503, 0, 200]));
    assert_eq!(said.matches("asking again").count(), 3, "{said}");
    assert!(!said.contains("account") && !said.contains("; the node stays"), "{said}");
    let said = said_by(&mut hook(&node, 1, &[403]));
    assert!(
        said.contains("check that the pod's service account") && !said.contains("asking again"),
        "{said}"
    );
    node.wait_for_log(
        |line| line.contains("check that the pod's service account"),
        "what the hook has found",
    );
}

/// A hook that met a renewed token failed at once, and its pod stayed a voter.
#[test]
fn a_hook_waits_until_its_node_has_the_renewed_token() {
    let (of_node, of_hook) =
        (file_with("the-token-that-came-first"), file_with("the-token-that-came-second"));
    let node = node_with_token_file(&of_node);
    let mut hook = hook(&node, 1, &[200]);
    let mut hook = hook.env("ROOKERY_TOKEN_FILE", of_hook).stderr(Stdio::piped()).spawn().expect("it starts");
    let said = Lines::collect(hook.stderr.take().expect("standard error was asked for"));
    let refused = said.wait_for(|line| line.contains("UNAUTHENTICATED") && line.contains("trying again"));
    replace(&of_node, "the-token-that-came-second");
    assert!(hook.wait().expect("it ends").success() && refused.is_some(), "{}", said.tail(20));
    node.wait_for_log(|line| line.contains("is drained and stays a member"), "the hook's last word");
}

/// A pod was held for minutes, and nothing said why. Edge nodes that were scaled to zero stayed members.
#[test]
fn an_edge_node_leaves_with_its_set_and_a_held_voter_logs_what_it_waits_for() {
    let cluster = Cluster::start(binary(), Options::three(Way::Proxy));
    let edge = cluster.add(&["--join", &cluster.network().advertised(0)]);
    cluster.wait_until_ready(edge);
    let mut of_edge = hook(&cluster.node(edge), 0, &[200]);
    said_by(of_edge.env("ROOKERY_TOKEN_FILE", cluster.token_path()).env("ROOKERY_CLUSTER__VOTE", "false"));
    cluster
        .wait_until("the edge node is no member", || cluster.status(0).is_ok_and(|it| it.nodes.len() == 3));

    cluster.kill(2);
    let mut held = hook(&cluster.node(0), 3, &[200]);
    let held = held.env("ROOKERY_TOKEN_FILE", cluster.token_path()).stderr(Stdio::null());
    let mut held = held.spawn().expect("it starts");
    let reason = cluster.node(0).log().wait_for(|line| line.contains("n1 is waiting for another voter"));
    cluster.restart(2);
    assert!(
        held.wait().expect("it ends").success() && reason.is_some(),
        "{}",
        cluster.node(0).log().tail(20)
    );
}

/// After a lost volume a single pod founded a second cluster beside the one of the stopped pods.
#[test]
fn a_node_founds_a_cluster_only_while_kubernetes_knows_none() {
    let state = Arc::new(Mutex::new((403, json!({"kind": "ConfigMap"}))));
    let of_api = Arc::clone(&state);
    let mut variables = api(move |line, body| {
        assert!(line.contains(" /api/v1/namespaces/iot/configmaps/record "), "{line}");
        let mut state = of_api.lock().expect("nobody has panicked");
        if line.starts_with("PATCH") {
            state.1["data"] = serde_json::from_str::<Value>(body).expect("a patch")["data"].take();
        }
        state.clone()
    });
    variables.push(("ROOKERY_CLUSTER__KUBERNETES_RECORD".to_owned(), "record/id".to_owned()));
    let secret = file_with("the secret of the deployment").display().to_string();
    // Each pod joins itself alone, as the only one of its set does.
    let pod = |ip: &str, name: &str, join: Option<&Node>| {
        let own = TcpListener::bind((ip, 0)).and_then(|it| it.local_addr()).expect("a free port").to_string();
        let join = join.map_or(own.clone(), |node| node.address("peer").to_string());
        let mut launch = Launch::new(Path::new(binary()), &janitor::new_directory("pod-"));
        let flags = ["--node-name", name, "--peer", &own, "--join", &join, "--expect-voters", "1"];
        launch.arguments =
            flags.into_iter().chain(["--join-secret-file", &secret]).map(str::to_owned).collect();
        launch.environment.clone_from(&variables);
        Node::launch(launch)
    };
    let serves = |node: &Node| holds_within(WAIT, || ops::get(node, "/readyz").0 == 200);

    let first = pod("127.0.0.21", "first", None);
    first.wait_for_log(|line| line.contains("founds no cluster") && line.contains("403"), "the refusal");
    state.lock().expect("nobody has panicked").0 = 200;
    first.wait_for_log(|line| line.contains("is on record in Kubernetes"), "the record");
    assert!(serves(&first) && holds_within(WAIT, || call(&first, &["cluster", "status"]).status.success()));
    let cluster_id = field(&json(&first, &["cluster", "status"]), "cluster_id");
    assert_eq!(state.lock().expect("nobody has panicked").1["data"], json!({"id": cluster_id}));

    let emptied = pod("127.0.0.22", "emptied", None);
    emptied
        .wait_for_log(|line| line.contains("founds no cluster") && line.contains(&cluster_id), "the cluster");
    let (status, checks) = ops::get(&emptied, "/readyz");
    assert!(status == 503 && checks.contains("founds no cluster"), "{checks}");
    state.lock().expect("nobody has panicked").0 = 503;
    assert!(serves(&pod("127.0.0.23", "joining", Some(&first))), "joining needs no answer of Kubernetes");
}

/// Regression: `doctor` advised a file mode that Kubernetes resets on start, and reported a missing certificate.
#[test]
fn the_doctor_in_a_pod_finds_no_fault_with_its_volume() {
    let directory = janitor::new_directory("pod-");
    let path = |name: &str| directory.join(name).display().to_string();
    certificates::issue_for_server(&directory);
    let flags = ["--tls-cert", &path("server.pem"), "--tls-key", &path("server.key")];
    let node = Node::start_in(binary(), &directory.join("data"), &flags);
    let findings = |mode| {
        fs::set_permissions(node.data_directory(), fs::Permissions::from_mode(mode)).expect("it is ours");
        let doctor = bare(&["doctor"]).env("ROOKERY_DATA_DIR", node.data_directory()).output();
        text(&doctor.expect("the program starts").stdout)
    };
    let said = findings(0o2775);
    assert!(said.contains("is a volume") && !said.contains("chmod") && !said.contains("none yet"), "{said}");
    assert!(findings(0o775).contains("chmod 700"));
}
