//! Decides which CA a node uses after it joined a cluster with a CA of its own. Pure.

use bytes::Bytes;
use prost::Message as _;
use rookery_engine::store::AskError;
use rookery_proto::rookery::node::v1::{Answer, Trust, answer};
use zeroize::Zeroizing;

use crate::pki::joint::{self, JointAuthority};

/// The reply of a member.
pub enum TrustReply {
    /// What it shares.
    Trust(Trust),
    /// An older release, which shares nothing.
    Unknown,
    /// No answer for now.
    Silent,
}

impl TrustReply {
    /// Reads an encoded answer.
    pub fn new(answer: Result<Bytes, AskError>) -> Self {
        match answer.map(Answer::decode) {
            Ok(Ok(Answer { answer: Some(answer::Answer::Trust(trust)), .. })) => Self::Trust(trust),
            Ok(Ok(Answer { answer: None, .. })) => Self::Unknown,
            // It could not answer now.
            _ => Self::Silent,
        }
    }
}

/// What a node without a settled CA does.
pub enum TrustDecision {
    /// It asks again.
    Wait,
    /// It keeps the one that it has.
    Keep,
    /// It adopts this one.
    Adopt(JointAuthority),
}

/// What the node knows itself.
pub struct TrustSituation {
    /// Its Raft identifier.
    pub own_id: u64,
    /// Whether it is in its own copy of the member list. Until then there may be members that it does not know.
    pub is_listed: bool,
    /// Whether it still waits for silent members.
    pub is_patient: bool,
    /// The CAs in its `ca.pem`, PEM.
    pub trusted: String,
    /// Whether devices may trust them.
    pub has_clients: bool,
}

impl TrustSituation {
    /// Decides by what the other members said, in the order of their identifiers.
    pub fn decide(&self, replies: &[(u64, TrustReply)]) -> TrustDecision {
        let is_silent = |(_, reply): &(u64, TrustReply)| matches!(reply, TrustReply::Silent);
        let waits_for_silent = self.is_patient && replies.iter().any(is_silent);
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
            // One of the silent members may know the CA that devices trust.
            Some(_) if self.has_clients && waits_for_silent => TrustDecision::Wait,
            Some(trust) => TrustDecision::Adopt(JointAuthority {
                certificate: trust.authorities.clone(),
                key: Zeroizing::new(trust.authority_key.clone()),
            }),
            None if !self.is_listed || waits_for_silent || self.waits_for_its_turn(replies) => {
                TrustDecision::Wait
            }
            None => TrustDecision::Keep,
        }
    }

    /// If several nodes find no CA in the cluster, the first one keeps its own, and the others adopt it.
    fn waits_for_its_turn(&self, replies: &[(u64, TrustReply)]) -> bool {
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
        TrustSituation { own_id: 3, is_listed: true, is_patient: true, trusted, has_clients: false }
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
        let impatient = TrustSituation { is_patient: false, ..third() };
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
