//! Emits lifecycle events. The catalog produces them because its log already orders a device's sessions across all
//! nodes, and ends the sessions of a failed node.
//!
//! Events are built only while the registry has a subscriber or an output for them.

use std::sync::Arc;

use crate::domain::alarm::event::AlarmDetails;
use crate::domain::catalog::clients::session_lookup::SessionLookup;
use crate::domain::catalog::event::Event;
use crate::domain::catalog::gates::Gate;
use crate::domain::catalog::queues::spool_table::{SPOOL_BYTES_MAX, SpoolItem};
use crate::domain::catalog::state::Catalog;
use crate::domain::connection_event::End;
use crate::domain::device_command::{CommandStatus, MailboxCommand, SHORT_REPLY_BYTES_MAX};
use crate::domain::id::{DeviceId, RegistryId};
use crate::domain::lifecycle::{LifecycleEvent, LifecycleKind, SilenceDetails};
use crate::domain::principal::{Principal, SpaceId};
use crate::domain::session::Session;
use crate::domain::timestamp::Timestamp;

/// The connection, command, silence or alarm that an event refers to.
#[derive(Clone, Copy)]
pub(in crate::domain::catalog) enum LifecycleSource<'a> {
    Connection(&'a Session),
    Command(&'a Arc<MailboxCommand>),
    Silence(SilenceDetails),
    Alarm(&'a AlarmDetails),
}

impl Catalog {
    /// Emits the event for a device's connect or disconnect.
    pub(in crate::domain::catalog) fn note_connection(
        &mut self,
        session: &Session,
        kind: LifecycleKind,
        at: Option<Timestamp>,
        events: &mut Vec<Event>,
    ) {
        if let Principal::Device { device, registry } = &session.principal
            && !session.is_view()
        {
            self.note_lifecycle(
                (registry, device),
                kind,
                at,
                Some(LifecycleSource::Connection(session)),
                events,
            );
        }
    }

    /// Emits the event for a finished command.
    pub(in crate::domain::catalog) fn note_command(
        &mut self,
        device: &DeviceId,
        command: &Arc<MailboxCommand>,
        events: &mut Vec<Event>,
    ) {
        let Some(registry) = self.devices.get(device).map(|device| device.registry_id.clone()) else {
            return;
        };
        // `done_at` is the deadline if the real time is unknown. Do not report that as the event time.
        let at =
            command.done_at.filter(|at| *at < command.expires_at || command.status == CommandStatus::Expired);
        self.note_lifecycle(
            (&registry, device),
            LifecycleKind::Command,
            at,
            Some(LifecycleSource::Command(command)),
            events,
        );
    }

    /// Whether any subscriber or output may receive a registry's events.
    pub fn has_lifecycle_readers(&self, space: &SpaceId) -> bool {
        self.sessions.reads_lifecycle(space)
            || self.groups.sessions.reads_lifecycle(space)
            || self.queues_lifecycle(space)
    }

    /// Whether a registry's events go through the spool.
    pub(in crate::domain::catalog) fn queues_lifecycle(&self, space: &SpaceId) -> bool {
        self.persistent.reads_lifecycle(space)
            || self.groups.sessions.reads_lifecycle(space) && self.has_queues(space)
            || self.outputs_of(space).any(|output| output.intake.has_lifecycle())
    }

    /// Emits an event for a device, which must still be in the catalog.
    pub(in crate::domain::catalog) fn note_lifecycle(
        &mut self,
        (registry, device): (&RegistryId, &DeviceId),
        kind: LifecycleKind,
        at: Option<Timestamp>,
        source: Option<LifecycleSource<'_>>,
        events: &mut Vec<Event>,
    ) {
        if matches!(kind, LifecycleKind::Created | LifecycleKind::Silent | LifecycleKind::Resumed)
            && self.has(Gate::DEVICE_PRESENCE)
            && self.application_count(registry) > 0
        {
            events.push(Event::PresenceChanged { registry: registry.clone(), device: device.clone() });
        }
        let space = SpaceId::Registry(registry.clone());
        let is_queued = self.queues_lifecycle(&space);
        if !is_queued
            && !self.sessions.reads_lifecycle(&space)
            && !self.groups.sessions.reads_lifecycle(&space)
        {
            return;
        }
        let principal = Principal::Device { device: device.clone(), registry: registry.clone() };
        let mut connections = self.sessions.of_entity(&principal).into_iter();
        let is_online = kind == LifecycleKind::Disconnected(End::TakenOver)
            || connections.any(|id| self.sessions.get(id).is_some_and(|it| !it.is_view()));
        let event = Arc::new(LifecycleEvent {
            kind,
            registry: registry.clone(),
            device: device.clone(),
            name: self.name_of(&principal).into(),
            device_type: self.type_of(&principal),
            at,
            sequence: LifecycleEvent::sequence_of(self.next_stamp()),
            is_online,
            client: match source {
                Some(LifecycleSource::Connection(it)) => Some((it.client_id.clone(), it.peer)),
                _ => None,
            },
            command: if let Some(LifecycleSource::Command(it)) = source {
                Some(it.with_reply_up_to(SHORT_REPLY_BYTES_MAX))
            } else {
                None
            },
            silence: if let Some(LifecycleSource::Silence(it)) = source { Some(it) } else { None },
            alarm: if let Some(LifecycleSource::Alarm(it)) = source {
                Some(Box::new(it.clone()))
            } else {
                None
            },
        });
        let item = SpoolItem::Lifecycle(Arc::clone(&event));
        // Like a last will, an event cannot be retried, so it gets twice the usual spool limit.
        // Each `raised` needs its `cleared`, so alarms have no limit here. Outputs pace the changes that they propose,
        // and the other events are bounded by the stored alarms.
        let misses_queues =
            is_queued && kind != LifecycleKind::Alarm && !self.spool.has_room(&item, 2 * SPOOL_BYTES_MAX);
        if is_queued && !misses_queues {
            self.add_to_spool(item, None, events);
        }
        events.push(Event::Lifecycle { event, misses_queues });
    }
}
