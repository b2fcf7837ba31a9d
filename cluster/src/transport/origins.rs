//! Tracks the members' source IP addresses, as a fallback for stale DNS.
//!
//! A member with a host name may change its IP address, as a pod does at every start. DNS caches then return the old
//! address, or none, for half a minute. But the member connects to its peers and authenticates immediately, which
//! reveals the new address. This is only a hint: every connection still requires the member's certificate.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use parking_lot::Mutex;
use rookery_proto::rookery::cluster::v1::MemberOrigin;

/// The maximum number of tracked members. Any others are dialled only by name.
const ORIGINS_MAX: usize = 256;

/// The latest source IP address of each member. Clones share the map.
#[derive(Debug, Clone, Default)]
pub(crate) struct Origins(Arc<Mutex<BTreeMap<u64, IpAddr>>>);

impl Origins {
    /// Records the source address of an authenticated node.
    pub(crate) fn note(&self, node_id: u64, ip: IpAddr) {
        let mut known = self.0.lock();
        if known.len() < ORIGINS_MAX || known.contains_key(&node_id) {
            known.insert(node_id, ip.to_canonical());
        }
    }

    /// Forgets nodes that were removed.
    pub(crate) fn forget(&self, removed: &BTreeSet<u64>) {
        self.0.lock().retain(|node_id, _| !removed.contains(node_id));
    }

    /// The fallback address for a member that advertises `address`.
    pub(crate) fn of(&self, node_id: u64, address: &str) -> Option<SocketAddr> {
        in_place_of_name(address, *self.0.lock().get(&node_id)?)
    }

    /// Encodes the addresses for the leader to distribute. All members connect to the leader, but two members that both
    /// have new addresses could not otherwise find each other.
    pub(crate) fn to_wire(&self) -> Vec<MemberOrigin> {
        let known = self.0.lock();
        known.iter().map(|(node_id, ip)| MemberOrigin { node_id: *node_id, ip: ip.to_string() }).collect()
    }

    /// Records the addresses that the leader has sent.
    pub(crate) fn learn(&self, origins: &[MemberOrigin]) {
        for MemberOrigin { node_id, ip } in origins {
            if let Ok(ip) = ip.parse() {
                self.note(*node_id, ip);
            }
        }
    }
}

/// Replaces the host in `host:port` with `ip`. `None` if the host is already an IP address: the operator chose it
/// explicitly, and DNS is not involved.
pub(crate) fn in_place_of_name(address: &str, ip: IpAddr) -> Option<SocketAddr> {
    let port = address.rsplit_once(':')?.1.parse().ok()?;
    address.parse::<SocketAddr>().is_err().then(|| SocketAddr::new(ip.to_canonical(), port))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_name_is_replaced_and_a_removed_node_is_forgotten() {
        let origins = Origins::default();
        origins.note(2, "::ffff:10.0.0.7".parse().unwrap());
        assert_eq!(origins.of(2, "n2:8550"), "10.0.0.7:8550".parse().ok());
        assert_eq!([origins.of(2, "10.0.0.2:8550"), origins.of(2, "[::1]:8550")], [None, None]);
        origins.forget(&BTreeSet::from([2]));
        assert_eq!(origins.of(2, "n2:8550"), None);
    }
}
