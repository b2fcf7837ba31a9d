//! Stores a deployment's cluster ID in a ConfigMap, which outlives every pod and volume.

use hyper::{Method, StatusCode};
use serde_json::{Value, json};

use super::{KubernetesError, call, variable};

/// A ConfigMap key in this pod's namespace.
#[derive(Debug, Clone, Copy)]
pub struct ClusterRecord<'a> {
    pub config_map: &'a str,
    /// The key under `data`.
    pub key: &'a str,
}

impl ClusterRecord<'_> {
    /// Reads the cluster ID, if one is recorded.
    ///
    /// # Errors
    /// [`KubernetesError`]; a cluster may or may not exist.
    pub async fn read(self) -> Result<Option<String>, KubernetesError> {
        let config_map = self.call(Method::GET, String::new()).await?;
        Ok(config_map["data"][self.key].as_str().filter(|id| !id.is_empty()).map(str::to_owned))
    }

    /// Records that this cluster exists.
    ///
    /// # Errors
    /// [`KubernetesError`].
    pub async fn write(self, cluster_id: &str) -> Result<(), KubernetesError> {
        self.call(Method::PATCH, json!({ "data": { self.key: cluster_id } }).to_string()).await.map(drop)
    }

    async fn call(self, method: Method, body: String) -> Result<Value, KubernetesError> {
        let path =
            format!("/api/v1/namespaces/{}/configmaps/{}", variable("POD_NAMESPACE")?, self.config_map);
        let answer = call(method, &path, body).await?;
        let status = answer.status();
        let config_map = serde_json::from_slice::<Value>(answer.body()).ok();
        let config_map = config_map.filter(|it| status == StatusCode::OK && it["kind"] == "ConfigMap");
        config_map.ok_or_else(|| KubernetesError::Record {
            status: status.as_u16(),
            name: self.config_map.to_owned(),
        })
    }
}
