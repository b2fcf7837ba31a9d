//! Restricts the addresses that outputs may dial, so that a folder's editor cannot reach internal services (SSRF).

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::{Arc, LazyLock};

use ipnet::IpNet;

/// Always forbidden. Clouds serve credentials at link-local addresses, and at the last two entries.
const NEVER: [&str; 9] = [
    "0.0.0.0/8",
    "169.254.0.0/16",
    "224.0.0.0/4",
    "255.255.255.255/32",
    "::/128",
    "fe80::/10",
    "ff00::/8",
    "fd00:ec2::254/128",
    "100.100.100.200/32",
];

/// Private ranges from IANA's special-purpose registries, and the address of Azure's host agent.
const PRIVATE: [&str; 16] = [
    "10.0.0.0/8",
    "100.64.0.0/10",
    "127.0.0.0/8",
    "168.63.129.16/32",
    "172.16.0.0/12",
    "192.0.0.0/24",
    "192.0.2.0/24",
    "192.88.99.0/24",
    "192.168.0.0/16",
    "198.18.0.0/15",
    "198.51.100.0/24",
    "203.0.113.0/24",
    "240.0.0.0/4",
    "2001::/23",
    "2001:db8::/32",
    "3fff::/20",
];

static NEVER_NETWORKS: LazyLock<Vec<IpNet>> = LazyLock::new(|| networks(&NEVER));
static PRIVATE_NETWORKS: LazyLock<Vec<IpNet>> = LazyLock::new(|| networks(&PRIVATE));

fn networks(texts: &[&str]) -> Vec<IpNet> {
    texts.iter().map(|text| text.parse().expect("the constants are networks")).collect()
}

/// Why an address is not dialled.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum OutOfReach {
    #[error(
        "is a link-local, multicast, unspecified or metadata address, which is never allowed as a target"
    )]
    Never,
    #[error("is a private address: only a global admin may name one that is not in outputs.allow_networks")]
    Inner,
}

/// The address policy of one output.
#[derive(Debug, Clone)]
pub struct Reach {
    /// Whether a global administrator has chosen the target.
    pub is_trusted: bool,
    /// `outputs.allow_networks`.
    pub allowed: Arc<[IpNet]>,
}

impl Reach {
    /// Checks an address. Returns whether it may be dialled even if it is the cluster's own.
    pub fn check(&self, address: IpAddr) -> Result<bool, OutOfReach> {
        let meant = meant(address);
        let is_in = |networks: &[IpNet]| networks.iter().any(|it| it.contains(&meant));
        // All public addresses of IPv6 are in 2000::/3.
        let is_unassigned = matches!(meant, IpAddr::V6(it) if it.segments()[0] >> 13 != 1);
        if is_in(&NEVER_NETWORKS) {
            Err(OutOfReach::Never)
        } else if self.is_trusted || is_in(&self.allowed) {
            Ok(true)
        } else if is_in(&PRIVATE_NETWORKS) || is_unassigned {
            Err(OutOfReach::Inner)
        } else {
            Ok(false)
        }
    }
}

/// The IPv4 address embedded in an IPv6 address, or else the address itself.
pub fn meant(address: IpAddr) -> IpAddr {
    let IpAddr::V6(six) = address else { return address };
    let four = |high: u16, low: u16| IpAddr::V4(Ipv4Addr::from(u32::from(high) << 16 | u32::from(low)));
    match six.segments() {
        _ if six == Ipv6Addr::LOCALHOST || six.is_unspecified() => address,
        // Compatible, mapped, translated, NAT64, and 6to4.
        [0, 0, 0, 0, 0, 0 | 0xffff, high, low]
        | [0, 0, 0, 0, 0xffff, 0, high, low]
        | [0x64, 0xff9b, 0, 0, 0, 0, high, low]
        | [0x2002, high, low, ..] => four(high, low),
        _ => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_address_for_an_editor_and_for_an_administrator() {
        let reach =
            |is_trusted| Reach { is_trusted, allowed: networks(&["10.7.0.0/16", "169.254.0.0/16"]).into() };
        let verdicts = |text: &str| [false, true].map(|it| reach(it).check(text.parse().unwrap()));
        for never in [
            "169.254.169.254",
            "::ffff:169.254.169.254",
            "64:ff9b::a9fe:a9fe",
            "0.0.0.0",
            "::",
            "fe80::1",
            "224.0.0.1",
            "ff02::1",
            "fd00:ec2::254",
        ] {
            assert_eq!(verdicts(never), [Err(OutOfReach::Never); 2], "{never}");
        }
        for inner in [
            "127.0.0.1",
            "127.9.9.9",
            "::1",
            "10.8.0.1",
            "172.31.0.1",
            "192.168.1.1",
            "100.64.0.1",
            "fc00::1",
            "fec0::1",
            "::ffff:127.0.0.1",
            "::10.0.0.1",
            "2002:7f00:1::",
            "64:ff9b:1::1",
            "2001::1",
        ] {
            assert_eq!(verdicts(inner), [Err(OutOfReach::Inner), Ok(true)], "{inner}");
        }
        for public in ["8.8.8.8", "172.32.0.1", "2606:4700::1", "64:ff9b::808:808"] {
            assert_eq!(verdicts(public), [Ok(false), Ok(true)], "{public}");
        }
        assert_eq!([verdicts("10.7.1.1"), verdicts("::ffff:10.7.1.1")], [[Ok(true); 2]; 2]);
    }
}
