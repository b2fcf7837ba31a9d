//! The names and addresses under which clients reach the server.

use std::collections::BTreeSet;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Maximum local addresses in a certificate. Some machines have thousands, and clients may have little memory.
const OWN_ADDRESSES_MAX: usize = 64;

/// The normalized names and addresses that a generated certificate must cover.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServerNames(pub(super) Vec<String>);

impl ServerNames {
    /// `localhost`, `127.0.0.1`, `::1`, the host name and the addresses of the machine as far as they are known, and
    /// the configured names (DNS names or IP addresses).
    pub fn new(configured: &[String]) -> Self {
        let mut names: Vec<String> = ["localhost", "127.0.0.1", "::1"].map(str::to_owned).to_vec();
        names.extend(host_name());
        names.extend(own_addresses().iter().map(IpAddr::to_string));
        names.extend(configured.iter().map(|name| as_in_certificates(name)));
        let mut seen = BTreeSet::new();
        names.retain(|name| !name.is_empty() && seen.insert(name.clone()));
        Self(names)
    }
}

/// Normalizes a name to lower case, and an IP address to its canonical form.
fn as_in_certificates(name: &str) -> String {
    let name = name.trim().to_ascii_lowercase();
    name.parse::<IpAddr>().map_or(name, |address| address.to_string())
}

/// The machine's host name, if it is valid in a certificate.
pub fn host_name() -> Option<String> {
    let name = fs::read_to_string("/proc/sys/kernel/hostname").ok()?;
    let name = name.trim().to_ascii_lowercase();
    let plausible = !name.is_empty()
        && name.len() <= 253
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'.');
    plausible.then_some(name)
}

/// The addresses at which other machines can reach this one. Empty on systems without `/proc/net`.
fn own_addresses() -> Vec<IpAddr> {
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    let v4 = local_v4(&read("/proc/net/fib_trie")).into_iter().map(IpAddr::from);
    let v6 = local_v6(&read("/proc/net/if_inet6")).into_iter().map(IpAddr::from);
    v4.chain(v6).take(OWN_ADDRESSES_MAX).collect()
}

/// The local addresses in `/proc/net/fib_trie`. Each is followed by the line `/32 host LOCAL`.
fn local_v4(table: &str) -> BTreeSet<Ipv4Addr> {
    let mut address = None;
    let mut found = BTreeSet::new();
    for line in table.lines().map(str::trim) {
        match line.strip_prefix("|-- ") {
            Some(text) => address = text.parse::<Ipv4Addr>().ok(),
            None if line == "/32 host LOCAL" => found.extend(address),
            None => {}
        }
    }
    found.retain(|address| !address.is_loopback() && !address.is_link_local());
    found
}

/// The global addresses of interfaces, without temporary (privacy), tentative, failed and deprecated ones.
fn local_v6(table: &str) -> BTreeSet<Ipv6Addr> {
    const GLOBAL: &str = "00";
    const TEMPORARY_TENTATIVE_FAILED_OR_DEPRECATED: u32 = 0x01 | 0x40 | 0x08 | 0x20;
    let address = |line: &str| {
        let fields: Vec<&str> = line.split_ascii_whitespace().collect();
        let &[digits, _interface, _prefix, GLOBAL, flags, ..] = fields.as_slice() else { return None };
        let flags = u32::from_str_radix(flags, 16).ok()?;
        let bits = u128::from_str_radix(digits, 16).ok()?;
        (flags & TEMPORARY_TENTATIVE_FAILED_OR_DEPRECATED == 0).then(|| Ipv6Addr::from(bits))
    };
    table.lines().filter_map(address).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernel_tells_the_addresses_of_the_machine() {
        let table = "Main:\n  +-- 0.0.0.0/0 3 0 5\n     |-- 0.0.0.0\n        /0 universe UNICAST\n     |-- 10.0.0.0\n        /24 link UNICAST\n\
                     Local:\n     |-- 10.0.0.7\n        /32 host LOCAL\n     |-- 10.0.0.255\n        /32 link BROADCAST\n\
                     \n     |-- 127.0.0.1\n        /32 host LOCAL\n     |-- 169.254.3.4\n        /32 host LOCAL\n";
        assert_eq!(local_v4(table), BTreeSet::from([Ipv4Addr::new(10, 0, 0, 7)]));
        let table = "00000000000000000000000000000001 01 80 10 80       lo\n\
                     fe800000000000000000000000000001 02 40 20 80     eth0\n\
                     20010db8000000000000000000000007 02 40 00 00     eth0\n\
                     20010db80000000000000000000000ff 02 40 00 01     eth0\n";
        assert_eq!(local_v6(table), BTreeSet::from(["2001:db8::7".parse().unwrap()]));
        assert!(local_v4("").is_empty() && local_v6("nonsense\n").is_empty());
    }
}
