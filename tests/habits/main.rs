//! Clients that were developed against a broker that answers at once, on nodes whose disks and networks take time.
//!
//! The [`differential`] test compares Rookery with Mosquitto on generated scripts. [`impatient`] and [`waking`] have
//! single cases. All use a [`connection`] that sends and reads exactly what the test says. [`quiet_closes`] checks
//! which disconnects wait for the next log entry, and [`bursts`] and [`remainders`] the backpressure for stored
//! messages.

mod bursts;
mod connection;
mod differential;
mod impatient;
mod quiet_closes;
mod remainders;
mod waking;

use rookery_harness::{
    api::{Api, Entity},
    fixture::PASSWORD,
    janitor,
    machine::Machine,
    node::{Launch, Node},
    packet::Connect,
    paths::binary,
};

/// A single node, and the machine that can slow its disk down.
fn node_on_machine() -> (Node, Machine) {
    let machine = Machine::healthy();
    let mut launch = Launch::new(binary().as_ref(), &janitor::new_directory("node-"));
    launch.environment.extend(machine.environment());
    (Node::launch(launch), machine)
}

/// A broker namespace with [`PASSWORD`].
async fn create_broker(api: &Api) -> Entity {
    let broker = api.create_broker().await.expect("a broker is created");
    api.add_password(&broker, PASSWORD).await.expect("a password is added");
    broker
}

fn login(entity: &Entity, client_id: &str) -> Connect {
    Connect::new(client_id).login(entity.id(), PASSWORD).keep_alive_s(0)
}
