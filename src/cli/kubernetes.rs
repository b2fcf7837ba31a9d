//! Asks the Kubernetes API why this pod is terminating. A pod cannot otherwise tell a scale-down from a restart, and
//! only a node that will not return may leave the cluster. [`record`] stores the cluster ID in a ConfigMap.

pub mod record;

use std::env;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Bytes;
use hyper::header::RETRY_AFTER;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use rookery_background::Backoff;
use rookery_engine::clock;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use zeroize::Zeroizing;

use crate::error::{Obstacle, innermost};
use crate::output::note;

/// The mount point of the service account token and the API server's CA.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// Time limit for one request.
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// Retry backoff. A longer `Retry-After` takes precedence.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(5));

/// Largest response, in bytes.
const ANSWER_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Why a Kubernetes API query failed.
#[derive(Debug, thiserror::Error)]
pub enum KubernetesError {
    /// A required environment variable is missing, for example outside a pod.
    #[error("the variable {0} must be set")]
    Variable(&'static str),
    /// The pod does not belong to a StatefulSet.
    #[error("the pod name must be the StatefulSet name, a hyphen and a number (got {0:?})")]
    PodName(String),
    /// The service account's token or CA file is unreadable.
    #[error("cannot read {path}: {reason}")]
    Account { path: String, reason: String },
    /// The connection failed or timed out.
    #[error("cannot reach the Kubernetes API at {address}: {reason}")]
    Unreachable {
        address: String,
        /// The category of the failure, which decides whether to retry.
        obstacle: Obstacle,
        reason: String,
    },
    /// The API is overloaded or failing (429, 5xx).
    #[error("the Kubernetes API is unavailable ({status})")]
    Busy {
        /// HTTP status.
        status: u16,
        /// The `Retry-After` header, or zero.
        retry_after: Duration,
    },
    /// The StatefulSet does not exist, for example after the deployment was deleted.
    #[error("the Kubernetes API has no StatefulSet {set}")]
    NoSet { set: String },
    /// The API rejected the request for the StatefulSet.
    #[error(
        "the Kubernetes API returned {status} for {set}: check that the pod's service account can get its \
         StatefulSet"
    )]
    Refused {
        /// HTTP status.
        status: u16,
        set: String,
    },
    /// The ConfigMap with the cluster ID cannot be read or written.
    #[error(
        "the Kubernetes API returned {status} for the ConfigMap {name}: check that it exists, and that the pod's \
         service account can get and patch it"
    )]
    Record {
        /// HTTP status.
        status: u16,
        name: String,
    },
    /// The response is malformed.
    #[error("the response for {set} has no replica count")]
    Answer { set: String },
}

impl KubernetesError {
    /// The minimum delay before a retry; `None` if the error is permanent.
    fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Busy { retry_after, .. } => Some(*retry_after),
            Self::Unreachable { obstacle: Obstacle::Other, .. } => Some(Duration::ZERO),
            _ => None,
        }
    }

    /// The fate to assume after this error. The node always stays a member, which is safer than removing it wrongly.
    pub fn assumed_fate(&self) -> PodFate {
        match self {
            // This may be a rolling upgrade, so the node must wait until the cluster can tolerate its absence.
            Self::Busy { .. } | Self::Unreachable { .. } | Self::Answer { .. } => PodFate::Returns,
            // Deleting the deployment also deletes the StatefulSet and the permission to read it.
            Self::NoSet { .. } | Self::Refused { .. } | Self::Record { .. } => PodFate::Stopped,
            Self::Variable(_) | Self::PodName(_) | Self::Account { .. } => PodFate::Stopped,
        }
    }
}

/// Why a pod is terminating.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PodFate {
    /// The StatefulSet is scaling down, and this pod will not return.
    Surplus,
    /// A StatefulSet of non-voting nodes is scaling to zero, possibly together with the voters.
    Dispensable,
    /// The StatefulSet is being deleted, or its voters are scaling to zero.
    Stopped,
    /// The pod will be recreated.
    Returns,
}

/// A pod of a StatefulSet.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Pod {
    namespace: String,
    set: String,
    ordinal: u64,
    never_votes: bool,
}

impl Pod {
    /// Identifies the pod from the environment variables that the manifests set.
    fn from_environment() -> Result<Self, KubernetesError> {
        let never_votes =
            variable("ROOKERY_CLUSTER__VOTE").is_ok_and(|vote| vote.eq_ignore_ascii_case("false"));
        Ok(Self { never_votes, ..Self::new(&variable("POD_NAME")?, variable("POD_NAMESPACE")?)? })
    }

    fn new(name: &str, namespace: String) -> Result<Self, KubernetesError> {
        let parts = name.rsplit_once('-').and_then(|(set, ordinal)| Some((set, ordinal.parse().ok()?)));
        let (set, ordinal) = parts.ok_or_else(|| KubernetesError::PodName(name.to_owned()))?;
        Ok(Self { namespace, set: set.to_owned(), ordinal, never_votes: false })
    }

    /// Derives the pod's fate from its StatefulSet. Voters scaled to zero stay members, so that the cluster can
    /// restart.
    fn fate(&self, set: &Value) -> Option<PodFate> {
        let replicas = set["spec"]["replicas"].as_u64()?;
        let first = set["spec"]["ordinals"]["start"].as_u64().unwrap_or_default();
        Some(match self.ordinal >= first + replicas {
            _ if !set["metadata"]["deletionTimestamp"].is_null() => PodFate::Stopped,
            _ if replicas == 0 && self.never_votes => PodFate::Dispensable,
            _ if replicas == 0 => PodFate::Stopped,
            true => PodFate::Surplus,
            false => PodFate::Returns,
        })
    }
}

fn variable(name: &'static str) -> Result<String, KubernetesError> {
    env::var(name).ok().filter(|value| !value.is_empty()).ok_or(KubernetesError::Variable(name))
}

/// Determines why this process's pod is terminating. Retries a busy or unreachable API for up to `limit`.
///
/// # Errors
/// The last [`KubernetesError`].
pub async fn fate(limit: Duration) -> Result<PodFate, KubernetesError> {
    let pod = Pod::from_environment()?;
    let (begun, mut backoff) = (clock::monotonic(), BACKOFF);
    loop {
        let error = match ask(&pod).await {
            Ok(fate) => return Ok(fate),
            Err(error) => error,
        };
        let pause = error.retry_after().map(|least| least.max(backoff.next_delay()));
        let Some(pause) = pause.filter(|pause| *pause < limit.saturating_sub(begun.elapsed())) else {
            return Err(error);
        };
        note(&format!("{error}; asking again"));
        tokio::time::sleep(pause).await;
    }
}

async fn ask(pod: &Pod) -> Result<PodFate, KubernetesError> {
    let path = format!("/apis/apps/v1/namespaces/{}/statefulsets/{}", pod.namespace, pod.set);
    let answer = call(Method::GET, &path, String::new()).await?;
    let (status, set) = (answer.status(), pod.set.clone());
    match status {
        StatusCode::OK => {
            let answer = serde_json::from_slice::<Value>(answer.body()).ok();
            answer.and_then(|set| pod.fate(&set)).ok_or(KubernetesError::Answer { set })
        }
        StatusCode::NOT_FOUND => Err(KubernetesError::NoSet { set }),
        _ if status == StatusCode::TOO_MANY_REQUESTS || status.is_server_error() => {
            let seconds =
                answer.headers().get(RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
            let retry_after = Duration::from_secs(seconds.unwrap_or_default());
            Err(KubernetesError::Busy { status: status.as_u16(), retry_after })
        }
        _ => Err(KubernetesError::Refused { status: status.as_u16(), set }),
    }
}

/// Sends one request with the pod's service account. A non-empty `body` is a JSON merge patch.
async fn call(method: Method, path: &str, body: String) -> Result<Response<Bytes>, KubernetesError> {
    let address =
        format!("{}:{}", variable("KUBERNETES_SERVICE_HOST")?, variable("KUBERNETES_SERVICE_PORT")?);
    let answer = timeout(ANSWER_MAX, exchange(&address, method, path, body)).await;
    let reason = "the request timed out".to_owned();
    answer.map_err(|_elapsed| KubernetesError::Unreachable { address, obstacle: Obstacle::Other, reason })?
}

async fn exchange(
    address: &str,
    method: Method,
    path: &str,
    body: String,
) -> Result<Response<Bytes>, KubernetesError> {
    let unreachable = |error: &(dyn std::error::Error + 'static)| KubernetesError::Unreachable {
        address: address.to_owned(),
        obstacle: Obstacle::of(error),
        reason: innermost(error),
    };
    let token = Zeroizing::new(read("token")?);
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).to_owned();
    let name = ServerName::try_from(host.clone()).map_err(|error| unreachable(&error))?;
    let stream = TcpStream::connect(address).await.map_err(|error| unreachable(&error))?;
    let stream =
        TlsConnector::from(tls()?).connect(name, stream).await.map_err(|error| unreachable(&error))?;
    let handshake = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await;
    let (mut sender, connection) = handshake.map_err(|error| unreachable(&error))?;
    let driven = tokio::spawn(connection);
    let request = Request::builder()
        .method(method)
        .uri(path)
        .header("host", host)
        .header("authorization", format!("Bearer {}", token.trim()))
        .header("accept", "application/json")
        .header("content-type", "application/merge-patch+json")
        .body(Full::new(Bytes::from(body)))
        .map_err(|error| unreachable(&error))?;
    let response = sender.send_request(request).await.map_err(|error| unreachable(&error))?;
    let (head, body) = response.into_parts();
    let body = Limited::new(body, ANSWER_BYTES_MAX).collect().await;
    let body = body.map_err(|error| unreachable(error.as_ref()))?.to_bytes();
    driven.abort();
    Ok(Response::from_parts(head, body))
}

fn tls() -> Result<Arc<ClientConfig>, KubernetesError> {
    let text = read("ca.crt")?;
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(text.as_bytes()) {
        let added = certificate
            .map_err(|error| error.to_string())
            .and_then(|certificate| roots.add(certificate).map_err(|error| error.to_string()));
        added.map_err(|reason| KubernetesError::Account {
            path: file("ca.crt").display().to_string(),
            reason,
        })?;
    }
    let builder = rookery_tls::client(rustls::DEFAULT_VERSIONS);
    Ok(Arc::new(builder.with_root_certificates(roots).with_no_client_auth()))
}

fn file(name: &str) -> PathBuf {
    PathBuf::from(env::var("ROOKERY_KUBERNETES_ACCOUNT").unwrap_or_else(|_| ACCOUNT.to_owned())).join(name)
}

fn read(name: &str) -> Result<String, KubernetesError> {
    let path = file(name);
    fs::read_to_string(&path).map_err(|error| KubernetesError::Account {
        path: path.display().to_string(),
        reason: error.to_string(),
    })
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use serde_json::json;

    use super::*;

    #[test]
    fn a_pod_belongs_to_the_set_that_its_name_begins_with() {
        let pod = Pod::new("rookery-edge-12", "iot".to_owned()).unwrap();
        assert_eq!((pod.set.as_str(), pod.ordinal), ("rookery-edge", 12));
        for name in ["rookery", "rookery-", "rookery-x", ""] {
            assert_matches!(Pod::new(name, String::new()), Err(KubernetesError::PodName(_)), "{name}");
        }
    }

    #[test]
    fn without_an_answer_a_node_protects_the_majority_unless_its_deployment_is_gone() {
        let busy = KubernetesError::Busy { status: 503, retry_after: Duration::from_secs(2) };
        assert_eq!(
            (busy.assumed_fate(), busy.retry_after()),
            (PodFate::Returns, Some(Duration::from_secs(2)))
        );
        let refused = KubernetesError::Refused { status: 403, set: "r".to_owned() };
        assert_eq!((refused.assumed_fate(), refused.retry_after()), (PodFate::Stopped, None));
    }

    #[test]
    fn a_pod_is_surplus_when_its_number_is_not_among_those_wanted() {
        let pod = Pod::new("r-3", String::new()).unwrap();
        let fate = |set: Value| pod.fate(&set);
        assert_eq!(fate(json!({"spec": {"replicas": 4}})), Some(PodFate::Returns));
        assert_eq!(fate(json!({"spec": {"replicas": 3}})), Some(PodFate::Surplus));
        assert_eq!(fate(json!({"spec": {"replicas": 3, "ordinals": {"start": 1}}})), Some(PodFate::Returns));
        // Regression: scaling to zero removed every node, so the next start discarded a restored backup.
        assert_eq!(fate(json!({"spec": {"replicas": 0}})), Some(PodFate::Stopped));
        assert_eq!(fate(json!({"spec": {"replicas": 0, "ordinals": {"start": 1}}})), Some(PodFate::Stopped));
        let deleted =
            json!({"metadata": {"deletionTimestamp": "2026-12-01T00:00:00Z"}, "spec": {"replicas": 4}});
        assert_eq!(fate(deleted), Some(PodFate::Stopped));
        assert_eq!(fate(json!({"kind": "Status"})), None);
        let edge = Pod { never_votes: true, ..pod.clone() };
        assert_eq!(edge.fate(&json!({"spec": {"replicas": 0}})), Some(PodFate::Dispensable));
    }
}
