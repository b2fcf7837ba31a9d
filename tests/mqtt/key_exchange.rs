//! The node takes the key that a client offers first: no second ClientHello, and no slower curve. This guards updates
//! of the TLS library, whose preferences change between versions.

use std::process::{Command, Stdio};

use crate::node;

#[test]
fn the_clients_first_key_exchange_group_is_selected() {
    let address = node().address("mqtts").to_string();
    for (groups, key) in [("X25519:P-256:P-384", "X25519"), ("P-256:X25519:P-384", "prime256v1")] {
        for version in ["-tls1_3", "-tls1_2"] {
            let output = Command::new("openssl")
                .args(["s_client", "-connect", &address, version, "-msg", "-groups", groups])
                .stdin(Stdio::null())
                .output()
                .expect("openssl is installed (Debian package openssl)");
            let said = String::from_utf8_lossy(&output.stdout);
            let chosen = said.lines().find(|line| line.contains("Temp Key"));
            assert!(chosen.is_some_and(|line| line.contains(key)), "{version} {groups}: {chosen:?}");
            assert_eq!(said.matches("ClientHello").count(), 1, "{version} {groups}");
        }
    }
}
