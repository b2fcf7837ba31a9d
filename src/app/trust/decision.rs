//! Pure logic that decides whether a node keeps its own CA or adopts the CA of the cluster that it has joined.

use bytes::Bytes;
use prost::Message as _;
use rookery_engine::store::AskError;
use rookery_proto::rookery::node::v1::{Answer, Trust, answer};
use zeroize::Zeroizing;

use crate::pki::joint::{self, JointAuthority};
use crate::pki::server_key::ServerKey;

/// A member's response to a request for its CA and admin token.
pub enum TrustReply {
    /// The member's CA and token, as far as they were requested.
    Trust(Trust),
    /// The member runs an older release, which does not support the request.
    Unknown,
    /// The member did not respond, or returned an error.
    Silent,
}

impl TrustReply {
    /// Decodes a response.
    pub fn new(answer: Result<Bytes, AskError>) -> Self {
        match answer.map(Answer::decode) {
            Ok(Ok(Answer { answer: Some(answer::Answer::Trust(trust)), .. })) => Self::Trust(trust),
            Ok(Ok(Answer { answer: None, .. })) => Self::Unknown,
            _ => Self::Silent,
        }
    }
}

/// The next step for a node whose CA is still provisional.
pub enum TrustDecision {
    /// Ask the members again.
    Wait,
    /// Keep the node's own CA.
    Keep,
    /// Adopt this CA.
    Adopt(JointAuthority),
}

/// The local inputs to the decision.
pub struct TrustSituation {
    /// This node's Raft ID.
    pub own_id: u64,
    /// Whether this node is in its own copy of the member list. Until then the list may be incomplete.
    pub is_listed: bool,
    /// Whether the node is still waiting for unresponsive members.
    pub waits_for_unresponsive: bool,
    /// The CAs in the node's `ca.pem`, as PEM.
    pub trusted: String,
    /// Whether devices may already trust those CAs.
    pub has_clients: bool,
}

impl TrustSituation {
    /// Decides from the other members' responses, which are ordered by node ID.
    pub fn decide(&self, replies: &[(u64, TrustReply)]) -> TrustDecision {
        let is_silent = |(_, reply): &(u64, TrustReply)| matches!(reply, TrustReply::Silent);
        let waits_for_silent = self.waits_for_unresponsive && replies.iter().any(is_silent);
        let authorities = || {
            replies.iter().filter_map(|(_, reply)| match reply {
                TrustReply::Trust(trust) if !trust.authority_key.is_empty() => Some(trust),
                _ => None,
            })
        };
        if authorities().any(|trust| joint::overlap(&trust.authorities, &self.trusted)) {
            return TrustDecision::Keep;
        }
        match authorities().next() {
            // An unresponsive member may have the CA that this node's devices trust.
            Some(_) if self.has_clients && waits_for_silent => TrustDecision::Wait,
            Some(trust) => TrustDecision::Adopt(JointAuthority {
                certificate: trust.authorities.clone(),
                key: Zeroizing::new(trust.authority_key.clone()),
                server_key: ServerKey::from_pem(&trust.server_key),
            }),
            None if !self.is_listed || waits_for_silent || self.waits_for_lower_id(replies) => {
                TrustDecision::Wait
            }
            None => TrustDecision::Keep,
        }
    }

    /// If several nodes find no CA in the cluster, the node with the lowest ID keeps its own, and the others adopt it.
    fn waits_for_lower_id(&self, replies: &[(u64, TrustReply)]) -> bool {
        let is_before = |(node_id, reply): &(u64, TrustReply)| {
            *node_id < self.own_id && matches!(reply, TrustReply::Trust(Trust { unsettled: true, .. }))
        };
        replies.iter().any(is_before)
    }
}

#[cfg(test)]
mod tests {
    use rookery_engine::input::pem;

    use super::*;

    fn authority(name: &str) -> String {
        pem::encode(pem::CERTIFICATE, name.as_bytes())
    }

    fn settled(name: &str) -> TrustReply {
        TrustReply::Trust(Trust {
            authorities: authority(name),
            authority_key: name.to_owned(),
            ..Trust::default()
        })
    }

    fn unsettled() -> TrustReply {
        TrustReply::Trust(Trust { unsettled: true, ..Trust::default() })
    }

    fn third() -> TrustSituation {
        let trusted = authority("own");
        TrustSituation {
            own_id: 3,
            is_listed: true,
            waits_for_unresponsive: true,
            trusted,
            has_clients: false,
        }
    }

    fn takes(situation: &TrustSituation, replies: &[(u64, TrustReply)]) -> String {
        match situation.decide(replies) {
            TrustDecision::Wait => "waits".to_owned(),
            TrustDecision::Keep => "keeps".to_owned(),
            TrustDecision::Adopt(authority) => authority.key.to_string(),
        }
    }

    #[test]
    fn the_first_member_with_a_ca_gives_it() {
        assert_eq!(takes(&third(), &[(1, TrustReply::Silent), (2, settled("b")), (4, settled("d"))]), "b");
        assert_eq!(takes(&third(), &[(1, unsettled()), (2, TrustReply::Unknown)]), "waits");
        assert_eq!(takes(&third(), &[(4, unsettled())]), "keeps", "the others wait for this one");
    }

    #[test]
    fn among_older_releases_each_node_has_its_own() {
        let unknown = || TrustReply::new(Ok(Bytes::new()));
        assert_eq!(takes(&third(), &[(1, unknown()), (2, unknown())]), "keeps");
        assert_eq!(takes(&third(), &[(1, unknown()), (2, TrustReply::Silent)]), "waits");
        let impatient = TrustSituation { waits_for_unresponsive: false, ..third() };
        assert_eq!(takes(&impatient, &[(1, unknown()), (2, TrustReply::Silent)]), "keeps");
        let new = TrustSituation { is_listed: false, ..third() };
        assert_eq!(takes(&new, &[(1, unknown())]), "waits", "it has not read of the other members yet");
    }

    #[test]
    fn a_ca_that_the_cluster_knows_stays() {
        let used = TrustSituation { has_clients: true, ..third() };
        assert_eq!(takes(&used, &[(1, settled("a")), (2, TrustReply::Silent)]), "waits");
        assert_eq!(takes(&used, &[(1, settled("a")), (2, settled("b"))]), "a");
        let knows = Trust {
            authorities: authority("b") + &authority("own"),
            authority_key: "b".to_owned(),
            ..Trust::default()
        };
        assert_eq!(takes(&used, &[(1, settled("a")), (2, TrustReply::Trust(knows))]), "keeps");
    }
}
