//! Backfill: reads stored messages in pages, to queue them for a persistent session's new subscriptions.
//!
//! Only values stored before the subscription are included. A topic that has changed since is skipped, because its new
//! value reaches the queue through the [`crate::domain::catalog::queues::spool`].

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use rookery_thresholds::Threshold;
use smol_str::SmolStr;

use super::retained::{BackfillSettings, is_valid};
use crate::domain::address::CanonicalTopic;
use crate::domain::catalog::entity::StoredMessage;
use crate::domain::catalog::state::Catalog;
use crate::domain::interest::StoredFilter;
use crate::domain::principal::SpaceId;
use crate::domain::queue::QueuedMessage;
use crate::domain::queue::command::Backfill;
use crate::domain::queue::copies::{encode_identifiers, name_of};
use crate::domain::resolve::{self, TopicOptions};
use crate::domain::rule_selection::RuleEntry;
use crate::domain::session::{Session, SessionId};
use crate::domain::subscription::SubscriptionOptions;
use crate::mqtt::qos::QoS;

/// Maximum number of topics examined per page.
const SCANNED_TOPICS_MAX: Threshold = Threshold::new(1024, 2);

/// Where a [`Cursor`] finds its messages.
enum CursorSource {
    /// The permanent topics of a device or backend.
    Permanent(StoredFilter),
    /// The custom topics of a backend or a broker's client, by its filter.
    Custom(SmolStr),
    /// What a rule grants to a device or application.
    Rule(RuleEntry),
}

/// A part of a subscription.
struct Cursor {
    source: CursorSource,
    asked: SubscriptionOptions,
    /// The position of the subscription among the filters of the backfill.
    rank: usize,
}

/// The next message that each cursor may select, by topic.
type Upcoming = BTreeMap<Arc<str>, (Arc<StoredMessage>, Vec<Cursor>)>;

impl Catalog {
    /// The next messages, up to about `count` and `bytes_max`, and the topic after which any following page begins.
    /// Within a page, messages follow the order in which the client has subscribed.
    pub fn backfill(
        &self,
        session: SessionId,
        backfill: &Backfill,
        count: usize,
        bytes_max: usize,
        settings: BackfillSettings,
    ) -> (Vec<QueuedMessage>, Option<SmolStr>) {
        let Some(session) = self.session(session) else { return (Vec::new(), None) };
        let space = session.principal.space();
        let mut upcoming = Upcoming::new();
        for cursor in self.cursors(&session, backfill, settings.topics) {
            self.advance_cursor(cursor, &space, &backfill.after, &mut upcoming);
        }
        let (mut messages, mut bytes, mut after) = (Vec::new(), 0, None);
        for looks in 1.. {
            let Some((_, (stored, cursors))) = upcoming.pop_first() else { break };
            let mut names: BTreeMap<Arc<str>, Vec<SubscriptionOptions>> = BTreeMap::new();
            let mut rank = usize::MAX;
            for cursor in cursors {
                if let Some(name) = self.name_for(&cursor.source, &space, &stored) {
                    names.entry(name).or_default().push(cursor.asked);
                    rank = rank.min(cursor.rank);
                }
                self.advance_cursor(cursor, &space, &stored.topic, &mut upcoming);
            }
            let properties =
                stored.sendable_at(stored.at).filter(|_| (stored.index, stored.offset) <= backfill.since);
            for ((name, asked), properties) in names.iter().zip(properties.iter().cycle()) {
                let topic = Bytes::copy_from_slice(stored.topic.as_bytes());
                let message = QueuedMessage {
                    name: name_of(&stored.topic, name),
                    retain: settings.retain_flag_on_stored || !stored.topic.starts_with('$'),
                    identifiers: encode_identifiers(asked.iter()),
                    ..QueuedMessage::new(
                        stored.at,
                        topic,
                        asked.iter().map(|asked| asked.qos.min(stored.qos)).max().unwrap_or_default(),
                        properties.clone(),
                        stored.payload.clone(),
                    )
                };
                bytes += message.bytes();
                messages.push((rank, message));
            }
            let is_full = messages.len() >= count || bytes >= bytes_max || looks == SCANNED_TOPICS_MAX.get();
            if is_full && !upcoming.is_empty() {
                after = Some(SmolStr::new(&*stored.topic));
                break;
            }
        }
        messages.sort_by_key(|(rank, _)| *rank);
        (messages.into_iter().map(|(_, message)| message).collect(), after)
    }

    fn cursors(&self, session: &Session, backfill: &Backfill, topics: TopicOptions) -> Vec<Cursor> {
        let (principal, space, mut cursors) = (&session.principal, session.principal.space(), Vec::new());
        let ranks: BTreeMap<&str, usize> = backfill.filters.iter().map(SmolStr::as_str).zip(0..).collect();
        let known = session.subscriptions.lookup();
        for (filter, rank) in ranks {
            let Some(asked) = known(filter).filter(|asked| asked.qos != QoS::AtMostOnce) else { continue };
            let permanent = resolve::filter(principal, filter, self, topics).ok().and_then(|it| it.stored());
            let mut sources: Vec<_> =
                permanent.into_iter().flat_map(|it| it.filters).map(CursorSource::Permanent).collect();
            let reads_custom = self.keeps_retained(&space) && !filter.starts_with('$');
            if principal.device().is_none() {
                sources.extend(reads_custom.then(|| CursorSource::Custom(filter.into())));
            } else if reads_custom || session.device_type.is_application() {
                let entries = self.entries_of(session, filter, topics).into_iter();
                sources.extend(
                    entries.filter(|it| reads_custom || it.reads_permanent()).map(CursorSource::Rule),
                );
            }
            cursors.extend(sources.into_iter().map(|source| Cursor { source, asked, rank }));
        }
        cursors
    }

    fn advance_cursor(&self, cursor: Cursor, space: &SpaceId, after: &str, upcoming: &mut Upcoming) {
        let next = match (&cursor.source, space) {
            (CursorSource::Permanent(stored), _) => self.stored_after(space, stored.filter(), after),
            (CursorSource::Custom(filter), _) => self.stored_after(space, filter, after),
            (CursorSource::Rule(entry), SpaceId::Registry(registry)) => {
                self.candidate_after(registry, entry, after)
            }
            (CursorSource::Rule(_), SpaceId::Broker(_)) => None,
        };
        if let Some(next) = next {
            upcoming.entry(Arc::clone(&next.topic)).or_insert((next, Vec::new())).1.push(cursor);
        }
    }

    /// `None` if the message must not be sent. Such a message takes no room in the queue.
    fn name_for(&self, source: &CursorSource, space: &SpaceId, message: &StoredMessage) -> Option<Arc<str>> {
        let topic = &message.topic;
        match (source, space) {
            (CursorSource::Permanent(stored), SpaceId::Registry(registry)) => {
                CanonicalTopic::parse(topic, registry).ok().map(|topic| stored.name(&topic))
            }
            (CursorSource::Rule(entry), SpaceId::Registry(registry))
                if !entry.admits(topic, registry, self) =>
            {
                None
            }
            _ => (topic.starts_with('$') || is_valid(self, space, message)).then(|| Arc::clone(topic)),
        }
    }
}
