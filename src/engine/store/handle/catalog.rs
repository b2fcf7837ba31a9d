//! The handle through which the rest of the server reads and changes the catalog.

use std::borrow::Borrow;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use rookery_cluster::{Barrier, Lease, LeaseState, Proposer, StateReader, Urgency, now_ns};
use rookery_thresholds::Threshold;
use smol_str::SmolStr;
use tracing::Instrument as _;

use super::waits::Waits;
use crate::clock;
use crate::domain::catalog::{
    Catalog, Change, Command, CommandPart, IdempotencyKey, Mutation, NewToken, Operation, Outcome,
    SetPermanent, TokenCondition,
};
use crate::domain::id::{self, OperationId, TokenId};
use crate::domain::queue::WEEK_S;
use crate::domain::token::{ApiToken, Role, TokenHash, TokenProof};
use crate::observe::histogram::Histogram;
use crate::observe::traces;
use crate::store::duty;
use crate::store::error::StoreError;
use crate::store::hashing::IndexedHash;
use crate::store::memory_guard::MemoryGuard;
use crate::store::replica::CatalogReplica;
use crate::store::wire;

/// The largest command that is proposed without being split.
const WHOLE_COMMAND_BYTES_MAX: Threshold = Threshold::new(512 * 1024, 1024);

/// The part size for larger commands, which matches the size of an ordinary log entry.
const PART_BYTES: Threshold = Threshold::new(255 * 1024, 1000);

/// The default time that a change waits for a leader and for this node's lease.
const LEADER_WAIT: Duration = Duration::from_secs(10);

/// A node that is fenced for longer than this is isolated rather than waiting for an election, so changes fail fast.
const CUT_OFF_AFTER: Duration = Duration::from_secs(30);

/// How long a request waits for the state hash before it gets the previous one.
const HASH_WAIT_MAX: Duration = Duration::from_secs(1);

/// Delay before a change is proposed again after there was no leader.
const RETRY_DELAY: Duration = Duration::from_millis(250);

/// Name of the tokens that the server makes for its operator.
const OPERATOR_TOKEN_NAME: &str = "administrator";

/// A fresh identifier for a resource, password, export, token or operation (U-D1).
pub fn fresh_id() -> SmolStr {
    id::generate(&rand::random())
}

/// Identifies the caller and the request behind a change.
#[derive(Debug, Clone)]
pub struct MutationContext {
    /// Id of the caller; becomes `created_by` of the operation.
    pub subject: SmolStr,
    /// The caller's idempotency key (U-P9).
    pub idempotency_key: Option<IdempotencyKey>,
}

/// Reads and changes the catalog. Clones are cheap; all see the same state.
#[derive(Clone)]
pub struct CatalogHandle {
    /// A trait object only to shorten the build. Nearly every async function holds a handle, and the compiler would
    /// otherwise visit all tables of the catalog several times to prove that the function's future is `Send`.
    replica: Arc<dyn Borrow<CatalogReplica> + Send + Sync>,
    proposer: Proposer<CatalogReplica>,
    reader: StateReader,
    lease: Lease,
    barrier: Barrier,
    commit_times: Arc<Histogram>,
    pub(in crate::store) memory: Arc<MemoryGuard>,
    /// How long a user's change waits for a leader.
    leader_wait: Duration,
    /// How long a change of permissions waits for the other nodes.
    permission_wait: Duration,
}

impl CatalogHandle {
    fn replica(&self) -> &CatalogReplica {
        Borrow::borrow(&*self.replica)
    }

    pub(in crate::store) fn new(
        replica: Arc<CatalogReplica>,
        proposer: Proposer<CatalogReplica>,
        reader: StateReader,
        lease: Lease,
        barrier: Barrier,
    ) -> Self {
        Self {
            replica,
            proposer,
            reader,
            lease,
            barrier,
            commit_times: Arc::default(),
            memory: Arc::default(),
            leader_wait: LEADER_WAIT,
            permission_wait: LEADER_WAIT,
        }
    }

    /// A handle whose user changes wait for a leader until the caller's timeout.
    #[must_use]
    pub fn waiting(&self, at_most: Option<Duration>) -> Self {
        let permission_wait = at_most.map_or(LEADER_WAIT, |timeout| LEADER_WAIT.min(timeout / 2));
        Self { leader_wait: at_most.unwrap_or(LEADER_WAIT), permission_wait, ..self.clone() }
    }

    /// The guard that refuses growth while memory is low.
    pub fn memory(&self) -> &MemoryGuard {
        &self.memory
    }

    /// The bytes of replaced payloads that stay in memory until a running snapshot is complete.
    pub fn bytes_held_by_snapshot(&self) -> u64 {
        self.replica().snapshot_memory.bytes()
    }

    /// How long this node has spent applying log entries since it started.
    pub fn apply_time(&self) -> Duration {
        Duration::from_nanos(self.replica().apply_ns.load(Ordering::Relaxed))
    }

    pub(in crate::store) fn check_memory(&self, command: &Command) -> Result<(), StoreError> {
        if self.memory.is_active() {
            self.read(|catalog| self.memory.check(command, catalog))?;
        }
        Ok(())
    }

    pub(in crate::store) fn proposer(&self) -> &Proposer<CatalogReplica> {
        &self.proposer
    }

    pub(in crate::store) fn waits(&self) -> &Waits {
        &self.replica().waits
    }

    /// Notifies the receiver whenever an output may have changed.
    pub fn watch_outputs(&self) -> tokio::sync::watch::Receiver<()> {
        self.waits().outputs.subscribe()
    }

    /// A read barrier: waits until the local catalog has every change that any node acknowledged before this call. The
    /// timeout is `wait_max`, or 5 s by default.
    ///
    /// # Errors
    /// [`StoreError::NotCurrent`] if the local catalog may still be stale.
    pub async fn catch_up(&self, wait_max: Option<Duration>) -> Result<(), StoreError> {
        Ok(self.reader.catch_up(wait_max).await?)
    }

    /// Runs `read` under the catalog's lock. It must be short and must not block, and observers must not call this. Use
    /// [`Self::view`] for long work. Recent changes through other nodes may be missing; see [`Self::catch_up`].
    pub fn read<T>(&self, read: impl FnOnce(&Catalog) -> T) -> T {
        self.replica().read(read)
    }

    /// A snapshot of the current state, as an independent value. Cheap at any size.
    pub fn view(&self) -> Catalog {
        self.read(Catalog::clone)
    }

    /// As [`Self::view`], but never in the middle of a log entry: equal on all nodes at an equal index.
    pub fn comparable_view(&self) -> Catalog {
        self.read_between_entries(Catalog::clone)
    }

    /// As [`Self::read`], but never in the middle of a log entry.
    pub fn read_between_entries<T>(&self, read: impl FnOnce(&Catalog) -> T) -> T {
        self.replica().between_entries(read)
    }

    /// The latest state hash; `None` until the first one is computed. The hash of a small catalog is at most
    /// `max_age` old, unless another call is computing it. A large catalog is hashed only at intervals.
    pub async fn state_hash(&self, max_age: Duration) -> Option<IndexedHash> {
        let hasher = &self.replica().hasher;
        if self.read(|catalog| hasher.is_due_on_request(catalog, max_age)) {
            let _is_late = tokio::time::timeout(HASH_WAIT_MAX, hasher.start(self.comparable_view())).await;
        }
        hasher.latest()
    }

    /// The commit latency of commands submitted through [`Self::propose`].
    pub fn commit_times(&self) -> &Histogram {
        &self.commit_times
    }

    /// Encodes a command in the cluster's current format, which all members can read.
    pub(in crate::store) fn encode(&self, command: &Command) -> Bytes {
        wire::encode_command(command, self.proposer.format())
    }

    /// Proposes a command and waits until it is on disk and applied here.
    ///
    /// # Errors
    /// [`StoreError`]. The command had no effect, unless [`StoreError::may_have_applied`] is true.
    pub async fn propose(&self, command: Command) -> Result<Outcome, StoreError> {
        self.propose_encoded(self.encode(&command)).await
    }

    async fn propose_encoded(&self, command: Bytes) -> Result<Outcome, StoreError> {
        let begun = clock::monotonic();
        let response = self.proposer.propose(command).instrument(traces::commit()).await?;
        self.commit_times.record(begun.elapsed());
        response.map_err(StoreError::of_rejection)
    }

    /// Makes a change on behalf of a caller, and returns the completed operation (U-P1).
    ///
    /// # Errors
    /// [`StoreError`].
    pub async fn mutate(
        &self,
        mut change: Change,
        context: MutationContext,
    ) -> Result<Arc<Operation>, StoreError> {
        match &mut change {
            Change::CreateBroker(input) => input.session_expiry_s = WEEK_S,
            Change::CreateRegistry(input) => input.session_expiry_s = WEEK_S,
            _ => {}
        }
        // A retry changes nothing, but must wait like the first attempt.
        let may_change_permissions = match &change {
            Change::SetRules(_) | Change::UpdateDevice(_) => true,
            Change::UpdateRegistry(input) => input.attributes.sessions.private_monitoring == Some(true),
            _ => false,
        };
        let mutation = Mutation {
            at: clock::now(),
            operation_id: OperationId::new(fresh_id()),
            subject: context.subject,
            idempotency_key: context.idempotency_key,
            change,
        };
        let begun = clock::monotonic();
        let outcome = self.propose_user_change(&Command::Mutate(mutation)).await?;
        let Outcome::Operation(operation) = outcome else { return Err(unexpected(&outcome)) };
        if may_change_permissions {
            self.until_permissions_in_effect(begun.elapsed()).await;
        }
        Ok(operation)
    }

    /// Waits until every serving node enforces the latest change of permissions: topic rules, the labels that they
    /// use, or turning on `private_monitoring`. A node that does not respond is evicted. The change is committed
    /// anyway, so the wait ends without an error, well before the caller's timeout. `spent` is the part of that timeout
    /// that is used up.
    pub async fn until_permissions_in_effect(&self, spent: Duration) {
        let (done, in_effect) = tokio::sync::oneshot::channel::<()>();
        self.barrier.wait(self.waits().permissions_changed_at.load(Ordering::Acquire), move || drop(done));
        let _is_late = tokio::time::timeout(self.permission_wait.saturating_sub(spent), in_effect).await;
    }

    /// Creates an API token, or registers the key of a service account.
    ///
    /// # Errors
    /// [`StoreError`].
    pub async fn create_token(&self, token: ApiToken) -> Result<Arc<ApiToken>, StoreError> {
        let new = NewToken { token, condition: TokenCondition::Always };
        token_of(self.propose_user_change(&Command::CreateToken(new)).await?)
    }

    /// Revokes a token or key and returns it.
    ///
    /// # Errors
    /// [`StoreError`].
    pub async fn revoke_token(&self, id: TokenId) -> Result<Arc<ApiToken>, StoreError> {
        token_of(self.propose_user_change(&Command::RevokeToken { id }).await?)
    }

    /// Creates the first admin token, from the secret generated at first start. If an admin token already exists,
    /// returns that one instead.
    ///
    /// # Errors
    /// [`StoreError`].
    pub async fn ensure_administrator(&self, hash: TokenHash) -> Result<Arc<ApiToken>, StoreError> {
        self.put_token(operator_token(hash, TokenCondition::NoAdministrator)).await
    }

    /// Creates an admin token for the secret that the operator supplies at every start, unless that token exists.
    ///
    /// # Errors
    /// [`StoreError`].
    pub async fn ensure_token_of_file(&self, hash: TokenHash) -> Result<Arc<ApiToken>, StoreError> {
        if let Some(known) = self.read(|catalog| catalog.token_by_hash(&hash).cloned()) {
            return Ok(known);
        }
        self.put_token(operator_token(hash, TokenCondition::NewSecret)).await
    }

    /// Retries a startup change, such as [`Self::ensure_administrator`], until it is committed. Each attempt waits
    /// until the node is serving, so that `attempt` reads current cluster state. `what` names the change in log
    /// messages. If the node shuts down before it ever serves, the future never resolves, and the caller must drop it.
    ///
    /// # Errors
    /// Only permanent errors: the change is invalid, or the node is shutting down.
    pub async fn until_stored<T, Attempt>(
        &self,
        what: &str,
        attempt: impl FnMut() -> Attempt,
    ) -> Result<T, StoreError>
    where
        Attempt: Future<Output = Result<T, StoreError>>,
    {
        duty::until_stored(self.lease.clone(), what, attempt).await
    }

    /// Proposes a stored message, without waiting. `on_done` is called exactly once: on the apply thread, after the
    /// message is durable and observers are notified, or immediately on the caller's thread if the message cannot be
    /// proposed. `on_done` must be short and must not block.
    pub fn set_permanent_async(
        &self,
        message: SetPermanent,
        urgency: Urgency,
        on_done: impl FnOnce(Result<(), StoreError>) + Send + 'static,
    ) {
        self.submit(&Command::SetPermanent(message), urgency, on_done);
    }

    /// As [`Self::set_permanent_async`], for any command.
    pub(crate) fn submit(
        &self,
        command: &Command,
        urgency: Urgency,
        on_done: impl FnOnce(Result<(), StoreError>) + Send + 'static,
    ) {
        if let Err(error) = self.check_writable(command).and_then(|()| self.check_memory(command)) {
            return on_done(Err(error));
        }
        let last_part = self.submit_all_but_last_part(self.encode(command));
        self.proposer.try_submit_with(urgency, last_part, move |response| {
            on_done(match response {
                Ok(Ok(_)) => Ok(()),
                Ok(Err(rejection)) => Err(StoreError::of_rejection(rejection)),
                Err(error) => Err(error.into()),
            });
        });
    }

    /// Returns a small command unchanged. Splits a large one, proposes all parts but the last, and returns the last.
    /// The parts are proposed immediately, so that the caller's later commands cannot overtake them.
    fn submit_all_but_last_part(&self, mut bytes: Bytes) -> Bytes {
        if bytes.len() <= WHOLE_COMMAND_BYTES_MAX.get() {
            return bytes;
        }
        let (command, at, mut number) = (rand::random(), clock::now(), 0);
        loop {
            let piece = bytes.split_to(bytes.len().min(PART_BYTES.get()));
            let is_last = bytes.is_empty();
            let part =
                self.encode(&Command::Part(CommandPart { command, number, is_last, at, bytes: piece }));
            if is_last {
                return part;
            }
            // If a part is lost, applying the last part reports the error.
            self.proposer.try_submit(part, drop);
            number += 1;
        }
    }

    /// Proposes a change that a caller waits for. Retries while a leader election is in progress.
    pub(in crate::store) async fn propose_user_change(
        &self,
        command: &Command,
    ) -> Result<Outcome, StoreError> {
        self.until_writable(command).await?;
        self.check_memory(command)?;
        let encoded = || match command {
            Command::ReplaceStored(..) | Command::OverrideConfig(..) => {
                self.submit_all_but_last_part(self.encode(command))
            }
            _ => self.encode(command),
        };
        let begun = clock::monotonic();
        loop {
            let left = self.leader_wait.saturating_sub(begun.elapsed());
            self.until_serves(left).await?;
            match self.propose_encoded(encoded()).await {
                Err(StoreError::NoLeader { may_have_applied: false })
                    if begun.elapsed() < self.leader_wait =>
                {
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                result => return result,
            }
        }
    }

    /// Waits for a valid lease, which usually returns quickly. A fenced node accepts no user changes even if it can
    /// reach a leader: the other nodes proceed without it, so its response could already be outdated.
    async fn until_serves(&self, at_most: Duration) -> Result<(), StoreError> {
        let since_ns = match &*self.lease.state().borrow() {
            LeaseState::Fenced { since_ns, .. } => *since_ns,
            LeaseState::Serving { .. } => now_ns(),
        };
        let is_cut_off = Duration::from_nanos(now_ns().saturating_sub(since_ns)) > CUT_OFF_AFTER;
        let at_most = if is_cut_off || self.lease.is_over() { Duration::ZERO } else { at_most };
        // `timeout` polls the future first, so a valid lease succeeds even with a zero timeout.
        let waited = tokio::time::timeout(at_most, self.lease.until_valid()).await;
        waited.map_err(|_elapsed| {
            let reason = "this node has lost its cluster".to_owned();
            StoreError::Unavailable { reason, may_have_applied: false }
        })
    }

    async fn put_token(&self, new: NewToken) -> Result<Arc<ApiToken>, StoreError> {
        token_of(self.propose(Command::CreateToken(new)).await?)
    }
}

fn token_of(outcome: Outcome) -> Result<Arc<ApiToken>, StoreError> {
    match outcome {
        Outcome::Token(token) => Ok(token),
        outcome => Err(unexpected(&outcome)),
    }
}

fn operator_token(hash: TokenHash, condition: TokenCondition) -> NewToken {
    let token = ApiToken {
        id: TokenId::new(fresh_id()),
        name: OPERATOR_TOKEN_NAME.into(),
        role: Some(Role::Administrator),
        grants: Vec::new(),
        proof: TokenProof::Secret(hash),
        created_at: clock::now(),
        created_by: SmolStr::default(),
        expires_at: None,
        last_used_at: None,
        sso: None,
    };
    NewToken { token, condition }
}

/// The error for an outcome that does not match its command, which should be impossible. This does not panic, because
/// the change has already been applied.
pub(in crate::store) fn unexpected(outcome: &Outcome) -> StoreError {
    StoreError::Unavailable { reason: format!("unexpected outcome {outcome:?}"), may_have_applied: true }
}
