//! Decides whether a node with an empty data directory bootstraps ("founds") a cluster, joins one or waits. Does no
//! I/O.
//!
//! A second bootstrap would cause a split brain, so three conditions must hold: the expected number of nodes respond,
//! none belongs to a cluster, and all see exactly the same set of nodes. The node with the lowest name then bootstraps,
//! and the others discover the cluster when they next poll it. A discovered node stays in the set for the lifetime of
//! this process, because it may have bootstrapped before it became unreachable. A node that finds a member of an
//! existing cluster joins that cluster instead.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

/// Maximum number of tracked candidates, which are nodes without a cluster. Further ones are ignored.
const CANDIDATES_MAX: usize = 16;
/// Maximum number of addresses polled per round. Further ones are ignored.
const ADDRESSES_MAX: usize = 32;
/// How long a hello response stays valid.
pub(crate) const FRESH: Duration = Duration::from_secs(3);
/// Maximum length of a name or address received from another node.
pub(crate) const LABEL_BYTES_MAX: usize = 255;

/// The name and address of a node that has no Raft ID yet. The node with the lowest label bootstraps the cluster.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Label {
    pub(crate) name: String,
    pub(crate) address: String,
}

impl std::fmt::Display for Label {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} at {}", self.name, self.address)
    }
}

/// This node's bootstrap settings.
#[derive(Debug, Clone)]
pub(crate) struct OwnSettings {
    pub(crate) label: Label,
    /// A random ID of this process, by which the node recognizes its own responses.
    pub(crate) instance: Vec<u8>,
    pub(crate) expect_voters: Option<u8>,
    /// The node takes no part in bootstrapping, and does not announce itself as a candidate.
    pub(crate) never_votes: bool,
    /// See [`crate::NodeOptions::rejoin_advice`].
    pub(crate) rejoin_advice: Option<String>,
    /// The configured `join` addresses.
    pub(crate) join: Vec<String>,
}

/// The hello response of a candidate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CandidateInfo {
    pub(crate) label: Label,
    pub(crate) instance: Vec<u8>,
    /// 0 if not configured.
    pub(crate) expect_voters: u32,
    /// The candidates that the node has discovered, including itself.
    pub(crate) sees: BTreeSet<Label>,
}

/// A response to a hello request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum HelloOutcome {
    /// A node without a cluster, perhaps this one.
    Candidate(CandidateInfo),
    /// A member of a cluster.
    Member {
        cluster_id: String,
        /// The members' addresses. The last one belongs to the responding node.
        addresses: Vec<String>,
    },
}

/// The next step for a node without a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum FoundingDecision {
    /// Bootstrap a new cluster.
    Found,
    /// Ask these addresses for admission to the cluster.
    Join { cluster_id: String, addresses: Vec<String> },
    /// Poll again. The text explains what this node is waiting for.
    Wait(String),
}

/// The candidates and clusters discovered so far.
pub(crate) struct DiscoveryState {
    me: OwnSettings,
    addresses: BTreeSet<String>,
    /// Each candidate's last response and its time, by advertised address.
    seen: BTreeMap<String, (CandidateInfo, Instant)>,
    clusters: BTreeMap<String, BTreeSet<String>>,
    /// The `join` addresses that have responded.
    answered: BTreeSet<String>,
}

impl DiscoveryState {
    pub(crate) fn new(me: OwnSettings) -> DiscoveryState {
        let addresses = me.join.iter().take(ADDRESSES_MAX).cloned().collect();
        DiscoveryState {
            me,
            addresses,
            seen: BTreeMap::new(),
            clusters: BTreeMap::new(),
            answered: BTreeSet::new(),
        }
    }

    /// The addresses to poll.
    pub(crate) fn addresses(&self) -> Vec<String> {
        self.addresses.iter().cloned().collect()
    }

    /// The nodes without a cluster that this node has seen, itself included.
    pub(crate) fn sees(&self) -> BTreeSet<Label> {
        let others = self.seen.values().map(|(info, _)| info.label.clone());
        others.chain([self.me.label.clone()]).collect()
    }

    /// Adds an address learned from another node, to be polled in the next round.
    pub(crate) fn mention(&mut self, address: &str) {
        let usable = !address.is_empty() && address.len() <= LABEL_BYTES_MAX;
        if usable && address != self.me.label.address && self.addresses.len() < ADDRESSES_MAX {
            self.addresses.insert(address.to_owned());
        }
    }

    /// Records a response from the address `asked`. The caller must have verified its proof of the join secret.
    pub(crate) fn note(&mut self, asked: &str, answer: HelloOutcome, now: Instant) {
        if self.me.join.iter().any(|address| address == asked) {
            self.answered.insert(asked.to_owned());
        }
        match answer {
            HelloOutcome::Candidate(info) if info.instance == self.me.instance => {}
            HelloOutcome::Candidate(info) => self.note_candidate(info, now),
            HelloOutcome::Member { cluster_id, addresses } => {
                let known = self.clusters.entry(cluster_id).or_default();
                for address in std::iter::once(asked.to_owned()).chain(addresses) {
                    if known.len() < ADDRESSES_MAX {
                        known.insert(address);
                    }
                }
            }
        }
    }

    fn note_candidate(&mut self, info: CandidateInfo, now: Instant) {
        for label in &info.sees {
            self.mention(&label.address);
        }
        self.mention(&info.label.address);
        // The same name at a new address is the same node, unless the old address still responds.
        let label = info.label.clone();
        self.seen.retain(|address, (old, at)| {
            let moved = old.label.name == label.name && *address != label.address && !is_fresh(*at, now);
            !moved
        });
        if self.seen.contains_key(&label.address) || self.seen.len() < CANDIDATES_MAX {
            self.seen.insert(label.address, (info, now));
        }
    }

    /// Removes the responding node's addresses from clusters that it has left, for example because its data directory
    /// was wiped. A cluster without addresses is dropped. `asked` must resolve to a single node.
    pub(crate) fn outdate(&mut self, asked: &str, answer: &HelloOutcome) {
        let (current, own) = match answer {
            HelloOutcome::Candidate(info) => (None, Some(&info.label.address)),
            // The last address belongs to the responding node.
            HelloOutcome::Member { cluster_id, addresses } => (Some(cluster_id), addresses.last()),
        };
        for (_, known) in self.clusters.iter_mut().filter(|(cluster_id, _)| Some(*cluster_id) != current) {
            known.retain(|address| address != asked && Some(address) != own);
        }
        self.clusters.retain(|_, known| !known.is_empty());
    }

    /// Chooses the next step from the responses so far.
    pub(crate) fn decide(&self, now: Instant) -> FoundingDecision {
        let mut clusters = self.clusters.iter();
        match (clusters.next(), clusters.next()) {
            (Some((cluster_id, addresses)), None) => {
                let addresses = addresses.iter().cloned().collect();
                return FoundingDecision::Join { cluster_id: cluster_id.clone(), addresses };
            }
            (Some(_), Some(_)) => return FoundingDecision::Wait(self.several_clusters()),
            (None, _) => {}
        }
        match self.me.expect_voters {
            _ if self.me.rejoin_advice.is_some() => FoundingDecision::Wait(format!(
                "no member of a cluster answers at {}, and a rejoining node never bootstraps a cluster",
                self.me.join.join(", ")
            )),
            None | Some(0 | 1) if self.me.join.is_empty() && !self.me.never_votes => FoundingDecision::Found,
            None | Some(0) => FoundingDecision::Wait(format!(
                "no member of a cluster answers at {}; without expected voters this node only joins",
                self.me.join.join(", ")
            )),
            Some(expected) => match self.obstacle(usize::from(expected), now) {
                Some(reason) => FoundingDecision::Wait(reason),
                None => FoundingDecision::Found,
            },
        }
    }

    fn several_clusters(&self) -> String {
        let each = |(cluster_id, addresses): (&String, &BTreeSet<String>)| {
            let addresses: Vec<&str> = addresses.iter().map(String::as_str).collect();
            format!("{cluster_id} ({})", addresses.join(", "))
        };
        let all: Vec<String> = self.clusters.iter().map(each).collect();
        format!(
            "the addresses to join belong to different clusters: {}; list addresses of only one cluster",
            all.join(" and ")
        )
    }

    /// Why this node must not bootstrap yet, if there is a reason.
    fn obstacle(&self, expected: usize, now: Instant) -> Option<String> {
        let everyone = self.sees();
        let ambiguous = self.ambiguous_name().or_else(|| self.other_expectation(expected));
        if ambiguous.is_some() {
            return ambiguous;
        }
        let silent: Vec<&str> = self
            .me
            .join
            .iter()
            .filter(|address| !self.answered.contains(*address))
            .map(String::as_str)
            .collect();
        if everyone.len() < expected || expected == 1 && !silent.is_empty() {
            let silent = if silent.is_empty() {
                String::new()
            } else {
                format!("; no answer from {}", silent.join(", "))
            };
            let known = list(&everyone);
            return Some(format!("{} of {expected} expected nodes found: {known}{silent}", everyone.len()));
        }
        let quiet: BTreeSet<Label> = self
            .seen
            .values()
            .filter(|(_, at)| !is_fresh(*at, now))
            .map(|(old, _)| old.label.clone())
            .collect();
        if !quiet.is_empty() {
            return Some(format!("lost contact with {}", list(&quiet)));
        }
        if let Some((other, _)) = self.seen.values().find(|(other, _)| other.sees != everyone) {
            let missing: BTreeSet<Label> = everyone.difference(&other.sees).cloned().collect();
            let more: BTreeSet<Label> = other.sees.difference(&everyone).cloned().collect();
            return Some(match missing.is_empty() {
                false => format!("{} does not see {} yet", other.label, list(&missing)),
                true => format!("{} sees {}, this node does not yet", other.label, list(&more)),
            });
        }
        let lowest = everyone.first().filter(|lowest| **lowest != self.me.label)?;
        Some(format!("{lowest} has the lowest name and is about to bootstrap the cluster"))
    }

    fn ambiguous_name(&self) -> Option<String> {
        let mut names = BTreeMap::from([(&self.me.label.name, &self.me.label.address)]);
        for (info, _) in self.seen.values() {
            let Label { name, address } = &info.label;
            if address == &self.me.label.address {
                return Some(format!("another node, {name}, advertises the address {address} of this node"));
            }
            if let Some(other) = names.insert(name, address) {
                return Some(format!(
                    "two nodes are called {name}, at {other} and {address}; give each node a name of its own"
                ));
            }
        }
        None
    }

    fn other_expectation(&self, expected: usize) -> Option<String> {
        let differs = |info: &&(CandidateInfo, Instant)| info.0.expect_voters as usize != expected;
        self.seen.values().find(differs).map(|(other, _)| {
            let theirs = match other.expect_voters {
                0 => "is rejoining, or expects no number of".to_owned(),
                number => format!("expects {number}"),
            };
            format!("{} {theirs} voters, this node {expected}; the number must be the same", other.label)
        })
    }
}

fn is_fresh(at: Instant, now: Instant) -> bool {
    now.saturating_duration_since(at) <= FRESH
}

fn list(labels: &BTreeSet<Label>) -> String {
    labels.iter().map(Label::to_string).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn label(name: &str) -> Label {
        Label { name: name.to_owned(), address: format!("{name}:8550") }
    }

    fn discovery(name: &str, expect_voters: Option<u8>, join: &[&str]) -> DiscoveryState {
        DiscoveryState::new(OwnSettings {
            label: label(name),
            instance: name.as_bytes().to_vec(),
            expect_voters,
            never_votes: false,
            rejoin_advice: None,
            join: join.iter().map(|name| format!("{name}:8550")).collect(),
        })
    }

    fn candidate(name: &str, expect_voters: u32, sees: &[&str]) -> HelloOutcome {
        HelloOutcome::Candidate(CandidateInfo {
            label: label(name),
            instance: name.as_bytes().to_vec(),
            expect_voters,
            sees: sees.iter().map(|name| label(name)).collect(),
        })
    }

    fn member(cluster_id: &str) -> HelloOutcome {
        HelloOutcome::Member { cluster_id: cluster_id.to_owned(), addresses: vec!["m:8550".to_owned()] }
    }

    fn waits_for(discovery: &DiscoveryState, now: Instant, part: &str) {
        match discovery.decide(now) {
            FoundingDecision::Wait(reason) => assert!(reason.contains(part), "{reason}"),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_node_alone_founds_at_once() {
        let now = Instant::now();
        assert_eq!(discovery("a", None, &[]).decide(now), FoundingDecision::Found);
        assert_eq!(discovery("a", Some(1), &[]).decide(now), FoundingDecision::Found);
    }

    #[test]
    fn a_node_that_never_votes_founds_nothing() {
        let mut discovery = discovery("a", None, &[]);
        discovery.me.never_votes = true;
        waits_for(&discovery, Instant::now(), "only joins");
    }

    /// Regression test: when two of three single-node clusters were wiped to join the third, each waited forever
    /// because it remembered the other's former cluster.
    #[test]
    fn a_cluster_whose_only_node_was_wiped_is_forgotten() {
        let now = Instant::now();
        let mut joiner = discovery("a", Some(3), &["b", "c"]);
        let of = |cluster_id: &str, address: &str| HelloOutcome::Member {
            cluster_id: cluster_id.to_owned(),
            addresses: vec![address.to_owned()],
        };
        joiner.note("b:8550", of("x", "b:8550"), now);
        joiner.note("c:8550", of("y", "c:8550"), now);
        waits_for(&joiner, now, "different clusters");
        let anew = candidate("c", 3, &["c"]);
        joiner.outdate("c:8550", &anew);
        joiner.note("c:8550", anew, now);
        assert_matches!(joiner.decide(now), FoundingDecision::Join { cluster_id, .. } if cluster_id == "x");
        // A cluster with other known members is kept.
        let two = HelloOutcome::Member {
            cluster_id: "x".to_owned(),
            addresses: vec!["d:8550".to_owned(), "b:8550".to_owned()],
        };
        joiner.note("b:8550", two, now);
        joiner.outdate("b:8550", &candidate("b", 3, &["b"]));
        assert_matches!(joiner.decide(now), FoundingDecision::Join { cluster_id, .. } if cluster_id == "x");
    }

    #[test]
    fn without_expected_voters_a_node_only_joins() {
        let now = Instant::now();
        let mut joiner = discovery("a", None, &["b", "c"]);
        waits_for(&joiner, now, "no member of a cluster answers at b:8550, c:8550");
        joiner.note("b:8550", candidate("b", 0, &["a", "b"]), now);
        waits_for(&joiner, now, "no member");
        joiner.note("c:8550", member("x"), now);
        let addresses = vec!["c:8550".to_owned(), "m:8550".to_owned()];
        assert_eq!(joiner.decide(now), FoundingDecision::Join { cluster_id: "x".to_owned(), addresses });
    }

    #[test]
    fn the_lowest_of_the_expected_nodes_founds_when_all_see_the_same() {
        let now = Instant::now();
        let all = ["a", "b", "c"];
        let mut lowest = discovery("a", Some(3), &all);
        waits_for(&lowest, now, "1 of 3 expected nodes found: a at a:8550; no answer from a:8550, b:8550");
        lowest.note("a:8550", candidate("a", 3, &["a"]), now);
        lowest.note("b:8550", candidate("b", 3, &["a", "b"]), now);
        waits_for(
            &lowest,
            now,
            "2 of 3 expected nodes found: a at a:8550, b at b:8550; no answer from c:8550",
        );
        lowest.note("c:8550", candidate("c", 3, &all), now);
        waits_for(&lowest, now, "b at b:8550 does not see c at c:8550 yet");
        lowest.note("b:8550", candidate("b", 3, &["a", "b", "c", "d"]), now);
        waits_for(&lowest, now, "b at b:8550 sees d at d:8550, this node does not yet");
        assert!(lowest.addresses().contains(&"d:8550".to_owned()), "it is asked now");
        lowest.note("b:8550", candidate("b", 3, &all), now);
        assert_eq!(lowest.decide(now), FoundingDecision::Found);
        let mut other = discovery("b", Some(3), &all);
        other.note("a:8550", candidate("a", 3, &all), now);
        other.note("c:8550", candidate("c", 3, &all), now);
        waits_for(&other, now, "a at a:8550 has the lowest name");
    }

    #[test]
    fn an_answer_that_is_old_does_not_count_but_is_not_forgotten() {
        let now = Instant::now();
        let all = ["a", "b", "c"];
        let mut lowest = discovery("a", Some(3), &all);
        lowest.note("b:8550", candidate("b", 3, &all), now);
        lowest.note("c:8550", candidate("c", 3, &all), now);
        let later = now + FRESH * 2;
        waits_for(&lowest, later, "lost contact with b at b:8550, c at c:8550");
        assert_eq!(lowest.sees().len(), 3);
        // The lowest node has bootstrapped and is down. The others must wait for it, even though they see each other.
        let mut other = discovery("b", Some(3), &all);
        other.note("a:8550", candidate("a", 3, &all), now);
        other.note("c:8550", candidate("c", 3, &all), later);
        waits_for(&other, later, "lost contact with a at a:8550");
        other.note("a:8550", member("x"), later);
        assert_matches!(other.decide(later), FoundingDecision::Join { .. });
    }

    #[test]
    fn a_cluster_is_joined_whatever_is_expected() {
        let now = Instant::now();
        let mut lowest = discovery("a", Some(3), &["a", "b", "c"]);
        lowest.note("b:8550", candidate("b", 3, &["a", "b", "c"]), now);
        lowest.note("c:8550", candidate("c", 3, &["a", "b", "c"]), now);
        lowest.note("c:8550", member("x"), now);
        assert_matches!(lowest.decide(now), FoundingDecision::Join { .. });
        lowest.note("b:8550", member("y"), now);
        waits_for(&lowest, now, "different clusters: x (");
    }

    #[test]
    fn equal_names_and_different_expectations_are_refused() {
        let now = Instant::now();
        let mut lowest = discovery("a", Some(3), &["b"]);
        let mut twin = CandidateInfo {
            label: Label { name: "a".to_owned(), address: "z:8550".to_owned() },
            instance: b"other".to_vec(),
            expect_voters: 3,
            sees: BTreeSet::new(),
        };
        lowest.note("z:8550", HelloOutcome::Candidate(twin.clone()), now);
        waits_for(&lowest, now, "two nodes are called a, at a:8550 and z:8550");
        twin.label = Label { name: "b".to_owned(), address: "a:8550".to_owned() };
        let mut lowest = discovery("a", Some(3), &["b"]);
        lowest.note("z:8550", HelloOutcome::Candidate(twin), now);
        waits_for(&lowest, now, "another node, b, advertises the address a:8550");
        let mut lowest = discovery("a", Some(3), &["b"]);
        lowest.note("b:8550", candidate("b", 5, &["a", "b"]), now);
        waits_for(&lowest, now, "b at b:8550 expects 5 voters, this node 3");
    }

    #[test]
    fn a_node_that_moved_is_one_node() {
        let now = Instant::now();
        let mut lowest = discovery("a", Some(3), &["b"]);
        lowest.note("b:8550", candidate("b", 3, &["a", "b"]), now);
        let moved = CandidateInfo {
            label: Label { name: "b".to_owned(), address: "b2:8550".to_owned() },
            instance: b"b again".to_vec(),
            expect_voters: 3,
            sees: BTreeSet::new(),
        };
        lowest.note("b2:8550", HelloOutcome::Candidate(moved.clone()), now);
        waits_for(&lowest, now, "two nodes are called b");
        let later = now + FRESH * 2;
        lowest.note("b2:8550", HelloOutcome::Candidate(moved), later);
        assert_eq!(lowest.sees().len(), 2);
    }

    #[test]
    fn one_expected_voter_founds_only_when_all_that_it_knows_of_have_answered() {
        let now = Instant::now();
        let mut alone = discovery("a", Some(1), &["a", "b"]);
        alone.note("a:8550", candidate("a", 1, &["a"]), now);
        waits_for(&alone, now, "no answer from b:8550");
        let mut alone = discovery("a", Some(1), &["a"]);
        alone.note("a:8550", candidate("a", 1, &["a"]), now);
        assert_eq!(alone.decide(now), FoundingDecision::Found);
    }

    #[test]
    fn discovered_addresses_and_candidates_are_bounded() {
        let now = Instant::now();
        let mut lowest = discovery("a", Some(3), &["b"]);
        for number in 0..100 {
            let name = format!("n{number}");
            lowest.note("b:8550", candidate(&name, 3, &[&name]), now);
        }
        assert!(lowest.addresses().len() <= ADDRESSES_MAX);
        assert!(lowest.sees().len() <= CANDIDATES_MAX + 1);
        lowest.mention(&"x".repeat(1000));
        assert!(lowest.addresses().iter().all(|address| address.len() <= LABEL_BYTES_MAX));
    }
}
