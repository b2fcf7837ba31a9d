//! Creates, updates and deletes broker namespaces.

use std::sync::Arc;

use super::operation::{OperationMetadata, OperationResponse};
use super::registries::{Changed, check_count};
use crate::domain::catalog::command::{CreateBroker, UpdateBroker};
use crate::domain::catalog::entity::{Broker, Owner, Resource, SpaceAttributes};
use crate::domain::catalog::event::Event;
use crate::domain::catalog::rejection::{Limit, Rejection};
use crate::domain::catalog::resources::space_settings::SpaceSettings;
use crate::domain::catalog::state::{Catalog, NameScope, not_found};
use crate::domain::id::BrokerId;
use crate::domain::log_options::LogOptions;
use crate::domain::principal::{Principal, SpaceId};
use crate::domain::timestamp::Timestamp;

impl Catalog {
    pub(in crate::domain::catalog) fn create_broker(
        &mut self,
        at: Timestamp,
        input: CreateBroker,
        events: &mut Vec<Event>,
    ) -> Changed {
        let id = input.id;
        self.check_id_is_free(id.as_str())?;
        check_count(self.brokers.len(), self.limits.brokers_max, Limit::Brokers)?;
        self.check_name_is_free(NameScope::Brokers(input.folder_id.clone()), &input.name, id.as_str())?;
        self.check_new_credentials(&input.credentials)?;

        let log_options = input.log_options.unwrap_or_else(|| LogOptions::default_for(&input.folder_id));
        let broker = Arc::new(Broker {
            id: id.clone(),
            attributes: SpaceAttributes {
                name: input.name,
                description: input.description,
                labels: input.labels,
                log_options,
                sessions: SpaceSettings::with_expiry(input.session_expiry_s),
                ..SpaceAttributes::new(input.folder_id, at)
            },
            retained: input.retained,
        });
        self.insert_broker(&broker);
        self.insert_new_credentials(&Owner::Broker(id.clone()), at, input.credentials);
        events.push(Event::SpaceCreated { space: SpaceId::Broker(id.clone()) });
        Ok((OperationMetadata::CreateBroker { id }, OperationResponse::Broker(broker)))
    }

    /// Inserts a new broker into the table and its indices.
    pub(in crate::domain::catalog) fn insert_broker(&mut self, broker: &Arc<Broker>) {
        self.index.add_space(&SpaceId::Broker(broker.id.clone()), &broker.attributes);
        self.brokers.insert(broker.id.clone(), Arc::clone(broker));
    }

    /// Undoes [`Self::insert_broker`].
    pub(super) fn take_out_broker(&mut self, broker: &Broker) {
        self.index.remove_space(&SpaceId::Broker(broker.id.clone()), &broker.attributes);
        self.brokers.remove(&broker.id);
    }

    pub(in crate::domain::catalog) fn update_broker(
        &mut self,
        input: UpdateBroker,
        events: &mut Vec<Event>,
    ) -> Changed {
        let mut broker = Broker::clone(self.existing_broker(&input.id)?);
        let scope = NameScope::Brokers(broker.attributes.folder_id.clone());
        let (id, log_options) = (input.id.as_str(), input.log_options.as_ref());
        let sessions = broker.attributes.sessions.clone();
        self.patch_attributes(id, scope, &mut broker.attributes, input.attributes, log_options)?;
        broker.retained = input.retained.unwrap_or(broker.retained);
        let broker = Arc::new(broker);
        if let Some(before) = self.brokers.insert(input.id.clone(), Arc::clone(&broker)) {
            self.retained_changed(&before, &broker, events);
        }
        self.settings_changed(SpaceId::Broker(input.id.clone()), &sessions, events);
        Ok((OperationMetadata::UpdateBroker { id: input.id }, OperationResponse::Broker(broker)))
    }

    /// Applies a change of the broker's `retained` setting.
    pub(super) fn retained_changed(&mut self, before: &Broker, after: &Broker, events: &mut Vec<Event>) {
        if before.retained != after.retained {
            // With retained messages disabled, clients could no longer clear the existing ones.
            self.remove_messages_of(&SpaceId::Broker(after.id.clone()));
            events.push(Event::RetainedChanged { broker: after.id.clone() });
        }
    }

    pub(in crate::domain::catalog) fn delete_broker(
        &mut self,
        id: BrokerId,
        events: &mut Vec<Event>,
    ) -> Changed {
        let broker = Arc::clone(self.existing_broker(&id)?);
        self.check_has_no_output(&SpaceId::Broker(id.clone()))?;
        self.check_has_no_identity_source(&SpaceId::Broker(id.clone()))?;
        self.remove_credentials(&Owner::Broker(id.clone()));
        self.remove_messages_of(&SpaceId::Broker(id.clone()));
        self.writers.remove(id.as_str());
        self.pruned.remove(id.as_str());
        self.take_out_broker(&broker);
        let principal = Principal::Broker(id.clone());
        self.end_sessions_of(&principal, events);
        events.push(Event::EntityDeleted { principal });
        Ok((OperationMetadata::DeleteBroker { id }, OperationResponse::Empty))
    }

    pub(in crate::domain::catalog) fn existing_broker(
        &self,
        id: &BrokerId,
    ) -> Result<&Arc<Broker>, Rejection> {
        self.brokers.get(id).ok_or_else(|| not_found(Resource::Broker, id.as_str()))
    }
}
