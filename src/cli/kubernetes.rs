//! Asks Kubernetes why a pod ends. A pod cannot tell a scale-down from a restart, and only a node that does not come
//! back may leave the cluster.

use std::env;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::{BodyExt, Empty, Limited};
use hyper::body::Bytes;
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use zeroize::Zeroizing;

/// Where Kubernetes puts the token of a pod's account, and the authority of its API.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// Time limit for the whole request.
const ANSWER_MAX: Duration = Duration::from_secs(10);

/// Largest answer, in bytes.
const ANSWER_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Why there is no answer.
#[derive(Debug, thiserror::Error)]
pub enum KubernetesError {
    /// Not in a pod, or a pod that does not say which.
    #[error("the variable {0} must be set")]
    Variable(&'static str),
    /// A pod of no StatefulSet.
    #[error("the name of the pod must be that of its StatefulSet, a hyphen and a number (got {0:?})")]
    PodName(String),
    /// Token or authority.
    #[error("cannot read {path}: {reason}")]
    Account {
        /// The file.
        path: String,
        /// Why not.
        reason: String,
    },
    /// The API could not be asked.
    #[error("cannot ask the Kubernetes API at {address}: {reason}")]
    Unreachable {
        /// Where it was looked for.
        address: String,
        /// Why not.
        reason: String,
    },
    /// The API refuses to answer.
    #[error("the Kubernetes API answers {status} about {set}: may the pod's account get its StatefulSet?")]
    Refused {
        /// HTTP status.
        status: u16,
        /// The set.
        set: String,
    },
    /// The answer makes no sense.
    #[error("the answer about {set} has no number of replicas")]
    Answer {
        /// The set.
        set: String,
    },
}

/// What becomes of a pod that ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PodFate {
    /// Its set is to have fewer replicas.
    Surplus,
    /// Its set is stopped as a whole.
    Stopped,
    /// A new pod takes its place.
    Returns,
}

/// A pod of a StatefulSet.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Pod {
    namespace: String,
    set: String,
    ordinal: u64,
}

impl Pod {
    /// From the variables that the manifests set.
    fn from_environment() -> Result<Self, KubernetesError> {
        Self::new(&variable("POD_NAME")?, variable("POD_NAMESPACE")?)
    }

    fn new(name: &str, namespace: String) -> Result<Self, KubernetesError> {
        let parts = name.rsplit_once('-').and_then(|(set, ordinal)| Some((set, ordinal.parse().ok()?)));
        let (set, ordinal) = parts.ok_or_else(|| KubernetesError::PodName(name.to_owned()))?;
        Ok(Self { namespace, set: set.to_owned(), ordinal })
    }

    /// Decides by the spec of the set. A set scaled to zero keeps its members, so that it can start again as it was.
    fn fate(&self, set: &Value) -> Option<PodFate> {
        let replicas = set["spec"]["replicas"].as_u64()?;
        let first = set["spec"]["ordinals"]["start"].as_u64().unwrap_or_default();
        Some(match self.ordinal >= first + replicas {
            _ if replicas == 0 || !set["metadata"]["deletionTimestamp"].is_null() => PodFate::Stopped,
            true => PodFate::Surplus,
            false => PodFate::Returns,
        })
    }
}

fn variable(name: &'static str) -> Result<String, KubernetesError> {
    env::var(name).ok().filter(|value| !value.is_empty()).ok_or(KubernetesError::Variable(name))
}

/// What becomes of the pod that this process runs in.
///
/// # Errors
/// [`KubernetesError`]; then nothing is known.
pub async fn fate() -> Result<PodFate, KubernetesError> {
    let pod = Pod::from_environment()?;
    let address =
        format!("{}:{}", variable("KUBERNETES_SERVICE_HOST")?, variable("KUBERNETES_SERVICE_PORT")?);
    let unreachable = |reason: String| KubernetesError::Unreachable { address: address.clone(), reason };
    let asked = timeout(ANSWER_MAX, get(&address, &pod)).await;
    let (status, body) = asked.unwrap_or_else(|_| Err(unreachable("no answer in time".to_owned())))?;
    if status != StatusCode::OK {
        return Err(KubernetesError::Refused { status: status.as_u16(), set: pod.set });
    }
    let answer = serde_json::from_slice::<Value>(&body).ok();
    let fate = answer.and_then(|set| pod.fate(&set));
    fate.ok_or(KubernetesError::Answer { set: pod.set })
}

async fn get(address: &str, pod: &Pod) -> Result<(StatusCode, Bytes), KubernetesError> {
    let unreachable = |error: &dyn std::error::Error| KubernetesError::Unreachable {
        address: address.to_owned(),
        reason: super::error::innermost(error),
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
    let Pod { namespace, set, .. } = pod;
    let request = Request::get(format!("/apis/apps/v1/namespaces/{namespace}/statefulsets/{set}"))
        .header("host", host)
        .header("authorization", format!("Bearer {}", token.trim()))
        .header("accept", "application/json")
        .body(Empty::<Bytes>::new())
        .map_err(|error| unreachable(&error))?;
    let response = sender.send_request(request).await.map_err(|error| unreachable(&error))?;
    let status = response.status();
    let body = Limited::new(response.into_body(), ANSWER_BYTES_MAX).collect().await;
    let body = body.map_err(|error| unreachable(error.as_ref()))?.to_bytes();
    driven.abort();
    Ok((status, body))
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
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("the provider has suites for the default versions");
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
    use serde_json::json;

    use super::*;

    #[test]
    fn a_pod_belongs_to_the_set_that_its_name_begins_with() {
        let pod = Pod::new("rookery-edge-12", "iot".to_owned()).unwrap();
        assert_eq!((pod.set.as_str(), pod.ordinal), ("rookery-edge", 12));
        for name in ["rookery", "rookery-", "rookery-x", ""] {
            assert!(matches!(Pod::new(name, String::new()), Err(KubernetesError::PodName(_))), "{name}");
        }
    }

    #[test]
    fn a_pod_is_surplus_when_its_number_is_not_among_those_wanted() {
        let pod = Pod::new("r-3", String::new()).unwrap();
        let fate = |set: Value| pod.fate(&set);
        assert_eq!(fate(json!({"spec": {"replicas": 4}})), Some(PodFate::Returns));
        assert_eq!(fate(json!({"spec": {"replicas": 3}})), Some(PodFate::Surplus));
        assert_eq!(fate(json!({"spec": {"replicas": 3, "ordinals": {"start": 1}}})), Some(PodFate::Returns));
        // Every node left, and a backup that was restored then was thrown away by the next start.
        assert_eq!(fate(json!({"spec": {"replicas": 0}})), Some(PodFate::Stopped));
        assert_eq!(fate(json!({"spec": {"replicas": 0, "ordinals": {"start": 1}}})), Some(PodFate::Stopped));
        let deleted =
            json!({"metadata": {"deletionTimestamp": "2026-12-01T00:00:00Z"}, "spec": {"replicas": 4}});
        assert_eq!(fate(deleted), Some(PodFate::Stopped));
        assert_eq!(fate(json!({"kind": "Status"})), None);
    }
}
