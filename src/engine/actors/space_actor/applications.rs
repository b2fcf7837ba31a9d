//! What an application gets when it subscribes: the stored and monitoring messages that its rules cover. Permissions
//! apply before the limit on stored messages, so other owners' devices take no room.

use std::sync::Arc;
use std::time::Duration;

use super::SpaceActor;
use super::messages::{FilterRequest, StoredDelivery, Subscribe};
use super::suback::StoredList;
use crate::clock;
use crate::domain::address::{CanonicalTopic, MONITORING};
use crate::domain::catalog::Catalog;
use crate::domain::interest::Interest;
use crate::domain::principal::SpaceId;
use crate::domain::resolve::{self, TopicOptions};
use crate::domain::session::Session;
use crate::mqtt::qos::QoS;

/// How long an application's SUBSCRIBE waits for the label index, and how often it checks. After that, the stored
/// messages are found by a scan.
const LABEL_INDEX_WAIT_MAX: Duration = Duration::from_secs(10);
pub(super) const LABEL_INDEX_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Whether a granted subscription can select stored messages of permanent topics.
pub(super) fn selects_stored(session: &Session, interest: &Interest, options: TopicOptions) -> bool {
    if !session.device_type.is_application() {
        return interest.stored().is_some();
    }
    resolve::application_bound(&session.principal, interest.filter(), options)
        .is_some_and(|it| it.stored().is_some())
}

impl SpaceActor {
    /// Whether to postpone a SUBSCRIBE. Until a large registry has indexed the label key of a new rule, reading stored
    /// messages would scan the fleet on a connection thread.
    pub(super) fn awaits_label_index(&self, request: &Subscribe) -> bool {
        let SpaceId::Registry(registry) = &self.space.id else { return false };
        let awaits = |catalog: &Catalog| {
            catalog.is_indexing_labels(registry)
                && catalog.session(request.session_lease.id).is_some_and(|it| it.device_type.is_application())
        };
        self.services.catalog.read(awaits) && request.at.elapsed() < LABEL_INDEX_WAIT_MAX
    }

    /// Adds the messages for one granted filter of an application to `found`. `at_change` is the catalog at the start
    /// of the subscription, unless the stored messages go through the session's queue.
    pub(super) fn start_application(
        &self,
        session: &Session,
        (asked, granted): (&FilterRequest, QoS),
        at_change: Option<&Catalog>,
        found: &mut StoredList,
    ) {
        let (settings, filter) = (&self.services.settings, asked.filter.as_str());
        if filter.starts_with(MONITORING) {
            return self.monitoring_for_application(session, filter, found);
        }
        let Some(catalog) = at_change else { return };
        let stored = catalog.stored_for_application(session, filter, settings.topics, found.room);
        found.room -= stored.len();
        found.messages.extend(stored.into_iter().filter_map(|message| {
            Some(StoredDelivery {
                name: Arc::clone(&message.topic),
                payload: message.payload.clone(),
                properties: message.sendable_at(clock::now())?,
                qos: message.qos.min(granted),
                retain: settings.retain_flag_on_stored,
            })
        }));
    }

    fn monitoring_for_application(&self, session: &Session, filter: &str, found: &mut StoredList) {
        let catalog = self.services.catalog.view();
        if catalog.epochs().nth(1).is_some() {
            self.space.repeat_monitoring();
        }
        let devices =
            catalog.monitored_by_application(session, filter, self.services.settings.topics, found.room);
        found.room -= devices.len();
        found.messages.extend(devices.iter().filter_map(|device| {
            let name = CanonicalTopic::monitoring(device).shared();
            Some(StoredDelivery::monitoring(name, self.presence_payload(device)?))
        }));
    }
}
