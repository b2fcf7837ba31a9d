//! Finds a publish that was rejected without disconnecting the device.

use rookery_engine::domain::connection_event::{ConnectionEvent, End, MessageFault};
use rookery_engine::domain::timestamp::Timestamp;

use super::{DeviceFacts, Finding, Permission};

/// A rejected publish, which is reported in addition to the [`Finding`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RefusedMessage {
    pub at: Timestamp,
    pub fault: MessageFault,
    pub topic: String,
    /// Applies to [`MessageFault::NotAllowed`]. Set by the caller, which has the topic rules.
    pub permission: Permission,
}

/// The latest rejected publish in the device's current sessions, or in its last session.
pub fn refused_message(known: &DeviceFacts, finding: &Finding) -> Option<RefusedMessage> {
    let connected = known.happenings.iter().find(|it| it.event == Some(ConnectionEvent::Connected));
    let connected = connected.map(|it| it.at);
    let since = match finding {
        Finding::Online { since, .. } => Some(connected.map_or(*since, |at| at.min(*since))),
        Finding::Ended { end, .. } if *end != End::PublishNotAllowed => connected,
        _ => return None,
    };
    let mut happenings = known.happenings.iter().take_while(|it| Some(it.at) >= since);
    happenings.find_map(|it| match it.event? {
        ConnectionEvent::MessageRefused(fault) => Some(RefusedMessage {
            at: it.at,
            fault,
            topic: it.subject.clone(),
            permission: Permission::default(),
        }),
        _ => None,
    })
}
