//! The limits that turn a client or its messages away, each with the setting that raises it.

use super::connection_event::{Cause, Refusal};

/// A limit that a client has reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClientLimit {
    /// The setting, flag or command that the remedy names.
    pub setting: &'static str,
    /// The English texts, and the code of the refusal.
    pub cause: Cause,
    /// Whether the limit affects a client that is connected, instead of rejecting its CONNECT.
    pub is_during_session: bool,
}

/// The setting, the problem and the remedy.
type LimitTexts = (&'static str, &'static str, &'static str);

impl Refusal {
    /// The limit that caused this refusal, if any.
    pub fn limit(self) -> Option<ClientLimit> {
        let at_connect = at_connect(self);
        let (setting, problem, remedy) = at_connect.or_else(|| during_session(self))?;
        let cause = Cause { problem, remedy, code: self.code() };
        Some(ClientLimit { setting, cause, is_during_session: at_connect.is_none() })
    }

    /// Whether the client was connected, so that this refusal does not explain why a client cannot connect.
    pub fn is_during_session(self) -> bool {
        during_session(self).is_some()
    }
}

fn at_connect(refusal: Refusal) -> Option<LimitTexts> {
    Some(match refusal {
        Refusal::DeviceSessionLimit => (
            "quotas.sessions_per_device_max",
            "all sessions that quotas.sessions_per_device_max allows are connected",
            "Raise quotas.sessions_per_device_max on all nodes, close unused connections, or give each client its \
             own identity. The limit counts the persistent sessions of a device, and all connections of a user. For \
             devices, the registry's sessions_per_device overrides it.",
        ),
        Refusal::BackendSessionLimit => (
            "quotas.sessions_per_login_max",
            "all persistent sessions that quotas.sessions_per_login_max allows are connected",
            "Raise quotas.sessions_per_login_max on all nodes.",
        ),
        Refusal::BrokerClientLimit => (
            "quotas.clients_per_broker_max",
            "the broker namespace has as many clients as quotas.clients_per_broker_max allows",
            "Raise quotas.clients_per_broker_max on all nodes.",
        ),
        Refusal::FolderConnectionLimit => (
            "--connections",
            "the folder has reached its quota of connections",
            "Raise the quota with `rookery quota set FOLDER --connections N`.",
        ),
        Refusal::FolderSessionLimit => (
            "--persistent-sessions",
            "the folder has reached its quota of persistent sessions",
            "Raise the quota with `rookery quota set FOLDER --persistent-sessions N`, or delete abandoned sessions.",
        ),
        Refusal::ConnectionShareLimit => (
            "limits.connections_max",
            "the node is near limits.connections_max, and reserves the rest for smaller registries and \
             broker namespaces",
            "Raise limits.connections_max and the open-file limit, or add a node.",
        ),
        Refusal::ConnectionLimit => (
            "limits.connections_max",
            "the node has as many connections as limits.connections_max and the open-file limit allow",
            "Raise limits.connections_max and the open-file limit, or add a node.",
        ),
        Refusal::MemoryLimit => (
            "node.memory_bytes_max",
            "a node is near its memory limit (node.memory_bytes_max)",
            "Give the node more memory, or free some (see `rookery usage`).",
        ),
        Refusal::ConnectSizeLimit => (
            "limits.connect_bytes_max",
            "the CONNECT packet is larger than limits.connect_bytes_max",
            "Shorten the client's last will or credentials, or raise limits.connect_bytes_max.",
        ),
        _ => return None,
    })
}

fn during_session(refusal: Refusal) -> Option<LimitTexts> {
    Some(match refusal {
        Refusal::PayloadSizeLimit => (
            "limits.payload_bytes_max",
            "a message was larger than limits.payload_bytes_max",
            "Raise limits.payload_bytes_max on all nodes, or send smaller messages.",
        ),
        Refusal::PropertiesSizeLimit => (
            "limits.properties_bytes_max",
            "the properties of a message were larger than limits.properties_bytes_max",
            "Raise limits.properties_bytes_max on all nodes, or move the data into the payload.",
        ),
        Refusal::DeviceRateLimit => (
            "limits.device_messages_per_second_max",
            "QoS 0 messages above limits.device_messages_per_second_max were dropped",
            "Raise limits.device_messages_per_second_max, publish less often, or use QoS 1.",
        ),
        Refusal::BrokerRateLimit => (
            "limits.broker_messages_per_second_max",
            "QoS 0 messages above limits.broker_messages_per_second_max were dropped",
            "Raise limits.broker_messages_per_second_max, publish less often, or use QoS 1.",
        ),
        Refusal::SubscriptionLimit => (
            "limits.subscriptions_max",
            "a subscription exceeded limits.subscriptions_max (for a backend, \
             limits.backend_subscriptions_max)",
            "Use wildcards, or raise limits.subscriptions_max or limits.backend_subscriptions_max.",
        ),
        Refusal::SlowSubscriberLimit => (
            "limits.queue_messages_max",
            "the client's undelivered messages exceeded limits.queue_messages_max, limits.queue_bytes_max, \
             limits.outboxes_bytes_max or the node's memory",
            "Make the client read and acknowledge faster, or raise limits.queue_messages_max and \
             limits.queue_bytes_max.",
        ),
        Refusal::StoredTopicLimit => (
            "quotas.permanent_topics_per_entity_max",
            "a new state or config topic exceeded quotas.permanent_topics_per_entity_max",
            "Raise quotas.permanent_topics_per_entity_max on all nodes, or free space (see `rookery \
             usage`).",
        ),
        Refusal::RetainedTopicLimit => (
            "quotas.retained_topics_per_device_max",
            "a new retained topic exceeded quotas.retained_topics_per_device_max",
            "Raise quotas.retained_topics_per_device_max on all nodes, or free space (see `rookery usage`).",
        ),
        Refusal::StoredBytesLimit => (
            "quotas.permanent_bytes_max",
            "a stored or retained message exceeded quotas.permanent_bytes_max",
            "Raise quotas.permanent_bytes_max on all nodes, or free space (see `rookery usage`).",
        ),
        Refusal::CommandLimit => (
            "quotas.commands_per_device_max",
            "a command exceeded quotas.commands_per_device_max",
            "Raise quotas.commands_per_device_max on all nodes, or free space (see `rookery usage`).",
        ),
        Refusal::CommandBytesLimit => (
            "quotas.command_bytes_max",
            "a command exceeded quotas.command_bytes_max",
            "Raise quotas.command_bytes_max on all nodes, or free space (see `rookery usage`).",
        ),
        Refusal::SharedResourceLimit => (
            "`rookery usage`",
            "a message exceeded a folder quota, a fair share or a node's memory",
            "Run `rookery usage` to see which resource is full. `rookery quota set` raises a folder's \
             quota.",
        ),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_limit_has_a_remedy_that_names_its_setting() {
        for refusal in Refusal::ALL {
            let limit = refusal.limit();
            assert_eq!(limit.is_some(), refusal.code().starts_with("refused-limit-"), "{refusal:?}");
            let is_named =
                |it: ClientLimit| [it.cause.remedy, it.cause.problem].concat().contains(it.setting);
            assert!(limit.is_none_or(is_named), "{refusal:?}");
        }
    }
}
