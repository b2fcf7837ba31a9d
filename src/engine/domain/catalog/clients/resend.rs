//! Publishes stored configs again, for a gateway or device that has missed them.
//!
//! The messages are read while the command is applied, so subscribers get them in log order with all changes. Nothing
//! is stored, so versions stay valid for rollouts and for clients that compare and swap.

use std::sync::Arc;

use smol_str::SmolStr;

use crate::domain::address::CanonicalTopic;
use crate::domain::catalog::command::{ConfigResend, LogPosition, SetPermanent};
use crate::domain::catalog::event::{Event, Outcome};
use crate::domain::catalog::queues::spool_table::SpoolItem;
use crate::domain::catalog::rejection::Rejection;
use crate::domain::catalog::state::Catalog;
use crate::domain::kind::Kind;
use crate::domain::principal::SpaceId;

impl Catalog {
    /// Sends all of the configs, or none if the spool has no room for them.
    pub(in crate::domain::catalog) fn resend_configs(
        &mut self,
        position: LogPosition,
        resend: &ConfigResend,
        events: &mut Vec<Event>,
    ) -> Result<Outcome, Rejection> {
        let configs: Vec<_> =
            resend.topics.iter().filter_map(|topic| self.config_to_resend(resend, topic)).collect();
        let mut items = Vec::new();
        if self.has_queues(&SpaceId::Registry(resend.registry.clone())) {
            let item =
                |message| SpoolItem::message(message, false, true, false, (None, None), SmolStr::default());
            items.extend(configs.iter().map(|(_, message)| item(message)));
            self.spool.check_room_for_all(&items)?;
        }
        let count = configs.len() as u64;
        for (topic, SetPermanent { space, payload, properties, qos, at, .. }) in configs {
            events.push(Event::PermanentSet {
                space,
                topic,
                payload,
                properties,
                qos,
                index: position.index,
                at,
                origin: None,
                publisher: None,
            });
        }
        for item in items {
            self.add_to_spool(item, None, events);
        }
        Ok(Outcome::Resent(count))
    }

    /// `None` if the topic has no config. The message keeps the deadline of the stored one.
    fn config_to_resend(
        &self,
        resend: &ConfigResend,
        topic: &Arc<str>,
    ) -> Option<(CanonicalTopic, SetPermanent)> {
        let canonical = CanonicalTopic::parse(topic, &resend.registry)
            .ok()
            .filter(|it| it.kind() == Some(Kind::Config))?;
        let space = SpaceId::Registry(resend.registry.clone());
        let stored = self.stored_message(&space, topic)?;
        let message = SetPermanent {
            space,
            topic: Arc::clone(topic),
            payload: stored.payload.clone(),
            properties: stored.properties_at(resend.at)?,
            qos: stored.qos,
            at: resend.at,
            origin: None,
            publisher: None,
            tag: None,
        };
        Some((canonical, message))
    }
}
