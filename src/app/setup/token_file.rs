//! Rotates the admin token in `security.admin_token_file`: a new token replaces the file's previous ones.
//!
//! Each node activates the token in its own file. It also records the file's previous tokens in the data directory, so
//! that it detects a change made while it was stopped. A previous token is revoked once no other member has it in its
//! file, so CLI commands keep working on every node during a rollout. Activation and revocation are catalog commands
//! that every release can apply.

use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use futures::{StreamExt as _, stream};
use parking_lot::Mutex;
use rookery_engine::domain::hex;
use rookery_engine::domain::id::TokenId;
use rookery_engine::domain::token::TokenHash;
use rookery_engine::input;
use rookery_engine::store::{ClusterMember, Store, StoreError};
use rookery_proto::rookery::node::v1::{answer, question};
use tokio::time::sleep;

use super::secret_file::{FILE_POLL_INTERVAL, SecretFile, write_secret};
use crate::api::access::hash_secret;
use crate::app::questions::ask_node;
use crate::app::{NodeStartError, file_access};

/// Log filters name this target, so it does not follow the module path.
const LOG_TARGET: &str = "rookery::app::token_file";

/// The file in the data directory that lists the hashes of the token file's tokens, one per line, newest last.
const HISTORY_FILE: &str = "token-file.history";

/// Maximum tokens in the history file. The oldest are dropped.
const HISTORY_MAX: usize = 32;

/// An operator's token that is shorter than this causes a warning.
const TOKEN_BYTES_ADVISED: usize = 16;

/// The timeout for asking another member whether its file contains a token.
const REPLY_MAX: Duration = Duration::from_secs(2);

/// The hash of the token in this node's file, used to answer other members. Clones share the value.
#[derive(Clone, Default)]
pub struct HeldToken(Arc<Mutex<Option<TokenHash>>>);

impl HeldToken {
    /// Whether the file's token has this hash.
    pub fn is(&self, hash: &[u8]) -> bool {
        self.0.lock().is_some_and(|held| held == hash)
    }
}

/// Keeps the tokens of the cluster in step with one node's token file.
pub struct TokenFile {
    file: SecretFile,
    store: Arc<Store>,
    held: HeldToken,
    history_path: PathBuf,
    current: TokenHash,
    /// The file's previous tokens, oldest first.
    earlier: Vec<TokenHash>,
    /// Whether the current token has yet to be stored in the catalog. It is stored only once, so a token that an
    /// operator revokes stays revoked while the node runs.
    is_new: bool,
    /// The last logged reason why the rotation is incomplete.
    obstacle: Option<String>,
}

impl TokenFile {
    /// Reads the file and its history.
    pub fn open(
        path: &Path,
        data_dir: &Path,
        store: Arc<Store>,
        held: HeldToken,
    ) -> Result<Self, NodeStartError> {
        let (file, history_path) = (SecretFile::new(path), data_dir.join(HISTORY_FILE));
        let current = read_token(path)?;
        let recorded = input::file::text(&history_path).unwrap_or_default();
        let earlier = recorded.lines().filter_map(hex::decode).collect();
        let mut this =
            Self { file, store, held, history_path, current, earlier, is_new: true, obstacle: None };
        if this.earlier.last() == Some(&current) {
            this.earlier.retain(|hash| *hash != current);
        } else {
            let history = this.update_history();
            save_history(&this.history_path, &history);
        }
        *this.held.0.lock() = Some(current);
        Ok(this)
    }

    /// Stores the file's token in the catalog, unless that was already done.
    ///
    /// # Errors
    /// The cluster could not store the token.
    pub async fn activate(&mut self) -> Result<(), StoreError> {
        if self.is_new {
            let token = self.store.catalog().ensure_token_of_file(self.current).await?;
            tracing::info!(target: LOG_TARGET, token = %token.id, "the token in the token file is active");
            self.is_new = false;
        }
        Ok(())
    }

    /// Polls the file and rotates tokens until the node stops.
    pub async fn run(mut self) {
        // The file is polled separately, so that the loaded token is activated even while the file hangs.
        let mut changes = pin!(stream::unfold(self.file.clone(), |mut file| async move {
            loop {
                sleep(FILE_POLL_INTERVAL).await;
                if let Some(token) = file.read_if_changed(read_token).await {
                    return Some((token, file));
                }
            }
        }));
        let lease = self.store.lease();
        loop {
            // Without a lease the catalog may be stale, and nothing can be stored.
            if lease.is_valid() {
                let obstacle = self.step().await.err();
                if let Some(new) = obstacle.as_ref().filter(|_| obstacle != self.obstacle) {
                    tracing::info!(target: LOG_TARGET, "{new}");
                }
                self.obstacle = obstacle;
            }
            // A node is ready as soon as it has a lease, so its token must not wait for the next poll.
            tokio::select! {
                Some(token) = changes.next() => self.replace(token).await,
                () = sleep(FILE_POLL_INTERVAL) => {}
                () = lease.until_valid(), if !lease.is_valid() => {}
            }
        }
    }

    async fn replace(&mut self, token: Result<TokenHash, NodeStartError>) {
        match token {
            Ok(hash) if hash == self.current => {}
            Ok(hash) => {
                self.earlier.push(std::mem::replace(&mut self.current, hash));
                *self.held.0.lock() = Some(hash);
                self.is_new = true;
                let (path, history) = (self.history_path.clone(), self.update_history());
                file_access::run(&self.history_path, move || save_history(&path, &history)).await;
            }
            Err(error) => {
                tracing::error!(target: LOG_TARGET, %error, "the new token cannot be used; the old one stays")
            }
        }
    }

    /// Trims the list of previous tokens, and returns the content of the history file.
    fn update_history(&mut self) -> String {
        self.earlier.retain(|hash| *hash != self.current);
        self.earlier.drain(..self.earlier.len().saturating_sub(HISTORY_MAX - 1));
        let lines: Vec<String> =
            self.earlier.iter().chain([&self.current]).map(|hash| hex::encode(hash)).collect();
        lines.join("\n")
    }

    /// Activates the current token and revokes previous ones. The error says why that is not possible yet.
    async fn step(&mut self) -> Result<(), String> {
        let stored = self.activate().await;
        stored.map_err(|error| format!("the token in the token file is not active yet: {error}"))?;
        let mut outcome = Ok(());
        // A previous token can reappear, through a restored backup or a node that starts with an old file.
        for (hash, id) in self.earlier.iter().filter_map(|hash| Some((hash, self.node_created_token(hash)?)))
        {
            if let Err(reason) = self.revoke(hash, &id).await {
                outcome =
                    Err(format!("the earlier token {id} of the token file stays valid for now: {reason}"));
            }
        }
        outcome
    }

    /// The ID of the token with this hash, unless a user created it. A user's tokens are never revoked automatically.
    fn node_created_token(&self, hash: &TokenHash) -> Option<TokenId> {
        let token = self.store.catalog().read(|catalog| catalog.token_by_hash(hash).cloned())?;
        token.created_by.is_empty().then(|| token.id.clone())
    }

    async fn revoke(&self, hash: &TokenHash, id: &TokenId) -> Result<(), String> {
        let (own_id, members) =
            (self.store.status().borrow().node_id, Arc::clone(&self.store.members().borrow()));
        // A node that is down must not keep a token alive. If it starts with the old file, it brings the token back.
        let others = members.iter().filter(|member| member.node_id != own_id && member.epoch.is_some());
        let objections = join_all(others.map(|member| self.objection(member, hash))).await;
        let objections: Vec<String> = objections.into_iter().flatten().collect();
        if !objections.is_empty() {
            return Err(objections.join("; "));
        }
        match self.store.catalog().revoke_token(id.clone()).await {
            Ok(_) => {
                tracing::info!(target: LOG_TARGET, token = %id, "an earlier token of the token file was revoked")
            }
            // Another node revoked the token first.
            Err(_) if self.node_created_token(hash).is_none() => {}
            Err(error) => return Err(error.to_string()),
        }
        Ok(())
    }

    /// Why this member prevents revoking the token, if it does.
    async fn objection(&self, member: &ClusterMember, hash: &TokenHash) -> Option<String> {
        let question = question::Question::HoldsToken(hash.to_vec().into());
        let reply = ask_node(&self.store, member.node_id, question, REPLY_MAX).await;
        let reason = match reply.map(|reply| reply.answer) {
            Some(Some(answer::Answer::HoldsToken(false))) => return None,
            Some(Some(answer::Answer::HoldsToken(true))) => "has it in its file",
            Some(_) => "runs an older release, which reads its file only when it starts",
            None => "does not answer",
        };
        Some(format!("{} {reason}", member.name))
    }
}

fn save_history(path: &Path, history: &str) {
    if let Err(error) = write_secret(path, history) {
        tracing::warn!(target: LOG_TARGET, %error, "a token that is replaced while this node is stopped will stay valid");
    }
}

fn read_token(file: &Path) -> Result<TokenHash, NodeStartError> {
    let what = || format!("token file {}", file.display());
    let text = input::file::text(file).map_err(NodeStartError::system(what()))?;
    let token = text.trim();
    if token.is_empty() {
        let error = input::file::invalid("must hold a token, and is empty");
        return Err(NodeStartError::System { what: what(), error });
    }
    if token.len() < TOKEN_BYTES_ADVISED {
        tracing::warn!(
            target: LOG_TARGET,
            file = %file.display(),
            "the administrator's token has fewer than {TOKEN_BYTES_ADVISED} characters and can be guessed: put a longer one \
             there, such as the output of `openssl rand -hex 32`"
        );
    }
    Ok(hash_secret(token.as_bytes()))
}
