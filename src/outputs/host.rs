//! The node services that outputs use: dialling, queue commands and the encryption of secrets.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use ipnet::IpNet;
use prost::Message as _;
use rookery_engine::actors::environment::Environment;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::identity::IdentityEndpoint;
use rookery_engine::domain::output::Output;
use rookery_engine::domain::queue::command::{QueueBatch, QueueCommand};
use rookery_engine::store::Store;
use rookery_engine::store::Urgency;
use rookery_proto::rookery::node::v1::{Answer, Question, SecretKeys, answer, question};
use smol_str::SmolStr;
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::definition::split::binding;
use crate::dial::TargetDialer;
use crate::reach::Reach;
use crate::secrets::{KeyRing, KeyRingError, Secrets};
use crate::turns::RenderThreads;

/// The timeout for exchanging encryption keys. A node that misses the exchange fetches the keys when it needs them.
const KEYS_WAIT: Duration = Duration::from_secs(2);

/// The node configuration that applies to outputs.
#[derive(Debug, Clone)]
pub struct OutputSettings {
    /// Private networks in which any editor may configure targets.
    pub allow_networks: Arc<[IpNet]>,
    /// The memory limit for all outputs together.
    pub memory_bytes_max: usize,
    /// The file with the encryption keys for secrets.
    pub key_file: PathBuf,
}

pub(crate) struct OutputHost {
    pub environment: Arc<Environment>,
    pub store: Arc<Store>,
    pub settings: OutputSettings,
    pub keys: Arc<KeyRing>,
    pub render_threads: RenderThreads,
}

impl OutputHost {
    pub fn new(environment: Arc<Environment>, store: Arc<Store>, settings: OutputSettings) -> Self {
        let keys = Arc::new(KeyRing::new(settings.key_file.clone()));
        Self { environment, store, settings, keys, render_threads: RenderThreads::default() }
    }

    /// A dialer without TLS. `is_trusted`: a global admin configured the target.
    pub fn dialer(&self, is_trusted: bool) -> TargetDialer {
        let reach = Reach { is_trusted, allowed: Arc::clone(&self.settings.allow_networks) };
        TargetDialer { reach, members: self.store.members(), tls: None }
    }

    /// Submits commands to a partition, in order. The result is true once they are applied, or false if this node's
    /// `epoch` ends first. The commands are submitted even if the result is not awaited.
    pub fn submit(
        &self,
        partition: u16,
        epoch: u64,
        commands: Vec<QueueCommand>,
    ) -> impl Future<Output = bool> + use<> {
        let (sender, applied) = oneshot::channel();
        let batch = QueueBatch { stamp: self.environment.catalog.read(Catalog::stamp), commands };
        self.environment.queues.submit_awaited(partition, epoch, &batch, Urgency::Immediate, move || {
            sender.send(()).unwrap_or_default()
        });
        async move { applied.await.is_ok() }
    }

    /// Like [`Self::submit`], for bookkeeping that can share a commit with the next messages.
    pub fn submit_in_background(&self, partition: u16, epoch: u64, commands: Vec<QueueCommand>) {
        let batch = QueueBatch { stamp: self.environment.catalog.read(Catalog::stamp), commands };
        self.environment.queues.submit(partition, epoch, &batch, Urgency::Background);
    }

    /// Merges encryption keys into this node's key ring, and returns all keys.
    pub async fn merge_keys(&self, others: Vec<Bytes>) -> Result<Vec<Bytes>, KeyRingError> {
        let keys = Arc::clone(&self.keys);
        tokio::task::spawn_blocking(move || keys.merge(&others)).await.unwrap_or(Err(KeyRingError::Missing))
    }

    /// Exchanges encryption keys with all other nodes. Returns whether any key exists, and whether a majority of the
    /// serving nodes has this node's keys.
    async fn exchange_keys(&self) -> Result<(bool, bool), KeyRingError> {
        let keys = SecretKeys { keys: self.merge_keys(Vec::new()).await? };
        let question =
            Bytes::from(Question { question: Some(question::Question::SecretKeys(keys)) }.encode_to_vec());
        let own = self.environment.own_node.get();
        let others: Vec<u32> = self
            .environment
            .catalog
            .read(|it| it.epochs().map(|(node, _)| node).filter(|it| Some(*it) != own).collect());
        let ask = async |node: &u32| {
            let answer =
                timeout(KEYS_WAIT, self.store.ask((*node).into(), question.clone())).await.ok()?.ok()?;
            let answer::Answer::SecretKeys(theirs) = Answer::decode(answer).ok()?.answer? else {
                return None;
            };
            Some(theirs.keys)
        };
        let answers: Vec<_> = join_all(others.iter().map(ask)).await.into_iter().flatten().collect();
        let is_shared = 2 * (answers.len() + 1) > others.len() + 1;
        let mut theirs = answers.concat();
        theirs.sort_unstable();
        theirs.dedup();
        Ok((!self.merge_keys(theirs).await?.is_empty(), is_shared))
    }

    /// Encrypts the secrets of an output.
    pub async fn seal(&self, output: &mut Output, secrets: &Secrets) -> Result<(), KeyRingError> {
        output.secrets = self.seal_for(secrets, &binding_of(output)).await?;
        Ok(())
    }

    /// Encrypts the secrets of an issuer or authenticator.
    pub async fn seal_endpoint(
        &self,
        endpoint: &mut IdentityEndpoint,
        secrets: &Secrets,
    ) -> Result<(), KeyRingError> {
        endpoint.secrets = self.seal_for(secrets, &endpoint_binding(endpoint)).await?;
        Ok(())
    }

    /// Encrypts secrets, after making sure that a majority of nodes has the key.
    async fn seal_for(
        &self,
        secrets: &Secrets,
        binding: &str,
    ) -> Result<BTreeMap<SmolStr, Bytes>, KeyRingError> {
        if secrets.0.is_empty() {
            return Ok(BTreeMap::new());
        }
        let (has_key, mut is_shared) = self.exchange_keys().await?;
        if !has_key {
            self.merge_keys(vec![rand::random::<[u8; 32]>().to_vec().into()]).await?;
            (_, is_shared) = self.exchange_keys().await?;
        }
        if !is_shared {
            return Err(KeyRingError::NotShared);
        }
        self.keys.seal(secrets, binding)
    }

    /// Decrypts the secrets of an output.
    pub async fn open(&self, output: &Output) -> Result<Secrets, KeyRingError> {
        self.open_for(&output.secrets, &binding_of(output)).await
    }

    /// Decrypts the secrets of an issuer or authenticator.
    pub async fn open_endpoint(&self, endpoint: &IdentityEndpoint) -> Result<Secrets, KeyRingError> {
        self.open_for(&endpoint.secrets, &endpoint_binding(endpoint)).await
    }

    /// Decrypts secrets. A missing key is looked up in the key file, and then on the other nodes.
    async fn open_for(
        &self,
        sealed: &BTreeMap<SmolStr, Bytes>,
        binding: &str,
    ) -> Result<Secrets, KeyRingError> {
        let open = || self.keys.open(sealed, binding);
        if let Err(KeyRingError::Missing) = open() {
            self.merge_keys(Vec::new()).await?;
        }
        if let Err(KeyRingError::Missing) = open() {
            self.exchange_keys().await?;
        }
        open()
    }
}

/// The destination that an endpoint's secrets are bound to, so that they cannot be redirected to another server.
pub(crate) fn endpoint_binding(endpoint: &IdentityEndpoint) -> String {
    format!("identity {} {}", endpoint.url, endpoint.server_name.as_deref().unwrap_or_default())
}

fn binding_of(output: &Output) -> String {
    binding(&serde_json::from_str(&output.definition).unwrap_or_default())
}
