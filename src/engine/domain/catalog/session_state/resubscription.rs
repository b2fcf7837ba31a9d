//! Recognizes a SUBSCRIBE that needs no log entry. Most firmware subscribes after every CONNECT, even if its session
//! was resumed.

use crate::domain::catalog::command::ChangeSubscriptions;
use crate::domain::catalog::state::Catalog;
use crate::domain::device_command::CommandStatus;
use crate::domain::subscription::split_shared;

impl Catalog {
    /// Whether a change only repeats subscriptions of a persistent session, so that applying it would have no effect.
    ///
    /// A filter that asks for stored messages does not qualify, even if this catalog has none: the catalog may be
    /// behind, and the log orders stored messages with the updates of their topics.
    pub fn is_mere_resubscription(&self, change: &ChangeSubscriptions) -> bool {
        !change.wants_stored.contains(&true) && self.repeats_subscriptions(change)
    }

    /// Whether applying a change would have no effect other than queueing stored messages.
    pub fn repeats_subscriptions(&self, change: &ChangeSubscriptions) -> bool {
        let ChangeSubscriptions { id, epoch, added, wants_stored, removed, .. } = change;
        if !removed.is_empty() || wants_stored.len() != added.len() {
            return false;
        }
        let connection = self.open_connection(*id, *epoch);
        let Some(session) = connection.and_then(|it| self.session(self.persistent_session_of(it.id)?)) else {
            return false;
        };
        // A SUBSCRIBE also assigns waiting commands, and can displace members of a shared subscription.
        let has_waiting_command = session.principal.device().is_some_and(|device| {
            self.mailboxes.pending(device).any(|command| command.status == CommandStatus::Waiting)
        });
        if has_waiting_command || added.len() > session.subscriptions.len() {
            return false;
        }
        let known = session.subscriptions.lookup();
        added
            .iter()
            .all(|(filter, options)| split_shared(filter).is_none() && known(filter) == Some(*options))
    }
}
