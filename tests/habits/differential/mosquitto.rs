//! A Mosquitto process with its default settings.

use std::{
    fs,
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream},
    process::{Child, Command, Stdio},
};

use rookery_harness::{cluster::holds_within, janitor, runtime::WAIT};

/// Other tests never listen on this address, so the port stays free until Mosquitto binds it.
const HOST: Ipv4Addr = Ipv4Addr::new(127, 0, 3, 1);

/// Killed when dropped.
pub struct Mosquitto {
    pub address: SocketAddr,
    child: Child,
}

impl Mosquitto {
    pub fn start() -> Self {
        let address = TcpListener::bind((HOST, 0)).and_then(|it| it.local_addr()).expect("a port is free");
        let path = janitor::new_directory("mosquitto-").join("mosquitto.conf");
        let settings =
            format!("listener {} {HOST}\nallow_anonymous true\nset_tcp_nodelay true\n", address.port());
        fs::write(&path, settings).expect("the directory is writable");
        let child = Command::new("mosquitto").arg("-c").arg(&path).stderr(Stdio::null()).spawn();
        let mosquitto = Self { address, child: child.expect("mosquitto is installed") };
        janitor::guard(mosquitto.child.id());
        assert!(holds_within(WAIT, || TcpStream::connect(address).is_ok()), "Mosquitto does not listen");
        mosquitto
    }
}

impl Drop for Mosquitto {
    fn drop(&mut self) {
        // Both fail only if the process has already ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
        janitor::release(self.child.id());
    }
}
