//! From which IP addresses the members call.
//!
//! A member that is known by a name may get another IP address, as a pod does at every start, and DNS caches hand out
//! the old one, or none, for half a minute. But the member calls the others at once, and proves who it is. Where it
//! calls from is only a hint where to dial: every connection still demands the member's own certificate.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use parking_lot::Mutex;
use rookery_proto::rookery::cluster::v1::MemberOrigin;

/// Members that are remembered; further ones are dialled by their names alone.
const ORIGINS_MAX: usize = 256;

/// The IP address from which each member has called last; clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Origins(Arc<Mutex<BTreeMap<u64, IpAddr>>>);

impl Origins {
    /// A node has proved who it is, from this address.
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

    /// Where else to look for a member that advertises `address`.
    pub(crate) fn of(&self, node_id: u64, address: &str) -> Option<SocketAddr> {
        in_place_of_name(address, *self.0.lock().get(&node_id)?)
    }

    /// What a leader passes on. All members call it, while two new ones cannot call each other without this.
    pub(crate) fn to_wire(&self) -> Vec<MemberOrigin> {
        let known = self.0.lock();
        known.iter().map(|(node_id, ip)| MemberOrigin { node_id: *node_id, ip: ip.to_string() }).collect()
    }

    /// Takes what the leader has passed on.
    pub(crate) fn learn(&self, origins: &[MemberOrigin]) {
        for MemberOrigin { node_id, ip } in origins {
            if let Ok(ip) = ip.parse() {
                self.note(*node_id, ip);
            }
        }
    }
}

/// `host:port` with `ip` for its host. `None` if the host is an IP address: the operator has chosen that way to the
/// node, and no cache stands in it.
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
