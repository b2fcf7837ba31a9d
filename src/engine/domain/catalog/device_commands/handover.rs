//! Assigns device commands to connections. The catalog has all subscriptions, so every node makes the same choice.

use std::cmp::Reverse;
use std::sync::Arc;

use crate::domain::address::CanonicalTopic;
use crate::domain::catalog::clients::admission::admitted;
use crate::domain::catalog::clients::session_lookup::SessionLookup;
use crate::domain::catalog::entity::Device;
use crate::domain::catalog::event::Event;
use crate::domain::catalog::state::Catalog;
use crate::domain::device_command::{CommandCarrier, CommandStatus, Handover, MailboxCommand};
use crate::domain::id::DeviceId;
use crate::domain::interest::possible_names;
use crate::domain::names::Names as _;
use crate::domain::principal::Principal;
use crate::domain::resolve::{self, TopicOptions};
use crate::domain::session::Session;
use crate::domain::subscription::{Subscriptions, split_shared};
use crate::domain::timestamp::Timestamp;

/// A device's connection and its subscriptions.
struct Recipient {
    connection: Arc<Session>,
    subscriptions: Subscriptions,
}

impl Catalog {
    /// Assigns each waiting command, in order, to the newest connection that subscribes to it. If `now` is unknown, an
    /// expired command may be assigned, and the connection then skips it. Deferred bulk commands enter the mailbox
    /// first, and paused ones are left out.
    pub(in crate::domain::catalog) fn hand_over(
        &mut self,
        device: &DeviceId,
        now: Option<Timestamp>,
        events: &mut Vec<Event>,
    ) {
        let is_due = |it: &&Arc<MailboxCommand>| {
            it.status == CommandStatus::Waiting && now.is_none_or(|now| now < it.expires_at)
        };
        let has_deferred = self.has_deferred_commands(device);
        let has_work = has_deferred || self.mailboxes.pending(device).any(|it| is_due(&it));
        let Some(owner) = has_work.then(|| self.devices.get(device).cloned()).flatten() else { return };
        let mut recipients = self.recipients(&owner, false);
        let Some(connected_at) = recipients.first().map(|it| it.connection.opened_at) else { return };
        // A device may have leaked hundreds of equal connections, of which only the newest can get a command. Matching
        // every command against each of them at every disconnect would stall the log for all clients.
        recipients.dedup_by(|older, newer| older.subscriptions == newer.subscriptions);
        let first = |catalog: &Self, command: &Arc<MailboxCommand>| {
            recipients.iter().find_map(|it| catalog.handover_to(it, &owner, command))
        };
        let held = self.held_commands(&owner);
        let due = |catalog: &Self| -> Vec<Handover> {
            let waiting =
                catalog.mailboxes.pending(device).filter(is_due).filter(|it| !held.contains(&it.id));
            waiting.filter_map(|command| first(catalog, command)).collect()
        };
        if has_deferred {
            let newest_due = due(self).iter().map(|it| it.command.order_index).max();
            let is_wanted = |catalog: &Self, command: &Arc<MailboxCommand>| first(catalog, command).is_some();
            self.release_deferred_commands(
                &owner,
                newest_due,
                is_wanted,
                now.unwrap_or(connected_at),
                events,
            );
        }
        for handover in due(self) {
            let send = |command: &mut MailboxCommand| {
                (command.status, command.carrier) = (CommandStatus::Sent, Some(handover.carrier));
                command.attempts = command.attempts.saturating_add(1);
            };
            self.change_command(device, handover.command.id, send, events);
            events.push(Event::CommandSent(Arc::new(handover)));
        }
    }

    /// Whether a connection of the device subscribes to the command.
    pub fn has_recipient(&self, device: &Device, command: &Arc<MailboxCommand>) -> bool {
        self.recipients(device, false).iter().any(|it| self.handover_to(it, device, command).is_some())
    }

    /// Sends a copy of a newly accepted command to the device's live views.
    pub(super) fn show_command(
        &self,
        device: &Device,
        command: &Arc<MailboxCommand>,
        events: &mut Vec<Event>,
    ) {
        let views = self.recipients(device, true);
        let shown = views.iter().filter_map(|view| self.handover_to(view, device, command));
        events.extend(shown.map(|handover| Event::CommandSent(Arc::new(handover))));
    }

    /// The connections of a device, or its live views; the newest first. Leaves out connections that have no
    /// subscriptions, or that are about to end.
    fn recipients(&self, device: &Device, are_views: bool) -> Vec<Recipient> {
        let principal = Principal::Device { device: device.id.clone(), registry: device.registry_id.clone() };
        let stays = |it: &&Arc<Session>| {
            it.is_view() == are_views
                && self.subscriber_of(it.id).is_some_and(|it| !it.subscriptions.is_empty())
                && self.sessions.epoch(it.id.node) == Some(it.epoch)
                && !self.is_ending(it)
                && admitted(self, &principal, &it.credential).is_ok()
        };
        let ids = self.sessions.of_entity(&principal);
        let mut connections: Vec<_> =
            ids.into_iter().filter_map(|id| self.sessions.get(id)).filter(stays).collect();
        connections.sort_by_key(|connection| Reverse((connection.opened_at, connection.id)));
        let recipient = |connection: &Arc<Session>| {
            let subscriptions = self.subscriber_of(connection.id)?.subscriptions.clone();
            Some(Recipient { connection: Arc::clone(connection), subscriptions })
        };
        connections.into_iter().filter_map(recipient).collect()
    }

    /// Produces one packet even if several subscriptions match. The one with the highest QoS sets the topic name.
    fn handover_to(
        &self,
        to: &Recipient,
        device: &Device,
        command: &Arc<MailboxCommand>,
    ) -> Option<Handover> {
        let topic = CanonicalTopic::parse(&command.topic(&device.id), &device.registry_id).ok()?;
        let aliases = self.aliases_of(&device.id);
        let candidates = to.subscriptions.shared_or_matching(&possible_names(&topic, &aliases));
        let named = candidates.into_iter().filter_map(|(filter, options)| {
            // Ignore `$share`, because a command goes to only one connection anyway. `TopicOptions` affect only
            // permanent topics.
            let filter = split_shared(filter).map_or(filter, |(_, filter)| filter);
            let interest =
                resolve::in_effect(&to.connection.principal, filter, self, TopicOptions::default())?;
            Some((interest.delivered_names(&topic, &aliases).into_iter().next()?, options))
        });
        let named: Vec<_> = named.collect();
        let (name, best) = named.iter().min_by_key(|(_, options)| Reverse(options.qos))?;
        let alike = named.iter().filter(|(other, _)| other == name);
        Some(Handover {
            device: device.id.clone(),
            command: Arc::clone(command),
            carrier: CommandCarrier { connection: to.connection.id, qos: best.qos.min(command.qos_max()) },
            epoch: to.connection.epoch,
            name: Arc::clone(name),
            identifiers: alike.filter_map(|(_, options)| options.identifier).collect(),
            is_for_view: to.connection.is_view(),
        })
    }
}
