//! The entry points to a shard's delivery components.
//!
//! Each component writes to outboxes and submits commands, so it borrows the shard for one call. A component is a
//! single pointer that its public methods take by value, so a call costs the same as a method of the shard.

use super::clean_shared_subscriptions::CleanSharedSubscriptions;
use super::numbering::PublishSerials;
use super::persistent_shared_subscriptions::PersistentSharedSubscriptions;
use super::session_feeds::SessionFeeds;
use super::state::ShardState;

impl ShardState {
    /// See [`SessionFeeds`].
    #[inline]
    pub fn feeds(&mut self) -> SessionFeeds<'_> {
        SessionFeeds { shard: self }
    }

    /// See [`PublishSerials`].
    #[inline]
    pub fn serials(&mut self) -> PublishSerials<'_> {
        PublishSerials { shard: self }
    }

    /// See [`PersistentSharedSubscriptions`].
    #[inline]
    pub fn persistent_shared_subscriptions(&mut self) -> PersistentSharedSubscriptions<'_> {
        PersistentSharedSubscriptions { shard: self }
    }

    /// See [`CleanSharedSubscriptions`].
    #[inline]
    pub fn clean_shared_subscriptions(&mut self) -> CleanSharedSubscriptions<'_> {
        CleanSharedSubscriptions { shard: self }
    }
}
