//! The logic of `device why`: derives one finding from the facts about a device, and renders it as text.
//!
//! A finding holds values rather than sentences, so each [`language`] can phrase it naturally.
//!
//! [`message`] covers publishes that were rejected without a disconnect, and [`sessions`] covers persistent sessions
//! and queued commands. [`english`] and [`russian`] contain the texts, and [`words`] their shared helpers. [`external`]
//! contains the texts about tokens and authentication services.
//! [`handshake`] has the texts for failed TLS handshakes, [`limits`] those about limits, and [`rollouts`] those about a
//! device's rollouts. [`reports`] says when a device last published, and whether it is silent. [`denial`] names the
//! topic rule that withholds a topic. [`gateways`] has the advice for devices behind gateways, and
//! [`system_topics`] that for subscribers of `$SYS`. [`anonymous`] explains the effects of anonymous access.
//! [`alarms`] names the active alarms and the mutes.

pub mod alarms;
pub mod anonymous;
pub mod denial;
mod english;
mod external;
pub mod gateways;
mod handshake;
pub mod language;
mod limits;
pub mod message;
pub mod reports;
pub mod rollouts;
mod russian;
pub mod sessions;
pub mod system_topics;
mod words;

use rookery_engine::domain::connection_event::{ConnectionEvent, End, Refusal, SubscriptionFault};
use rookery_engine::domain::monitoring::MonitoringRecord;
use rookery_engine::domain::timestamp::Timestamp;

/// This many takeovers within [`RIVALRY_S`] mean two clients competing for one session, not one device that reconnects.
const RIVALRY_TAKEOVERS: usize = 3;
const RIVALRY_S: u64 = 600;

/// Two records of the same event may be this far apart, in seconds.
const SAME_TIME_S: u64 = 1;

/// Why a rejected client is attributed to a device.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClientMatch {
    /// The client used the device's username or credential.
    Identity,
    /// The client used the device's name, given here, instead of its ID.
    Name(String),
    /// Only the client's address is known, and this device was the only one last seen there.
    Address,
}

/// A connection event of the device, or of a client that may be the device.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Happening {
    /// The time of the latest occurrence.
    pub at: Timestamp,
    /// `None` for a log record that is not a known connection event.
    pub event: Option<ConnectionEvent>,
    /// The detail: a topic, the logged reason, or the address of a rejected client.
    pub subject: String,
    /// The node that logged the event.
    pub node: String,
    /// How the client was matched to the device.
    pub who: ClientMatch,
}

impl Happening {
    /// Why a CONNECT was rejected, if that is what happened.
    fn connect_refusal(&self) -> Option<Refusal> {
        let Some(ConnectionEvent::Refused(refusal)) = self.event else { return None };
        (!refusal.is_during_session()).then_some(refusal)
    }
}

/// The inputs to a diagnosis.
#[derive(Debug, Clone, Default)]
pub struct DeviceFacts {
    /// The registry's name.
    pub registry: String,
    /// Whether the registry is disabled.
    pub is_disabled: bool,
    /// Whether the device is disabled.
    pub is_device_disabled: bool,
    /// Whether the device has a password or certificate, or may use an issuer or authenticator.
    pub has_credential: bool,
    /// Whether the registry trusts a CA, so the device may get a credential by provisioning.
    pub may_be_provisioned: bool,
    /// When the device connected; `None` if it is offline.
    pub online_since: Option<Timestamp>,
    /// Whether the device's latest activity is a report through a gateway.
    pub is_via_gateway: bool,
    /// The topic filters of the device's sessions.
    pub subscriptions: Vec<String>,
    /// When the responding node was fenced, if it is. The node has no newer data.
    pub stale_since: Option<Timestamp>,
    /// The device's last activity times.
    pub monitoring: MonitoringRecord,
    /// Connection events, newest first.
    pub happenings: Vec<Happening>,
    /// Nodes that did not respond, and whose events are therefore missing.
    pub silent_nodes: Vec<String>,
    /// The time from which the connection logs of all nodes are complete, if any node has discarded older records.
    pub log_begins_at: Option<Timestamp>,
    pub now: Timestamp,
}

/// The result of a diagnosis.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Finding {
    /// The status is unknown, because the responding node has no contact with a majority.
    NoMajority {
        /// When contact was lost.
        since: Timestamp,
        /// Nodes that did not respond.
        silent_nodes: Vec<String>,
    },
    /// The device's registry is disabled.
    RegistryDisabled {
        /// The registry's name.
        registry: String,
    },
    DeviceDisabled,
    /// The device reports through a gateway, and needs no connection.
    ViaGateway,
    /// The device has no way to authenticate.
    NoCredential,
    /// The device is online.
    Online {
        since: Timestamp,
        /// Another client that claims to be the device.
        rival: Option<Rival>,
    },
    /// The device is online, but one of its subscriptions was rejected.
    SubscriptionRefused {
        /// When the device connected.
        since: Timestamp,
        /// The filter that was refused.
        filter: String,
        fault: SubscriptionFault,
    },
    /// A connection attempt was rejected, and the device has not connected since.
    Refused {
        /// The time of the latest rejection.
        at: Timestamp,
        refusal: Refusal,
        /// The client's address, or the reason for [`Refusal::Unnamed`].
        subject: String,
        /// How the client was matched to the device.
        who: ClientMatch,
    },
    /// The device's last session has ended.
    Ended {
        /// When the session ended. After a keep-alive timeout or node failure, when the device was last seen.
        at: Timestamp,
        end: End,
        /// The detail that some reasons have, such as a topic.
        subject: String,
        /// The node that the device was connected to.
        node: String,
        /// Applies to [`End::PublishNotAllowed`]. Set by the caller, which has the topic rules.
        permission: Permission,
    },
    /// The device was online before, and no log record explains why it is offline.
    Unexplained {
        /// When the device was last seen.
        at: Timestamp,
        /// Nodes that did not respond, and may have more records.
        silent_nodes: Vec<String>,
    },
    /// The device was last seen before the connection log begins.
    BeforeLog {
        /// When the device was last seen.
        at: Timestamp,
        log_begins_at: Timestamp,
    },
    /// No connection is on record.
    NeverSeen {
        /// Nodes that did not respond, and may have more records.
        silent_nodes: Vec<String>,
    },
}

/// Whether a device can be allowed to use a topic that it was denied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Permission {
    /// No topic rule can allow the topic, because it is built in or shadowed by an alias.
    #[default]
    Never,
    /// A new topic rule could allow the topic.
    ByRule,
    /// The topic has since been allowed.
    Given,
    /// A [`denial::TopicDenial`] supplies the advice.
    Explained,
}

/// Another client that claims to be a device that is online.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rival {
    /// A client with the device's username is being rejected.
    Refused {
        refusal: Refusal,
        /// The client's address.
        address: String,
    },
    /// A client with the same username and client ID repeatedly takes over the session.
    TakesOver,
}

/// Returns the first finding that applies, in order of priority.
pub fn diagnose(known: &DeviceFacts) -> Finding {
    if let Some(since) = known.stale_since {
        return Finding::NoMajority { since, silent_nodes: known.silent_nodes.clone() };
    }
    if known.is_disabled {
        return Finding::RegistryDisabled { registry: known.registry.clone() };
    }
    if known.is_device_disabled {
        return Finding::DeviceDisabled;
    }
    if known.is_via_gateway {
        // The device may be moving to a connection of its own.
        let refused = refusal_since(known, known.monitoring.last_pub_activity_time);
        let is_own = |it: &Finding| matches!(it, Finding::Refused { who: ClientMatch::Identity, .. });
        return refused.filter(is_own).unwrap_or(Finding::ViaGateway);
    }
    // A device that awaits provisioning has no credential until its first connection, which may have been rejected.
    let awaits_provisioning = known.may_be_provisioned && last_heard(&known.monitoring).is_none();
    if !known.has_credential && !awaits_provisioning {
        return Finding::NoCredential;
    }
    if let Some(since) = known.online_since {
        return match (rival(known, since), refused_filter(known, since)) {
            (None, Some((filter, fault))) => Finding::SubscriptionRefused { since, filter, fault },
            (rival, _) => Finding::Online { since, rival },
        };
    }
    let session = last_session_event(known);
    // Ignore rejections before the last session, because the device connected successfully afterwards.
    let since = session.map(|it| it.at).or_else(|| last_heard(&known.monitoring));
    if let Some(refused) = refusal_since(known, since) {
        return refused;
    }
    match session {
        Some(last) => ended(known, last),
        None => match (last_heard(&known.monitoring), known.log_begins_at) {
            (Some(at), Some(log_begins_at)) if at < log_begins_at && known.silent_nodes.is_empty() => {
                Finding::BeforeLog { at, log_begins_at }
            }
            (Some(at), _) => Finding::Unexplained { at, silent_nodes: known.silent_nodes.clone() },
            (None, _) => Finding::NeverSeen { silent_nodes: known.silent_nodes.clone() },
        },
    }
}

/// The latest rejection of a certificate that [`Finding::NoCredential`] would hide.
fn rejected_certificate(known: &DeviceFacts) -> Option<Finding> {
    let refused = refusal_since(known, last_heard(&known.monitoring));
    refused.filter(|it| matches!(it, Finding::Refused { refusal, .. } if refusal.is_about_certificate()))
}

/// The last logged connect or disconnect. `None` if the device authenticated after it: the log options may suppress
/// newer records, or the node that has them may be unreachable.
fn last_session_event(known: &DeviceFacts) -> Option<&Happening> {
    let is_of_session =
        |it: &&Happening| matches!(it.event, Some(ConnectionEvent::Connected | ConnectionEvent::Ended(_)));
    let last = known.happenings.iter().find(is_of_session)?;
    let login = known.monitoring.last_auth_time;
    Some(last).filter(|last| login.is_none_or(|login| login <= last.at.plus_seconds(SAME_TIME_S)))
}

fn last_heard(monitoring: &MonitoringRecord) -> Option<Timestamp> {
    monitoring.last_online_time.max(monitoring.last_disconnect_time).max(monitoring.last_auth_time)
}

/// The latest rejection after `since`. Clients that used the device's identity take priority over weaker matches.
fn refusal_since(known: &DeviceFacts, since: Option<Timestamp>) -> Option<Finding> {
    let recent = known.happenings.iter().filter(|it| since.is_none_or(|since| it.at > since));
    let refusals = recent.filter_map(|it| Some((it, it.connect_refusal()?)));
    let of_device = refusals.clone().find(|(it, _)| it.who == ClientMatch::Identity);
    let (it, refusal) = of_device.or_else(|| refusals.clone().next())?;
    Some(Finding::Refused { at: it.at, refusal, subject: it.subject.clone(), who: it.who.clone() })
}

fn ended(known: &DeviceFacts, last: &Happening) -> Finding {
    let end = match last.event {
        Some(ConnectionEvent::Ended(end)) => end,
        // The node failed before it could log the disconnect.
        _ => End::NodeLost,
    };
    let heard = known.monitoring.last_online_time.unwrap_or(last.at);
    let at = match end {
        // The timeout is noticed some time after the silence began.
        End::KeepAliveTimeout => heard.min(last.at),
        // The last record may be the connect, long before the failure.
        End::NodeLost => heard.max(last.at),
        _ => last.at,
    };
    let (subject, node) = (last.subject.clone(), last.node.clone());
    Finding::Ended { at, end, subject, node, permission: Permission::default() }
}

/// A filter that was refused in the present session, and not granted later.
fn refused_filter(known: &DeviceFacts, since: Timestamp) -> Option<(String, SubscriptionFault)> {
    known.happenings.iter().find_map(|it| match it.event {
        Some(ConnectionEvent::SubscriptionRefused(fault))
            if it.at >= since && !known.subscriptions.contains(&it.subject) =>
        {
            Some((it.subject.clone(), fault))
        }
        _ => None,
    })
}

fn rival(known: &DeviceFacts, since: Timestamp) -> Option<Rival> {
    let is_takeover = |it: &&Happening| {
        it.event == Some(ConnectionEvent::Ended(End::TakenOver)) && it.at.plus_seconds(RIVALRY_S) >= known.now
    };
    if known.happenings.iter().filter(is_takeover).count() >= RIVALRY_TAKEOVERS {
        return Some(Rival::TakesOver);
    }
    let mut recent = known.happenings.iter().filter(|it| it.at > since && it.who == ClientMatch::Identity);
    recent.find_map(|it| Some(Rival::Refused { refusal: it.connect_refusal()?, address: it.subject.clone() }))
}

#[cfg(test)]
mod tests;
