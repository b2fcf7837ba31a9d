//! A message of a device that was refused while the device stayed connected.

use rookery_engine::domain::connection_event::{ConnectionEvent, End, MessageFault};
use rookery_engine::domain::timestamp::Timestamp;

use super::{DeviceFacts, Finding, Permission};

/// What is to be said beside a [`Finding`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RefusedMessage {
    /// When.
    pub at: Timestamp,
    /// Why.
    pub fault: MessageFault,
    /// Its topic.
    pub topic: String,
    /// For [`MessageFault::NotAllowed`]; set by the caller, which knows the rules.
    pub permission: Permission,
}

/// The last refused message of the sessions that the device has, or of its last one.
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
