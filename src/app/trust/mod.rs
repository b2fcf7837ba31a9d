//! Keeps the private CA and the administrator's token the same on every node of a cluster.
//!
//! After joining, a node requests both from the other members, over peer links with mutual TLS. The Raft log is not
//! used, because it would copy the secrets into every snapshot and backup. Nor is the join response, because it would
//! not reach the existing members of an upgraded cluster. Members can already admit nodes and write to the log, so this
//! grants them nothing new. Older releases do not support the request; each node then keeps its own CA.
//!
//! The server key is shared together with the CA's key, so that devices that pin it can connect to any node.
//!
//! Files that the operator supplies (`security.tls_cert`, `security.admin_token_file`) are never requested or shared.
//!
//! [`decision`] is the pure choice between a node's own CA and its cluster's.

mod decision;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use prost::Message as _;
use rookery_background::Backoff;
use rookery_engine::clock;
use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::token::Role;
use rookery_engine::input;
use rookery_engine::store::Store;
use rookery_proto::rookery::node::v1::{AskTrust, Question, Trust, question};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use zeroize::Zeroizing;

use self::decision::{TrustDecision, TrustReply, TrustSituation};
use super::file_access;
use super::setup::admin_token::save_admin_token;
use super::setup::first_start::{ADMIN_TOKEN_FILE, FOUNDER, own_certificates};
use crate::api::access::hash_secret;
use crate::config::Config;
use crate::pki::ServerPkiError;
use crate::pki::joint;

/// The interval between requests while a node waits for the CA.
const ROUND: Duration = Duration::from_millis(200);

/// The request timeout while a node waits for the CA.
const REPLY_MAX: Duration = Duration::from_secs(1);

/// Time between attempts to write the CA.
const RETRY: Duration = Duration::from_secs(10);

/// How long a node waits for unresponsive members before it chooses a CA without them.
const WAIT_MAX: Duration = Duration::from_secs(20);

/// The initial retry delay after incomplete responses. It doubles with each round.
const SOON: Duration = Duration::from_secs(3);

/// Time until all members are asked again, if nothing has changed.
const REFRESH: Duration = Duration::from_secs(60);

/// The result of asking all other members.
struct TrustRound {
    /// Whether this node was in the member list that was asked. A later list may have members that were not.
    is_listed: bool,
    /// Each other member's ID with its response.
    replies: Vec<(u64, TrustReply)>,
}

/// Exchanges the CA and the admin token with other members.
pub struct SharedTrust {
    store: Arc<Store>,
    data_dir: PathBuf,
    /// The directory of the private CA; `None` if the operator supplies the certificate.
    authority: Option<PathBuf>,
    /// Whether the node uses the generated admin token in its data directory, rather than an operator's file.
    has_own_token: bool,
}

impl SharedTrust {
    pub fn new(store: Arc<Store>, config: &Config) -> Self {
        Self {
            store,
            data_dir: config.node.data_dir.clone(),
            authority: config.security.tls.is_none().then(|| own_certificates(config)),
            has_own_token: config.security.admin_token_file.is_none(),
        }
    }

    /// Handles another member's request for the CA or the token.
    ///
    /// # Errors
    /// When the files of the CA cannot be read.
    pub async fn answer(self: &Arc<Self>, asked: AskTrust) -> Result<Trust, ServerPkiError> {
        self.with_files(move |this| this.read(asked)).await
    }

    /// Runs `work`, which may use the files of the CA and the token.
    async fn with_files<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> T {
        let this = Arc::clone(self);
        file_access::run(&self.data_dir, move || work(&this)).await
    }

    fn read(&self, asked: AskTrust) -> Result<Trust, ServerPkiError> {
        // The first node writes its token file before the token is committed to the catalog.
        let has_administrator = self.store.catalog().read(Catalog::has_administrator);
        let mut trust = Trust { unsettled: !self.is_settled() || !has_administrator, ..Trust::default() };
        if let Some(directory) = self.authority.as_ref().filter(|_| !trust.unsettled) {
            trust.authorities = joint::trusted(directory);
            if asked.authority_key
                && let Some(own) = joint::authority(directory)?
            {
                trust.authority_key = own.key.to_string();
                trust.server_key = own.server_key.map(|key| key.pem().to_owned()).unwrap_or_default();
            }
        }
        if asked.administrator_token {
            trust.administrator_token = self.token().map(|token| token.to_string()).unwrap_or_default();
        }
        Ok(trust)
    }

    /// Chooses the CA, then keeps the files in sync. Notifies `renewed` when the server needs a new certificate.
    pub async fn run(self: Arc<Self>, renewed: Arc<Notify>) {
        let mut status = self.store.status();
        if status.wait_for(|status| status.node_id != 0).await.is_err() {
            return;
        }
        if let Some(directory) = &self.authority
            && !self.with_files(Self::is_settled).await
        {
            while let Err(error) = self.settle(directory).await {
                tracing::error!(%error, "this node cannot adopt its cluster's CA yet, and is not serving");
                sleep(RETRY).await;
            }
            renewed.notify_one();
        }
        let mut members = self.store.members();
        let mut backoff = Backoff::new(SOON, REFRESH);
        loop {
            members.borrow_and_update();
            let pause = if self.refresh().await { REFRESH } else { backoff.next_delay() };
            // A new member may have another CA, and an upgraded node can answer now.
            match timeout(pause, members.changed()).await {
                Ok(Ok(())) => backoff.reset(),
                Ok(Err(_ended)) => return,
                Err(_elapsed) => {}
            }
        }
    }

    fn is_settled(&self) -> bool {
        self.authority.as_ref().is_none_or(|directory| !joint::is_unsettled(directory))
    }

    fn own_id(&self) -> u64 {
        self.store.status().borrow().node_id
    }

    /// The administrator's token of the data directory, if the cluster accepts it.
    fn token(&self) -> Option<Zeroizing<String>> {
        let path = self.data_dir.join(ADMIN_TOKEN_FILE);
        let text = self.has_own_token.then(|| input::file::text(&path).ok()).flatten()?;
        let token = Zeroizing::new(text.trim().to_owned());
        let hash = hash_secret(token.as_bytes());
        let is_in_force = |catalog: &Catalog| {
            catalog.token_by_hash(&hash).is_some_and(|token| token.role == Some(Role::Administrator))
        };
        self.store.catalog().read(is_in_force).then_some(token)
    }

    /// Sends a request to all other members.
    async fn ask(&self, asked: AskTrust, limit: Duration) -> TrustRound {
        let question = Question { question: Some(question::Question::Trust(asked)) }.encode_to_vec();
        let own_id = self.own_id();
        let members = Arc::clone(&self.store.members().borrow());
        let others = members.iter().map(|member| member.node_id).filter(|node_id| *node_id != own_id);
        let replies = others.map(async |node_id| {
            let answer = timeout(limit, self.store.ask(node_id, question.clone().into())).await;
            (node_id, answer.map_or(TrustReply::Silent, TrustReply::new))
        });
        let is_listed = members.iter().any(|member| member.node_id == own_id);
        TrustRound { is_listed, replies: join_all(replies).await }
    }

    /// Chooses this node's permanent CA: its own, or the cluster's.
    async fn settle(self: &Arc<Self>, directory: &Path) -> Result<(), ServerPkiError> {
        if self.own_id() == u64::from(FOUNDER) {
            let directory = directory.to_owned();
            return self.with_files(move |_| joint::settle(&directory)).await;
        }
        let begun = clock::monotonic();
        loop {
            let round =
                self.ask(AskTrust { authority_key: true, administrator_token: true }, REPLY_MAX).await;
            let (directory, waited) = (directory.to_owned(), clock::monotonic().duration_since(begun));
            if self.with_files(move |this| this.try_to_settle(&directory, &round, waited)).await? {
                return Ok(());
            }
            sleep(ROUND).await;
        }
    }

    /// Returns whether the replies were enough to choose the CA.
    fn try_to_settle(
        &self,
        directory: &Path,
        round: &TrustRound,
        waited: Duration,
    ) -> Result<bool, ServerPkiError> {
        self.take_token(&round.replies);
        let situation = TrustSituation {
            own_id: self.own_id(),
            is_listed: round.is_listed,
            waits_for_unresponsive: waited < WAIT_MAX,
            trusted: joint::trusted(directory),
            has_clients: joint::has_clients(directory),
        };
        match situation.decide(&round.replies) {
            TrustDecision::Wait => return Ok(false),
            TrustDecision::Keep => joint::settle(directory)?,
            TrustDecision::Adopt(authority) => {
                if let Some(aside) = joint::adopt(directory, &authority)? {
                    tracing::warn!(
                        aside = %aside.display(),
                        "this node has the CA of its cluster from now on; devices that trust only the one that it had \
                         before need the new pki/ca.pem"
                    );
                }
            }
        }
        Ok(true)
    }

    /// Updates the token file and `ca.pem` from the other members. Returns whether all responses were complete.
    async fn refresh(self: &Arc<Self>) -> bool {
        let wants_token = self.has_own_token && self.with_files(|this| this.token().is_none()).await;
        let asked = AskTrust { authority_key: false, administrator_token: wants_token };
        let replies = self.ask(asked, REFRESH).await.replies;
        let is_complete = replies.iter().all(|(_, reply)| {
            !matches!(reply, TrustReply::Silent | TrustReply::Trust(Trust { unsettled: true, .. }))
        });
        self.with_files(move |this| {
            this.take_token(&replies);
            this.list_authorities(&replies);
        })
        .await;
        is_complete
    }

    /// Adds the CAs of the other members to `ca.pem`.
    fn list_authorities(&self, replies: &[(u64, TrustReply)]) {
        let Some(directory) = &self.authority else { return };
        let authorities = replies.iter().filter_map(|(_, reply)| match reply {
            TrustReply::Trust(trust) => joint::first(&trust.authorities),
            _ => None,
        });
        match joint::list_others(directory, &authorities.collect::<String>()) {
            Ok(true) => tracing::info!(
                "the nodes of this cluster have several CAs; pki/ca.pem lists all of them, so that clients which get it trust \
                 every node"
            ),
            Ok(false) => {}
            Err(error) => tracing::warn!(%error, "the CAs of the other nodes cannot be listed"),
        }
    }

    /// Saves the admin token received from another node, unless this node already has a valid one.
    fn take_token(&self, replies: &[(u64, TrustReply)]) {
        let tokens = replies.iter().filter_map(|(_, reply)| match reply {
            TrustReply::Trust(trust) => {
                Some(trust.administrator_token.as_str()).filter(|token| !token.is_empty())
            }
            _ => None,
        });
        let Some(token) = tokens.into_iter().next().filter(|_| self.has_own_token && self.token().is_none())
        else {
            return;
        };
        if let Err(error) = save_admin_token(&self.data_dir.join(ADMIN_TOKEN_FILE), token) {
            tracing::warn!(%error, "cannot save the admin token");
        }
    }
}
