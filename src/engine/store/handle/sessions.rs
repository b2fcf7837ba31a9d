//! [`CatalogHandle`] methods that open, change, close and query sessions.
//!
//! Session commands are *essential*: they may use half of the disk reserve, so clients can still connect and disconnect
//! while other catalog changes are rejected.

use std::borrow::Cow;
use std::sync::Arc;

use super::catalog::{CatalogHandle, unexpected};
use crate::domain::catalog::{
    Catalog, ChangeSubscriptions, CloseSession, Command, LogPosition, MailboxChange, OpenSession, Outcome,
    Page, PageRequest, SessionFilter, WillKey,
};
use crate::domain::label_source::LabelSource;
use crate::domain::pattern::ClientIdValue;
use crate::domain::principal::Principal;
use crate::domain::queue::copies::each_partition;
use crate::domain::session::{Session, SessionId};
use crate::domain::stamp::Stamp;
use crate::mqtt::packet::subscribe::SubackCode;
use crate::store::Urgency;
use crate::store::error::StoreError;
use crate::store::queues::destinations::{self, SubscriberIndex};

/// A session that was opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OpenedSession {
    /// The command's log index. After a takeover, the new session may be used only once this entry is in effect on all
    /// nodes.
    pub index: u64,
    /// The session with the same username and client ID that this one took over.
    pub replaced: Option<SessionId>,
}

/// Subscriptions that were changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangedSubscriptions {
    /// The position of the command.
    pub position: LogPosition,
    /// Whether the change has a log entry, which must be in effect on all nodes before the change is confirmed.
    pub is_logged: bool,
    /// The SUBACK code for each requested filter, in order.
    pub codes: Vec<SubackCode>,
    /// The spool item that queues the matching stored messages for a persistent session.
    pub spooled: Option<Stamp>,
}

impl ChangedSubscriptions {
    /// The result of a change that only repeats subscriptions of a persistent session. All nodes have those already,
    /// because the connection's CONNACK or an earlier SUBACK has waited for them.
    pub fn repeated(change: &ChangeSubscriptions, catalog: &Catalog) -> Self {
        let codes = change.added.iter().map(|(_, options)| SubackCode::Granted(options.qos)).collect();
        let position = LogPosition { index: catalog.applied_index(), offset: u32::MAX };
        Self { position, is_logged: false, codes, spooled: None }
    }
}

impl CatalogHandle {
    /// Rechecks a subscriber's permission for a message that was permitted when it was queued. Only permissions that
    /// come from topic rules can change.
    pub fn may_still_read(
        &self,
        principal: &Principal,
        labels: &LabelSource,
        client_id: ClientIdValue<'_>,
        topic: &str,
    ) -> bool {
        match principal {
            Principal::Broker(_) => true,
            Principal::Registry(_) if topic.starts_with('$') => true,
            _ => self.read(|catalog| catalog.may_read(principal, labels, client_id, topic)),
        }
    }

    /// Proposes to open a session, without waiting. See [`Self::set_permanent_async`] for `on_done`. After an error
    /// that may have been applied, the caller must close the session.
    pub fn open_session_async(
        &self,
        session: OpenSession,
        urgency: Urgency,
        on_done: impl FnOnce(Result<OpenedSession, StoreError>) + Send + 'static,
    ) {
        let (id, command) = (session.id, Command::OpenSession(session));
        if let Err(error) = self.check_pauses_recorded().and_then(|()| self.check_memory(&command)) {
            return on_done(Err(error));
        }
        let memory = Arc::clone(&self.memory);
        self.submit_essential(&command, urgency, move |result| {
            memory.note_open_decided(id);
            on_done(result.and_then(|outcome| match outcome {
                Outcome::SessionOpened { index, replaced } => Ok(OpenedSession { index, replaced }),
                outcome => Err(unexpected(&outcome)),
            }));
        });
    }

    /// Proposes to change a session's subscriptions, without waiting. See [`Self::set_permanent_async`] for `on_done`.
    /// A change that would have no effect is answered at once, without a log entry.
    pub fn change_subscriptions_async(
        &self,
        change: ChangeSubscriptions,
        urgency: Urgency,
        on_done: impl FnOnce(Result<ChangedSubscriptions, StoreError>) + Send + 'static,
    ) {
        let repeated = |it: &Catalog| {
            it.is_mere_resubscription(&change).then(|| ChangedSubscriptions::repeated(&change, it))
        };
        if let Some(changed) = self.read(repeated) {
            return on_done(Ok(changed));
        }
        let command = Command::ChangeSubscriptions(change);
        if let Err(error) = self.check_memory(&command) {
            return on_done(Err(error));
        }
        self.submit_essential(&command, urgency, |result| {
            on_done(result.and_then(|outcome| match outcome {
                Outcome::SubscriptionsChanged { position, codes, spooled } => {
                    Ok(ChangedSubscriptions { position, is_logged: true, codes, spooled })
                }
                outcome => Err(unexpected(&outcome)),
            }));
        });
    }

    /// Proposes to close a session, without waiting. See [`Self::set_permanent_async`] for `on_done`. After an error,
    /// the caller must retry unless this node's epoch has ended.
    pub fn close_session_async(
        &self,
        session: CloseSession,
        urgency: Urgency,
        on_done: impl FnOnce(Result<(), StoreError>) + Send + 'static,
    ) {
        self.submit_essential(&Command::CloseSession(session), urgency, |result| on_done(result.map(|_| ())));
    }

    /// Proposes a command's new status ahead of the parked closes, without waiting. Does nothing if no close is parked,
    /// because the report would come too late.
    pub fn report_before_parked_closes(&self, change: MailboxChange) {
        if self.proposer().has_parked_commands() {
            self.proposer().try_submit_before_parked(self.encode(&Command::ChangeMailbox(change)), drop);
        }
    }

    /// Ends a persistent session, with its queue and its connection.
    ///
    /// # Errors
    /// [`StoreError`]; a rejection if there is no such session.
    pub async fn delete_session(&self, id: SessionId) -> Result<(), StoreError> {
        self.propose_user_change(&Command::DeleteSession { id }).await.map(drop)
    }

    /// Reports how far partitions have consumed the spool. A report that is not urgent shares the entry of any parked
    /// closes. See [`Self::set_permanent_async`] for `on_done`.
    pub fn spool_taken_async(
        &self,
        reports: Vec<(u16, Stamp)>,
        is_urgent: bool,
        on_done: impl FnOnce(Result<(), StoreError>) + Send + 'static,
    ) {
        let may_wait = !is_urgent && self.proposer().has_parked_commands();
        let urgency = if may_wait { Urgency::Piggyback } else { Urgency::Background };
        self.submit_essential(&Command::SpoolTaken(reports), urgency, |result| on_done(result.map(drop)));
    }

    /// Reports that partitions have reached these placement versions. A report is ignored if the placement has changed
    /// since. See [`Self::set_permanent_async`] for `on_done`.
    pub fn settle_partitions_async(
        &self,
        reports: Vec<(u16, Stamp)>,
        on_done: impl FnOnce(Result<(), StoreError>) + Send + 'static,
    ) {
        self.submit_essential(&Command::SettlePartitions(reports), Urgency::Immediate, |result| {
            on_done(result.map(drop))
        });
    }

    pub(in crate::store) fn submit_essential(
        &self,
        command: &Command,
        urgency: Urgency,
        on_done: impl FnOnce(Result<Outcome, StoreError>) + Send + 'static,
    ) {
        let command = self.encode(command);
        self.proposer().try_submit_essential(urgency, command, move |response| {
            on_done(match response {
                Ok(result) => result.map_err(StoreError::of_rejection),
                Err(error) => Err(error.into()),
            });
        });
    }

    /// Looks up a session by its ID.
    pub fn session(&self, id: SessionId) -> Option<Arc<Session>> {
        self.read(|catalog| catalog.session(id).map(Cow::into_owned))
    }

    /// A page of the sessions that `filter` selects, in order of their identifiers. Works on a view, so it blocks no
    /// other task, but may take a while for a large space.
    pub fn sessions(&self, filter: &SessionFilter, page: &PageRequest) -> Page<Arc<Session>> {
        self.view().sessions(filter, page)
    }

    /// How many sessions a node has, by its Raft identifier.
    pub fn sessions_of_node_count(&self, node: u32) -> u64 {
        self.read(|catalog| catalog.sessions_of_node_count(node))
    }

    /// Keeps `guard` alive until each partition in the bit set has consumed the spool up to `stamp`. There is no time
    /// limit, so a caller waits at most once for each item that it has added.
    pub fn hold_until_spool_taken(
        &self,
        partitions: u64,
        stamp: Stamp,
        guard: &Arc<impl Send + Sync + 'static>,
    ) {
        self.read(|catalog| {
            for partition in lagging(catalog, partitions, stamp) {
                let guard = Arc::clone(guard);
                self.waits().spool.add((partition, stamp), Box::new(move |()| drop(guard)));
            }
        });
    }

    /// Waits until the item with this stamp is in all the queues that it affects. The wait lasts while one of those
    /// queues is in a stopped partition, so callers set a time limit.
    pub async fn until_spool_taken(&self, stamp: Stamp, subscribers: &impl SubscriberIndex) {
        let waits: Vec<_> = self.read(|catalog| {
            let partitions = destinations::pending_partitions(catalog, subscribers, stamp);
            each_partition(partitions).map(|partition| self.waits().spool.wait((partition, stamp))).collect()
        });
        for wait in waits {
            wait.await;
        }
    }

    /// Waits until a last will is published or cancelled.
    pub async fn until_will_ended(&self, key: WillKey) {
        while let Some(wait) =
            self.read(|catalog| catalog.pending_will(key).map(|_| self.waits().wills.wait(key)))
        {
            wait.await;
        }
    }
}

/// The partitions of a bit set that have yet to consume an item at or before `stamp`.
fn lagging(catalog: &Catalog, partitions: u64, stamp: Stamp) -> impl Iterator<Item = u16> {
    each_partition(partitions)
        .filter(move |it| catalog.first_unconsumed(*it).is_some_and(|first| first <= stamp))
}
