//! Obtains cluster credentials for a node with an empty data directory, by joining or bootstrapping a cluster.

use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::time::Duration;

use futures::future::join_all;
use rookery_proto::rookery::cluster::v1::{HelloRequest, HelloResponse, JoinRequest, JoinResponse};
use tokio::time::{Instant, sleep};
use zeroize::Zeroizing;

use super::bootstrap::{CandidateInfo, FoundingDecision, HelloOutcome, Label};
use super::dial::{DialError, Dialer};
use super::introduction::Introducer;
use super::proof::nonce;
use crate::entries::nodes::FOUNDER_NODE_ID;
use crate::interface::error::ClusterStartError;
use crate::interface::formats::Release;
use crate::interface::options::FoundingVeto;
use crate::pki::{ClusterAuthority, NodeKey, PeerCredentials, PeerIdentity, PeerPkiError};
use crate::storage::files::block_in_place;
use crate::storage::identity::new_cluster_id;
use crate::storage::join_request;

/// The interval between rounds of hello requests.
const ROUND: Duration = Duration::from_millis(500);
/// How often the node logs what it is waiting for.
const REPORT: Duration = Duration::from_secs(10);
/// Maximum number of members asked for admission in one attempt, including those that others redirect to.
const ASKED_MAX: usize = 16;

/// Retries until this node has joined or bootstrapped a cluster, and returns its credentials, which are not saved yet.
/// The bootstrapping node gets [`FOUNDER_NODE_ID`]. After each round, `waits_for` is called with the reason for
/// waiting.
///
/// # Errors
/// If the data directory is not writable or key generation fails.
pub(crate) async fn obtain_credentials(
    introducer: &Introducer,
    dialer: &Dialer,
    data_dir: &Path,
    release: &Release,
    veto: Option<&FoundingVeto>,
    waits_for: &(dyn Fn(String) + Sync),
) -> Result<PeerCredentials, ClusterStartError> {
    let joining = Joining { introducer, dialer, data_dir, release };
    let mut report = Report { advice: introducer.me().rejoin_advice.clone(), ..Report::default() };
    loop {
        let vetoed = veto.and_then(|veto| veto.borrow().clone());
        match (introducer.discovery(|discovery| discovery.decide(Instant::now())), vetoed) {
            (FoundingDecision::Found, None) => return found().map_err(no_credentials(data_dir)),
            (FoundingDecision::Found, Some(reason)) | (FoundingDecision::Wait(reason), None) => {
                report.waiting(&reason);
            }
            (FoundingDecision::Wait(reason), Some(vetoed)) => report.waiting(&format!("{vetoed}; {reason}")),
            (FoundingDecision::Join { cluster_id, addresses }, _) => {
                match joining.join(&cluster_id, addresses).await? {
                    Ok(credentials) => return Ok(credentials),
                    Err(reason) => {
                        report.waiting(&format!("cluster {cluster_id} does not admit this node: {reason}"))
                    }
                }
            }
        }
        waits_for(report.summary());
        sleep(if report.rounds == 0 { Duration::ZERO } else { ROUND }).await;
        report.rounds += 1;
        ask_all(introducer, dialer, &mut report).await;
    }
}

fn found() -> Result<PeerCredentials, PeerPkiError> {
    let cluster_id = new_cluster_id();
    tracing::info!(cluster_id, "bootstrapping a new cluster");
    PeerCredentials::found(&PeerIdentity { cluster_id, node_id: FOUNDER_NODE_ID })
}

fn no_credentials(data_dir: &Path) -> impl Fn(PeerPkiError) -> ClusterStartError {
    let path = data_dir.to_owned();
    move |error| ClusterStartError::CredentialsInvalid { path: path.clone(), rule: error.to_string() }
}

/// Sends hello requests to all known addresses concurrently, and records the responses.
async fn ask_all(introducer: &Introducer, dialer: &Dialer, report: &mut Report) {
    let addresses = introducer.discovery(|discovery| discovery.addresses());
    let me = introducer.me();
    let hello = HelloRequest {
        name: me.label.name.clone(),
        // An empty address keeps other nodes from polling this node and counting it as a candidate.
        address: if me.never_votes { String::new() } else { me.label.address.clone() },
        candidates: if me.never_votes { Vec::new() } else { introducer.candidates() },
        expect_voters: u32::from(me.expect_voters.unwrap_or_default()),
        instance: me.instance.clone().into(),
        ..HelloRequest::default()
    };
    let asked = join_all(addresses.iter().map(|address| ask(introducer, dialer, address, &hello))).await;
    let now = Instant::now();
    for (address, answers) in addresses.iter().zip(asked) {
        let problem = answers.iter().find_map(|answer| answer.as_ref().err());
        let silent = answers.iter().all(Result::is_err);
        match problem {
            Some(error) if silent || matches!(error, DialError::Secret(_)) => report.problem(address, error),
            _ => report.answered(address),
        }
        let is_one_node = answers.len() == 1;
        for answer in answers.into_iter().flatten().map(hello_outcome) {
            introducer.discovery(|discovery| {
                if is_one_node {
                    discovery.outdate(address, &answer);
                }
                discovery.note(address, answer, now);
            });
        }
    }
}

/// Sends a hello request to every IP that `address` resolves to. If all fail, tries the source IP from which that node
/// last called.
async fn ask(
    introducer: &Introducer,
    dialer: &Dialer,
    address: &str,
    hello: &HelloRequest,
) -> Vec<Result<HelloResponse, DialError>> {
    let each = |address| dialer.hello(address, HelloRequest { nonce: nonce(), ..hello.clone() });
    let answers = match Dialer::resolve(address).await {
        Ok(found) => join_all(found.into_iter().map(each)).await,
        Err(error) => vec![Err(error)],
    };
    let Some(origin) = introducer.origin_of(address).filter(|_| answers.iter().all(Result::is_err)) else {
        return answers;
    };
    match each(origin).await {
        // The IP may have been reassigned, so check that the expected node responded.
        Ok(answer) if answer.address == address => vec![Ok(answer)],
        _ => answers,
    }
}

fn hello_outcome(response: HelloResponse) -> HelloOutcome {
    if !response.cluster_id.is_empty() {
        let mut addresses = response.member_addresses;
        addresses.push(response.address);
        return HelloOutcome::Member { cluster_id: response.cluster_id, addresses };
    }
    let sees = response.candidates.into_iter();
    HelloOutcome::Candidate(CandidateInfo {
        label: Label { name: response.name, address: response.address },
        instance: response.instance.to_vec(),
        expect_voters: response.expect_voters,
        sees: sees.map(|candidate| Label { name: candidate.name, address: candidate.address }).collect(),
    })
}

struct Joining<'a> {
    introducer: &'a Introducer,
    dialer: &'a Dialer,
    data_dir: &'a Path,
    release: &'a Release,
}

/// The reason for a failed join attempt, which can be retried.
type NotAdmitted = String;

impl Joining<'_> {
    /// Sends join requests to members, following redirects to the leader.
    async fn join(
        &self,
        cluster_id: &str,
        addresses: Vec<String>,
    ) -> Result<Result<PeerCredentials, NotAdmitted>, ClusterStartError> {
        let key = NodeKey::generate().map_err(no_credentials(self.data_dir))?;
        let certificate_request = key.request().map_err(no_credentials(self.data_dir))?;
        // Skip this node's own address, which may still be listed if it was a member before.
        let mut asked = vec![self.introducer.me().label.address.clone()];
        let mut queue = VecDeque::from(addresses);
        let mut refused = None;
        let mut reason = "no member was reached".to_owned();
        let mut renewed = false;
        while let Some(address) = queue.pop_front() {
            if asked.contains(&address) || asked.len() >= ASKED_MAX {
                continue;
            }
            let request = self.request(&certificate_request)?;
            let response = self.ask(&address, &request).await;
            asked.push(address.clone());
            match response {
                Err(error) => reason = format!("{address}: {error}"),
                Ok(response) if response.request_used && !renewed => {
                    block_in_place(|| join_request::discard(self.data_dir))?;
                    // Retry at the same member with a new request ID.
                    renewed = true;
                    asked.pop();
                    queue.push_front(address);
                }
                Ok(response) if !response.ask_address.is_empty() => {
                    reason.clone_from(&response.refused);
                    queue.push_front(response.ask_address);
                }
                // Try the other members too, because this address may belong to a node that has left the cluster.
                Ok(response) if !response.refused.is_empty() => {
                    refused.get_or_insert(response.refused);
                }
                Ok(response) => match credentials(cluster_id, response, &key) {
                    Ok(credentials) => return Ok(Ok(credentials)),
                    Err(error) => reason = format!("{address}: {error}"),
                },
            }
        }
        Ok(Err(refused.unwrap_or(reason)))
    }

    fn request(&self, certificate_request: &[u8]) -> Result<JoinRequest, ClusterStartError> {
        let me = self.introducer.me();
        let label = &me.label;
        Ok(JoinRequest {
            name: label.name.clone(),
            address: label.address.clone(),
            request_id: block_in_place(|| join_request::load_or_create(self.data_dir))?.into(),
            certificate_request: certificate_request.to_vec().into(),
            version: self.release.version.clone(),
            never_votes: me.never_votes,
            is_rejoining: me.rejoin_advice.is_some(),
            oldest_format: self.release.formats.oldest(),
            newest_format: self.release.formats.newest(),
            ..JoinRequest::default()
        })
    }

    async fn ask(&self, address: &str, request: &JoinRequest) -> Result<JoinResponse, DialError> {
        let mut failure = DialError::Refused("the name has no address".to_owned());
        let origin = self.introducer.origin_of(address);
        let resolved = match Dialer::resolve(address).await {
            Err(_unknown) if origin.is_some() => Vec::new(),
            resolved => resolved?,
        };
        for resolved in resolved.iter().copied().chain(origin.filter(|origin| !resolved.contains(origin))) {
            let request = JoinRequest { nonce: nonce(), ..request.clone() };
            match self.dialer.join(resolved, request).await {
                Ok(response) => return Ok(response),
                Err(error) => failure = error,
            }
        }
        Err(failure)
    }
}

/// Validates the credentials in a join response.
fn credentials(cluster_id: &str, response: JoinResponse, key: &NodeKey) -> Result<PeerCredentials, String> {
    let given = PeerIdentity { cluster_id: response.cluster_id, node_id: response.node_id };
    let authority = ClusterAuthority::from_pem(&response.ca_certificate, &Zeroizing::new(response.ca_key));
    let credentials = authority
        .and_then(|authority| PeerCredentials::new(authority, &response.certificate, key.pem()))
        .map_err(|error| error.to_string())?;
    if given.cluster_id != cluster_id || *credentials.identity() != given {
        return Err(format!("the certificate must name a node of cluster {cluster_id}"));
    }
    Ok(credentials)
}

/// Logs what this node is waiting for, without flooding the log.
#[derive(Default)]
struct Report {
    rounds: u64,
    /// Follows every reason for waiting.
    advice: Option<String>,
    waiting: Option<(String, Instant)>,
    problems: BTreeMap<String, String>,
}

impl Report {
    fn waiting(&mut self, reason: &str) {
        let advised = self.advice.as_ref().map(|advice| format!("{reason}. {advice}"));
        let reason = advised.as_deref().unwrap_or(reason);
        let now = Instant::now();
        // Waiting is normal at startup, so the first info line is delayed.
        let first = self.waiting.get_or_insert_with(|| (String::new(), now));
        if now - first.1 >= REPORT {
            tracing::info!("this node belongs to no cluster yet: {reason}");
            *first = (reason.to_owned(), now);
        } else if first.0 != reason {
            tracing::debug!("this node belongs to no cluster yet: {reason}");
            reason.clone_into(&mut first.0);
        }
    }

    fn problem(&mut self, address: &str, error: &DialError) {
        let problem = error.to_string();
        if self.problems.get(address) == Some(&problem) {
            return;
        }
        match error {
            DialError::Secret(_) => {
                tracing::warn!(address, "a node cannot be asked about its cluster: {problem}");
            }
            // Not a warning, because the nodes of a new cluster never start simultaneously.
            _ => tracing::info!(address, "cannot query a node for cluster discovery: {problem}"),
        }
        self.problems.insert(address.to_owned(), problem);
    }

    /// The reason for waiting, followed by the last error for each address.
    fn summary(&self) -> String {
        let problems = self.problems.iter().map(|(address, problem)| format!("{address}: {problem}"));
        let reason = self.waiting.iter().map(|(reason, _)| reason.clone());
        reason.chain(problems).collect::<Vec<_>>().join("; ")
    }

    fn answered(&mut self, address: &str) {
        self.problems.remove(address);
    }
}
