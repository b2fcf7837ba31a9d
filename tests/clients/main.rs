//! Third-party clients over TLS, with certificates and passwords: the Mosquitto tools, Python and JavaScript libraries,
//! and the Yandex IoT Core SDK and samples. Also tests the demo.

mod cluster_demo;
mod demo;
mod exchange;
mod groups;
mod mosquitto;
mod paho_c;
mod persistence;
mod python;
mod samples;
mod version_5;

use std::sync::OnceLock;

use rookery_harness::paths::binary;
use rookery_harness::{fixture::Fixture, node::Node};

fn node() -> &'static Node {
    static NODE: OnceLock<Node> = OnceLock::new();
    NODE.get_or_init(|| Node::start(binary()))
}

async fn fixture() -> Fixture<'static> {
    Fixture::create(node()).await
}
