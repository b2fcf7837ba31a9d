//! Unit tests for the individual rules in `grants`.

use std::collections::BTreeSet;
use std::time::Duration;

use super::grants::{
    AppliedState, Eviction, GrantSettings, Grants, LeadershipStart, LeaseRefusal, LeaseRequest, LeaseResponse,
};
use crate::entries::command::{
    EvictionReason, RegisterNode, SetFormat, SetLease, SystemChange, SystemCommand,
};
use crate::entries::nodes::Nodes;
use crate::interface::formats::Formats;

const SECOND: u64 = 1_000_000_000;
const START: u64 = 100 * SECOND;

/// Nodes 1, 2 and 3 are registered by the entries 1, 2 and 3. Node 1 leads in term 7.
struct Leader {
    grants: Grants,
    nodes: Nodes,
    echoes: [u64; 4],
}

impl Leader {
    fn new(log_end: u64) -> Leader {
        let mut nodes = Nodes::default();
        for node_id in 1..=3 {
            let register = RegisterNode { node_id, incarnation: 1, after_epoch: 0 };
            nodes.apply(node_id, &SystemCommand { change: Some(SystemChange::Register(register)) });
        }
        let mut grants = Grants::new(GrantSettings::new(1, Duration::from_secs(5)));
        grants.lead(
            LeadershipStart { term: 7, generation: 1, log_end, clock_base: 12345, is_elected: true },
            START,
        );
        Leader { grants, nodes, echoes: [0; 4] }
    }

    fn refresh(&mut self, applied_index: u64, is_own_entry: bool, now: u64) {
        let voters = [BTreeSet::from([1, 2, 3])];
        let applied_state = AppliedState {
            applied_index,
            is_own_entry,
            nodes: &self.nodes,
            voters: &voters,
            voters_since: 0,
        };
        self.grants.refresh(&applied_state, now);
    }

    fn ask(&mut self, node_id: u64, epoch: u64, now: u64) -> LeaseResponse {
        let echo = self.echoes[node_id as usize];
        let request = LeaseRequest { node_id, term: 7, incarnation: 1, epoch, echo, ..any_request() };
        let answer = self.grants.renew(request, now);
        self.echoes[node_id as usize] = answer.clock;
        answer
    }
}

/// The request of a node that writes the first format.
fn any_request() -> LeaseRequest {
    LeaseRequest { formats: Formats::announced(1, 1), ..LeaseRequest::default() }
}

#[test]
fn a_leader_first_applies_what_its_log_held() {
    let mut leader = Leader::new(10);
    for (applied_index, is_own_entry) in [(9, true), (10, false)] {
        leader.refresh(applied_index, is_own_entry, START);
        assert_eq!(leader.ask(2, 2, START).granted, Err(LeaseRefusal::NotReady));
    }
    leader.refresh(11, true, START);
    assert!(leader.ask(2, 2, START).granted.is_ok());
}

#[test]
fn a_lease_counts_from_the_last_sign_of_a_quorum() {
    let mut leader = Leader::new(3);
    leader.refresh(4, true, START);
    assert_eq!(leader.ask(2, 2, START).granted, Err(LeaseRefusal::NoQuorum), "it has proved nothing yet");
    let later = START + SECOND;
    leader.refresh(4, true, later);
    assert_eq!(leader.ask(2, 2, later).granted, Ok(4 * SECOND), "it was there a second ago");
    assert_eq!(leader.ask(1, 1, later).granted, Ok(4 * SECOND), "the leader has no more itself");
    assert_eq!(leader.ask(3, 2, later).granted, Err(LeaseRefusal::OtherEpoch));
    let request = LeaseRequest { node_id: 2, term: 6, incarnation: 1, epoch: 2, ..any_request() };
    assert_eq!(leader.grants.renew(request, later).granted, Err(LeaseRefusal::OtherTerm));
    let much_later = START + 6 * SECOND;
    leader.refresh(4, true, much_later);
    assert_eq!(
        leader.ask(3, 3, much_later).granted,
        Err(LeaseRefusal::NoQuorum),
        "its echo is the first one's"
    );
    leader.grants.follow();
    assert_eq!(leader.ask(2, 2, much_later).granted, Err(LeaseRefusal::NotLeader));
}

/// Runs with node 2 reporting node 3 as unreachable. Returns node 3's eviction and its delay after the first rejected
/// renewal. With `releases_lease`, node 3 releases its lease. In both cases a delayed older request arrives that
/// resembles a release.
fn until_evicted(releases_lease: bool) -> (Eviction, u64) {
    let mut leader = Leader::new(3);
    let mut refused_at = None;
    for now in (START..).step_by(SECOND as usize / 4) {
        leader.refresh(4, true, now);
        leader.ask(1, 1, now);
        let (echo, before) = (leader.echoes[2], leader.echoes[3]);
        let unreachable = BTreeSet::from([3]);
        let request = LeaseRequest {
            node_id: 2,
            term: 7,
            incarnation: 1,
            epoch: 2,
            echo,
            unreachable,
            ..any_request()
        };
        leader.echoes[2] = leader.grants.renew(request, now).clock;
        let is_refused = matches!(leader.ask(3, 3, now).granted, Err(LeaseRefusal::Evicting(_)));
        assert!(refused_at.is_none() || is_refused, "nothing after the decision");
        if is_refused && refused_at.is_none() {
            refused_at = Some(now);
            let late = LeaseRequest { node_id: 3, term: 7, incarnation: 1, echo: before, ..any_request() };
            leader.grants.renew(late, now);
            if releases_lease {
                leader.ask(3, 0, now);
            }
        }
        if let Some(evicted) = leader.grants.decide(now).first() {
            return (*evicted, now - refused_at.unwrap());
        }
    }
    unreachable!()
}

#[test]
fn a_node_that_releases_its_lease_is_evicted_sooner() {
    let expected = Eviction { node_id: 3, epoch: 3, reason: EvictionReason::Unreachable };
    let (evicted, after) = until_evicted(false);
    assert_eq!(evicted, expected);
    assert!(after >= 5 * SECOND, "its lease has to run out: a request from before the decision says nothing");
    assert_eq!(until_evicted(true), (expected, SECOND), "only the margin");
}

/// The response with the shorter lease may have been lost.
#[test]
fn a_lease_that_was_granted_lasts_although_a_shorter_one_followed() {
    let mut leader = Leader::new(3);
    let mut promised_until = 0;
    for now in (START..START + 12 * SECOND).step_by(SECOND as usize / 10) {
        let applied_index = if now < START + SECOND { 4 } else { 5 };
        if now == START + SECOND {
            let set = SetLease { lease_ms: 1_500, outstanding_ms: 5_000 };
            leader.nodes.apply(5, &SystemCommand { change: Some(SystemChange::SetLease(set)) });
        }
        leader.refresh(applied_index, true, now);
        leader.ask(1, 1, now);
        leader.ask(2, 2, now);
        if now <= START + SECOND {
            promised_until = promised_until.max(leader.ask(3, 3, now).granted.map_or(0, |left| now + left));
        }
        if let Some(evicted) = leader.grants.decide(now).first() {
            assert!(evicted.node_id == 3 && now > promised_until, "{} too early", promised_until - now);
            return;
        }
    }
    panic!("node 3 was never evicted");
}

#[test]
fn a_release_that_cannot_write_the_format_of_the_cluster_gets_no_lease() {
    let mut leader = Leader::new(3);
    let now = START + SECOND;
    for (node_id, moment) in [(1, START), (2, START), (1, now), (2, now)] {
        leader.refresh(4, true, moment);
        leader.ask(node_id, node_id, moment);
    }
    let ask = |leader: &mut Leader, formats| {
        let asked = LeaseRequest {
            node_id: 2,
            term: 7,
            incarnation: 1,
            epoch: 2,
            formats,
            ..LeaseRequest::default()
        };
        leader.refresh(4, true, now);
        let LeaseResponse { granted, may_register, .. } = leader.grants.renew(asked, now);
        (granted.map(drop).map_err(|refusal| refusal.to_string()), may_register)
    };
    let (old, both) = (Formats::announced(1, 1), Formats::announced(1, 2));
    assert_eq!((ask(&mut leader, old), ask(&mut leader, both)), ((Ok(()), true), (Ok(()), true)));
    let nonsense = "the node reported an invalid range of data formats".to_owned();
    assert_eq!(ask(&mut leader, None), (Err(nonsense), false));
    let set = SystemChange::SetFormat(SetFormat { format: 2, lease: None });
    leader.nodes.apply(4, &SystemCommand { change: Some(set) });
    let (refused, may_register) = ask(&mut leader, old);
    assert!(
        refused.is_err_and(|reason| reason.contains("writes format 2, this release writes 1"))
            && !may_register
    );
    assert_eq!(ask(&mut leader, both), (Ok(()), true));
}

/// Regression test: slow progress must not protect a node that keeps falling further behind.
#[test]
fn a_slow_disk_causes_an_eviction_only_if_the_node_cannot_keep_up() {
    let is_evicted = |has_slow_disk, entries_per_second: u64| {
        let mut leader = Leader::new(3);
        (1..20).any(|second| {
            let now = START + second * SECOND;
            leader.refresh(100 * second, true, now);
            leader.ask(2, 2, now);
            let applied_index = entries_per_second * (second - 1);
            let request = LeaseRequest {
                node_id: 3,
                term: 7,
                incarnation: 1,
                epoch: 3,
                applied_index,
                effective_index: applied_index,
                has_slow_disk,
                ..any_request()
            };
            leader.grants.decide(now);
            leader.grants.renew(request, now).granted == Err(LeaseRefusal::Evicting(EvictionReason::Stalled))
        })
    };
    assert!(is_evicted(true, 3));
    assert!(!is_evicted(true, 100));
    assert!(!is_evicted(false, 3));
}
