//! The node services behind outgoing connections: the address policy and the encryption of secrets.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use ipnet::IpNet;
use prost::Message as _;
use rookery_engine::actors::environment::Environment;
use rookery_engine::domain::catalog::Command;
use rookery_engine::store::{Store, StoreError};
use rookery_proto::rookery::node::v1::{Answer, Question, SecretKeys, answer, question};
use smol_str::SmolStr;
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::dial::TargetDialer;
use crate::reach::Reach;
use crate::secrets::{KeyRing, KeyRingError, Secrets};

/// The timeout for exchanging encryption keys. A node that misses the exchange fetches the keys when it needs them.
const KEYS_WAIT: Duration = Duration::from_secs(2);

/// Provides dialers, and encrypts and decrypts secrets. A node has one.
pub struct Egress {
    pub environment: Arc<Environment>,
    store: Arc<Store>,
    /// Private networks in which any editor may configure targets.
    allow_networks: Arc<[IpNet]>,
    keys: Arc<KeyRing>,
    /// Held during a merge, so that a hanging key file occupies only one thread.
    merging: Arc<tokio::sync::Mutex<()>>,
}

impl Egress {
    /// `key_file` holds the encryption keys for secrets.
    pub fn new(
        environment: Arc<Environment>,
        store: Arc<Store>,
        allow_networks: &[IpNet],
        key_file: PathBuf,
    ) -> Self {
        Self {
            environment,
            store,
            allow_networks: allow_networks.into(),
            keys: Arc::new(KeyRing::new(key_file)),
            merging: Arc::default(),
        }
    }

    /// A dialer without TLS. `is_trusted`: a global admin configured the target.
    pub fn dialer(&self, is_trusted: bool) -> TargetDialer {
        let reach = Reach { is_trusted, allowed: Arc::clone(&self.allow_networks) };
        TargetDialer { reach, members: self.store.members(), tls: None }
    }

    /// Applies a change of settings, and returns once it is in effect on all serving nodes.
    pub async fn change(&self, command: &Command) -> Result<(), StoreError> {
        self.environment.catalog.make(command).await?;
        let (done, is_everywhere) = oneshot::channel::<()>();
        self.environment.dispatcher.when_everywhere(move || drop(done));
        let _is_over = is_everywhere.await;
        Ok(())
    }

    /// Merges encryption keys into this node's key ring, and returns all keys.
    pub async fn merge_keys(&self, others: Vec<Bytes>) -> Result<Vec<Bytes>, KeyRingError> {
        let (keys, merging) = (Arc::clone(&self.keys), Arc::clone(&self.merging).lock_owned().await);
        let merged = tokio::task::spawn_blocking(move || {
            let _merging = merging;
            keys.merge(&others)
        });
        merged.await.unwrap_or(Err(KeyRingError::Missing))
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

    /// Encrypts secrets, after making sure that a majority of nodes has the key.
    pub async fn seal(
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

    /// Decrypts secrets. A missing key is looked up in the key file, and then on the other nodes.
    pub async fn open(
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
