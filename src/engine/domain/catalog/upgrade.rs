//! The changes to stored data at the first command of a newer data format.
//!
//! They take place before that command, so they never undo what an operator states after the switch. The first command
//! of a cluster that was restored from an older backup makes them too.

use std::sync::Arc;

use super::entity::Registry;
use super::event::Event;
use super::gates::Gate;
use super::state::Catalog;
use crate::domain::principal::SpaceId;

impl Catalog {
    /// Prepares for a logged command of `format`: enters the format, and migrates the data if the format is new.
    pub fn switch_format(&mut self, format: u32, events: &mut Vec<Event>) {
        let was_private = self.has(Gate::PRIVATE_MONITORING);
        self.enter_format(format);
        if !was_private && self.has(Gate::PRIVATE_MONITORING) {
            self.make_monitoring_private(events);
        }
    }

    /// Earlier formats store no difference between `private_monitoring: false` and an omitted key.
    fn make_monitoring_private(&mut self, events: &mut Vec<Event>) {
        let open = self.all_registries().filter(|it| !it.attributes.sessions.topics.private_monitoring);
        for mut registry in open.map(|it| Registry::clone(it)).collect::<Vec<_>>() {
            registry.attributes.sessions.topics.private_monitoring = true;
            events.push(Event::SessionSettingsChanged { space: SpaceId::Registry(registry.id.clone()) });
            self.replace_registry_record(&Arc::new(registry));
        }
    }
}
