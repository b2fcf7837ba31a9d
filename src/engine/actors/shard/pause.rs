//! Why a connection has stopped reading.

/// What a paused connection waits for. A paused connection handles nothing, which keeps its packets in order.
///
/// Each reason has one event that ends the pause. The event names its reason, so a late event cannot end a pause for
/// something else. [`super::backpressure::reading::ReadStop`] has the other reasons for not reading.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PauseReason {
    /// The CONNECT is being decided. Ends with CONNACK.
    Connect,
    /// A SUBSCRIBE or UNSUBSCRIBE is being committed. Ends with the space actor's reply.
    Subscriptions,
    /// A SUBSCRIBE follows messages for the connection that are still in the inbox. Ends when they are delivered.
    Inbox,
    /// A response waits for the start of the backlog. Ends when the first page is sent, or the probe is answered.
    Backlog,
    /// A QoS 2 message needs a serial. Ends when the session's serials are loaded, or more are committed.
    Serials,
    /// The reply to a device command is being recorded. Ends with the commit.
    CommandReply,
    /// The target's mailbox is filling up. Ends with the connection's own retry timer.
    MailboxRoom,
    /// A message follows retained ones on the same topic. Ends when the last of them is in effect everywhere.
    RetainedInFlight,
    /// A retained message follows others. Ends when their partitions have committed them, the other shard has room, or
    /// the other nodes have acknowledged them.
    EarlierMessages,
    /// The space has too many stored messages waiting for the log or the partitions. Ends with the connection's turn.
    StoreWindow,
    /// A client that has left has an unhandled message for the same topic. Ends when its remainder is proposed.
    Remainder,
    /// The message's subscribers have no room: the shard has no credit, or the tenant is congested on their node. Ends
    /// when the shard grants credit, with the next measurement, or with the congestion.
    Memory,
    /// A partition is congested. Ends when a batch of this shard is applied, or at the tick.
    Partition,
    /// The link to another node is congested. Ends when the link reports a lower load.
    NodeLink,
    /// A publish rate limit is reached. Ends at the tick.
    Rate,
}

impl PauseReason {
    /// Whether the packet that waits is a PUBLISH.
    pub const fn is_at_publish(self) -> bool {
        !matches!(self, Self::Connect | Self::Subscriptions | Self::Inbox | Self::Backlog)
    }

    /// Whether the connection is read ahead meanwhile.
    pub const fn reads_ahead(self) -> bool {
        matches!(self, Self::StoreWindow | Self::Remainder | Self::Memory | Self::Inbox)
    }
}
