//! The English explanations and advice of `device why`.

use rookery_engine::domain::connection_event::{End, MessageFault, Refusal, SubscriptionFault};
use rookery_engine::domain::timestamp::Timestamp;

use super::message::RefusedMessage;
use super::sessions::{CommandObstacle, PersistentSessionFacts, WaitingCommands};
use super::system_topics;
use super::words::{Words, minute, short};
use super::{ClientMatch, Finding, Permission, Rival, external, handshake, limits};

fn time(at: Timestamp) -> String {
    let (date, time) = minute(at);
    format!("{date} {time} UTC")
}

/// Replaces the advice about topic rules, which apply only to devices.
const BACKEND_TOPICS: &str = "Check the topic: a registry's backend publishes to $devices/ID/commands or config and \
                              subscribes to $devices/ID/events or state. Custom topics work once the registry has a \
                              topic rule. Topics in a broker namespace cannot start with $.";

pub(super) fn say(finding: &Finding) -> Words {
    describe(finding, "device")
}

pub(super) fn say_of_backend(finding: &Finding, log_begins_at: Option<Timestamp>) -> Words {
    let mut words = describe(finding, "backend");
    match finding {
        Finding::RegistryDisabled { registry } => {
            words.sentence = format!("The registry {registry} is disabled, so its backend cannot connect.");
        }
        // Only the connection log, which is rotated, records a backend's past connections.
        Finding::NeverSeen { silent_nodes } if silent_nodes.is_empty() => {
            let since = log_begins_at
                .map(|at| format!(" since {}, where the log begins", time(at)))
                .unwrap_or_default();
            words.sentence = format!("The backend is offline, and no connection attempt is logged{since}.");
        }
        Finding::SubscriptionRefused { filter, .. } if system_topics::are_requested(filter) => {}
        Finding::SubscriptionRefused { fault: SubscriptionFault::NotAllowed, .. }
        | Finding::Ended { end: End::PublishNotAllowed, .. } => words.advice = BACKEND_TOPICS.to_owned(),
        _ => {}
    }
    words
}

pub(super) fn refused_backend_message(message: &RefusedMessage) -> Words {
    let words = refused_message(message);
    match message.fault {
        MessageFault::NotAllowed => Words::new(words.sentence, BACKEND_TOPICS),
        _ => words,
    }
}

/// `noun` is what the sentences call the client.
fn describe(finding: &Finding, noun: &str) -> Words {
    match finding {
        Finding::RegistryDisabled { registry } => Words::new(
            format!("The registry {registry} is disabled, so none of its devices can connect."),
            "Enable the registry.",
        ),
        Finding::NoMajority { since, silent_nodes } => Words::new(
            format!(
                "The {noun}'s status is unknown: since {}, this node has had no contact with a majority of its \
                 cluster and is not serving.",
                time(*since)
            ),
            match silent_nodes.join(", ").as_str() {
                "" => "Run `rookery status` for the cause.".to_owned(),
                nodes => {
                    format!("Start the unreachable nodes, or fix the network to them: {nodes}.")
                }
            },
        ),
        Finding::SubscriptionRefused { since, filter, fault } => Words::new(
            format!(
                "The {noun} has been online since {}, but receives nothing on {}: the subscription was rejected.",
                time(*since),
                short(filter)
            ),
            subscription_advice(filter, *fault),
        ),
        Finding::DeviceDisabled => Words::new(
            "The device is disabled, so it cannot connect.",
            "Enable it with `rookery device enable`.",
        ),
        Finding::ViaGateway => {
            Words::new("The device reports through a gateway, and has no connection of its own.", "")
        }
        Finding::NoCredential => Words::new(
            format!("The {noun} has neither a password nor a certificate, so it cannot authenticate."),
            "Add a password or certificate, and configure the client to use it.",
        ),
        Finding::Online { since, rival } => online(noun, &time(*since), rival.as_ref()),
        Finding::Refused { at, refusal, subject, who } => refused(noun, &time(*at), *refusal, subject, who),
        Finding::Ended { at, end, subject, node, permission } => {
            Words::new(ended(noun, &time(*at), *end, &short(subject), node), advice(*end, *permission))
        }
        Finding::Unexplained { at, silent_nodes } => unexplained(&time(*at), &silent_nodes.join(", ")),
        Finding::BeforeLog { at, log_begins_at } => Words::new(
            format!(
                "The {noun} has been offline since {}; the connection log reaches back only to {}.",
                time(*at),
                time(*log_begins_at)
            ),
            "Check the client's power and network. For a longer history, send the nodes' logs to your log system.",
        ),
        Finding::NeverSeen { silent_nodes } if silent_nodes.is_empty() => Words::new(
            "The device has never connected.",
            "Check that the client is running, has network access, and uses the server's address and port.",
        ),
        Finding::NeverSeen { silent_nodes } => Words::new(
            format!(
                "None of the responding nodes has seen the {noun}; no response from {}.",
                silent_nodes.join(", ")
            ),
            "Restore the unreachable nodes, then check again.",
        ),
    }
}

pub(super) fn kept_session(session: &PersistentSessionFacts) -> Words {
    let state = match (session.is_offline, session.expires_at) {
        (true, Some(end)) => format!("is kept until {}", time(end)),
        (true, None) => "is kept until the device reconnects".to_owned(),
        (false, _) => "is connected".to_owned(),
    };
    let its = format!("Its session \"{}\" {state}", short(&session.client_id));
    let Some(queue) = session.queue else {
        return Words::new(
            format!("{its}, but the partition that holds its queue is not responding."),
            "Run `rookery partition list` to see which nodes the queue needs.",
        );
    };
    let waiting = match queue.waiting {
        0 => "no messages are queued".to_owned(),
        1 => "1 message is queued".to_owned(),
        count => format!("{count} messages are queued"),
    };
    let Some((dropped, at)) = queue.dropped else {
        return Words::new(format!("{its}, and {waiting}."), "");
    };
    let verb = if dropped == 1 { "was" } else { "were" };
    Words::new(
        format!("{its}, and {waiting}; {dropped} {verb} dropped, most recently at {}.", time(at)),
        "`rookery session show` lists the drop reasons. To queue more messages, raise the registry's device_queue.",
    )
}

pub(super) fn waiting_commands(WaitingCommands { count, obstacle }: &WaitingCommands) -> Words {
    let waiting =
        if *count == 1 { "1 command is queued".to_owned() } else { format!("{count} commands are queued") };
    match obstacle {
        CommandObstacle::Offline => Words::new(format!("{waiting}."), ""),
        CommandObstacle::Unacknowledged { device, command, attempts } => Words::new(
            format!("Command {command} was sent on {attempts} connections and never acknowledged."),
            format!(
                "The command may be restarting the device. Stop it with `rookery command cancel {device} {command}`, \
                 and send such commands with --max-attempts 1."
            ),
        ),
        CommandObstacle::TooLarge(bytes) => Words::new(
            format!("{waiting}: a payload of {bytes} bytes exceeds the client's packet size limit."),
            "Raise the Maximum Packet Size in the device's CONNECT, or cancel the command.",
        ),
        CommandObstacle::Unsubscribed(topic) => Words::new(
            format!("{waiting} because the device has no subscription to {}.", short(topic)),
            "Subscribe the device to $me/device/commands/# with QoS 1.",
        ),
    }
}

fn subscription_advice(filter: &str, fault: SubscriptionFault) -> &'static str {
    match fault {
        _ if system_topics::are_requested(filter) => system_topics::advice_in_english(filter),
        SubscriptionFault::NotAllowed => {
            "Subscribe to the device's own topics, such as $me/device/commands/#, or add a topic rule that \
             allows this filter. The device must then subscribe again."
        }
        SubscriptionFault::Malformed => "Fix the filter: it is too long, or a wildcard is misplaced.",
        SubscriptionFault::UnknownDevice => {
            "The registry has no device with this ID. Fix the filter, or create the device."
        }
        SubscriptionFault::Limit => {
            "The session has reached its subscription limit. Use wildcards, or raise limits.subscriptions_max \
             (for a backend, limits.backend_subscriptions_max)."
        }
        SubscriptionFault::GroupFull => "The shared subscription is full. Stop some of its members.",
        SubscriptionFault::SharedUnsupported => {
            "Finish the upgrade of all nodes to use shared subscriptions."
        }
        SubscriptionFault::Unavailable => {
            "The server could not store the subscription. Run `rookery status`, then subscribe again."
        }
    }
}

pub(super) fn displaced_session(client_id: &str, at: Timestamp) -> Words {
    Words::new(
        format!(
            "At {}, the session {} and its queue were deleted to make room for a new client ID.",
            time(at),
            short(client_id)
        ),
        "Use the same client ID for every connection, or raise the registry's sessions_per_device.",
    )
}

pub(super) fn more_sessions(count: usize) -> Words {
    Words::new(format!("Sessions not shown: {count}."), "")
}

fn unexplained(at: &str, silent_nodes: &str) -> Words {
    match silent_nodes {
        "" => Words::new(
            format!("The device has been offline since {at}; no reason was logged."),
            "Check the device's power and network. The registry's log options may have suppressed the reason.",
        ),
        nodes => Words::new(
            format!(
                "The device was last seen at {at}; the reason may be logged on {nodes}, which is not responding."
            ),
            "Restore the unreachable nodes first. The device should reconnect automatically to any node.",
        ),
    }
}

fn online(noun: &str, since: &str, rival: Option<&Rival>) -> Words {
    let is_online = format!("The {noun} has been online since {since}.");
    match rival {
        None => Words::new(is_online, ""),
        Some(Rival::TakesOver) => Words::new(
            format!(
                "The {noun} is online, but two clients with the same username and client ID keep disconnecting each \
             other."
            ),
            "Give each client its own identity or client ID.",
        ),
        Some(Rival::Refused { refusal: why, address }) => {
            let problem = refusal(*why).map_or_else(String::new, |(problem, _)| format!(": {problem}"));
            let remedy =
                limits::in_english(*why).map_or("Check that client's credentials.", |(_, remedy)| remedy);
            let advice = format!(
                "Another client with the same username, at {address}, is being rejected{problem}. {remedy}"
            );
            Words::new(is_online, advice)
        }
    }
}

fn refused(noun: &str, at: &str, why: Refusal, subject: &str, who: &ClientMatch) -> Words {
    let (problem, remedy) = match refusal(why) {
        Some((problem, remedy)) => (problem.to_owned(), remedy),
        None => (short(subject), ""),
    };
    let client = match who {
        ClientMatch::Identity => format!("The {noun}"),
        ClientMatch::Name(name) => format!("A client identifying itself as {name}"),
        ClientMatch::Address => format!("A client at the device's last address, {subject},"),
    };
    Words::new(format!("{client} tried to connect at {at} and was rejected: {problem}."), remedy)
}

pub(super) fn refused_message(message: &RefusedMessage) -> Words {
    let RefusedMessage { at, fault, topic, permission } = message;
    let (why, remedy) = match (fault, permission) {
        (MessageFault::NotAllowed, Permission::Given) => {
            ("the topic was not allowed", "The topic is now allowed.")
        }
        (MessageFault::NotAllowed, _) => {
            ("the topic is not allowed", advice(End::PublishNotAllowed, *permission))
        }
        (MessageFault::BadTopic, _) => (
            "the topic has a control character or non-character",
            "Remove the character from the topic. A common cause is a newline in a name read from a file.",
        ),
        (MessageFault::UnknownAlias, _) => (
            "it was resent with an MQTT 5 topic alias of an earlier connection",
            "Paho for Java and some other libraries do this. Set limits.topic_aliases_max to 0, so that they use no \
             aliases.",
        ),
        (MessageFault::Malformed, _) => (
            "it violates the MQTT protocol",
            "The connection log names the violation. A common cause is a wildcard or a newline in the topic.",
        ),
        (MessageFault::BadProperty, _) => (
            "a property has a control character or non-character",
            "Remove the character from the property, or move the text into the payload.",
        ),
        (MessageFault::OverQuota, _) => {
            ("a quota or limit was exceeded", "The connection log names the limit. Raise it, or send less.")
        }
    };
    Words::new(format!("A message to {} was rejected at {}: {why}.", short(topic), time(*at)), remedy)
}

/// Describes how a session ended.
fn ended(noun: &str, at: &str, end: End, subject: &str, node: &str) -> String {
    let cut_off = |why: &str| format!("The {noun} was disconnected at {at} because {why}.");
    match end {
        End::Disconnected => {
            format!("The {noun} disconnected normally at {at} and has not reconnected.")
        }
        End::StreamEnded => {
            format!(
                "The connection closed at {at} without an MQTT DISCONNECT, and the {noun} has not reconnected."
            )
        }
        End::ConnectionLost => format!("The network connection to the {noun} was lost at {at}."),
        End::KeepAliveTimeout => {
            format!("The {noun} has been silent since {at}, and its keep-alive timed out.")
        }
        End::PublishNotAllowed => cut_off(&format!("it published to {subject} without permission")),
        End::MessageTooLarge => cut_off("a message was too large"),
        End::ProtocolViolation => cut_off(&format!("it violated the MQTT protocol: {subject}")),
        End::TakenOver => format!(
            "Another client with the same username and client ID took over the session at {at}, and is now \
             offline too."
        ),
        End::AccessWithdrawn => {
            cut_off("its password or certificate was removed, or its registry was temporarily disabled")
        }
        End::SlowSubscriber => cut_off("it read its messages too slowly"),
        End::NotStored => cut_off(&format!("one of its messages could not be stored: {subject}")),
        End::NodeStopped => format!(
            "Node {node} disconnected the {noun} at {at} while draining or shutting down, and the {noun} has not \
             reconnected."
        ),
        End::NodeLost => format!(
            "Node {node} failed while the {noun} was connected to it. The {noun} was last seen at {at}."
        ),
        End::TokenExpired => cut_off("its token expired"),
        End::CertificateExpired => cut_off("its certificate expired"),
        End::CertificateRevoked => cut_off("its CA revoked its certificate"),
        End::Kicked => {
            format!("An administrator disconnected the {noun} at {at}, and it has not reconnected.")
        }
        End::ServerFailed => {
            format!("The server closed the {noun}'s connection at {at} because of an internal error.")
        }
        End::Unnamed => format!("The {noun}'s connection closed at {at} with this reason: {subject}."),
    }
}

/// The advice for a session that ended for this reason.
fn advice(end: End, permission: Permission) -> &'static str {
    match end {
        End::Disconnected => {
            "This is expected when a client sleeps or shuts down. If it should be online, check that its program \
             is running."
        }
        End::StreamEnded => "Check that the client has power and that its program is running.",
        End::ConnectionLost | End::KeepAliveTimeout => "Check the client's power and network.",
        End::PublishNotAllowed => match permission {
            Permission::Explained => "",
            Permission::Never => {
                "Topic rules cannot grant this topic to a device. Use a built-in topic such as $me/device/events."
            }
            Permission::ByRule => {
                "Add a topic rule for this topic, or use a built-in topic such as $me/device/events."
            }
            Permission::Given => {
                "The topic is now allowed. Restart the device if it does not reconnect automatically."
            }
        },
        End::MessageTooLarge => "Send smaller messages, or raise limits.payload_bytes_max.",
        End::ProtocolViolation => "Update the client's MQTT library, or contact the vendor.",
        End::TakenOver => "Give each client its own identity or client ID.",
        End::AccessWithdrawn => {
            "Configure the client with a valid password or certificate. If it uses an issuer or authenticator, check \
             whether that was changed."
        }
        End::SlowSubscriber => {
            "Check the client's network and that it acknowledges messages, or reduce the message rate."
        }
        End::NotStored => "Run `rookery status`: a disk may be full, or a quota exhausted.",
        End::CertificateExpired | End::CertificateRevoked => "Give the client a new certificate.",
        End::TokenExpired => "Make the client get a new token before it reconnects.",
        End::NodeStopped | End::NodeLost | End::Kicked => {
            "Check that the client reconnects automatically, and that its server address reaches a running node."
        }
        End::ServerFailed => "See the server log for details. The client should reconnect automatically.",
        End::Unnamed => "Check that the client has power and network access, and reconnects automatically.",
    }
}

pub(super) fn refusal(refusal: Refusal) -> Option<(&'static str, &'static str)> {
    Some(match refusal {
        Refusal::WrongPassword => {
            ("wrong password", "Configure the client with the correct password, or add a new password.")
        }
        Refusal::UnknownLogin => ("unknown username", "Use the ID as the username, not the name."),
        Refusal::UnknownCertificate => (
            "the certificate is not registered",
            "Register this certificate, or configure the client with a registered one. For provisioning, add the \
             CA that directly issued the certificate: an intermediate CA, not its root.",
        ),
        Refusal::NothingShown => (
            "the client sent neither a password nor a certificate",
            "Configure the ID as the username along with a password, or use a client certificate and key.",
        ),
        Refusal::AnonymousUnknownLogin => (
            "the username of anonymous clients is unknown",
            "Set security.anonymous_username to the ID of an existing broker namespace, device or registry.",
        ),
        Refusal::AnonymousOrigin => (
            "anonymous clients are not allowed from this origin",
            "If you trust the page, add its scheme, host and port to security.anonymous_origins.",
        ),
        Refusal::AnonymousWrongPassword => (
            "the password of anonymous clients is wrong or was removed",
            "Put a valid password of security.anonymous_username into security.anonymous_password_file.",
        ),
        Refusal::CredentialRemoved => (
            "the password or certificate was removed",
            "Configure the client with a valid password or certificate.",
        ),
        Refusal::RegistryDisabled => (
            "the registry was disabled",
            "Enable the registry if it is still disabled. The client should then reconnect automatically.",
        ),
        Refusal::ForeignPage => (
            "browser clients need a password",
            "Use a password, or add the page's origin to listen.websocket_origins.",
        ),
        Refusal::TakeoversTooOften => (
            "two clients with the same username and client ID keep disconnecting each other",
            "Give each client its own identity or client ID.",
        ),
        Refusal::ServerUnavailable => (
            "the node was at capacity or out of service",
            "The client should retry automatically. Check `rookery status`.",
        ),
        Refusal::OtherVersion => {
            ("unsupported MQTT version", "Set the protocol version to 5 or 3.1.1, which some clients call 4.")
        }
        Refusal::BadClientId => (
            "the client ID is too long, or empty without a clean session",
            "Use a client ID of 1 to 256 bytes.",
        ),
        Refusal::BadWebSocket => (
            "invalid MQTT over WebSocket request",
            "Connect with the sub-protocol mqtt, and send binary frames.",
        ),
        Refusal::ProxyHeader => (
            "the server and its load balancer disagree about the PROXY header",
            "Compare listen.proxies with the settings of the load balancer.",
        ),
        _ => {
            return refused_provisioning(refusal)
                .or_else(|| external::in_english(refusal))
                .or_else(|| handshake::in_english(refusal))
                .or_else(|| limits::in_english(refusal));
        }
    })
}

fn refused_provisioning(refusal: Refusal) -> Option<(&'static str, &'static str)> {
    Some(match refusal {
        Refusal::DeviceDisabled => (
            "the device was disabled",
            "Enable the device if it is still disabled. It should then reconnect automatically.",
        ),
        Refusal::NotListed => (
            "the CA admits only listed devices, and no device has the name in the certificate",
            "Create a device with that name and no credentials, or remove the CA and add it again with admit any.",
        ),
        Refusal::NameTaken => (
            "the device named in the certificate has or had another credential",
            "If you know who holds this certificate, register it with `rookery device certificate add`. A renewal \
             is automatic only if it starts after the current certificate, and that certificate was provisioned or \
             its CA has renew_registered.",
        ),
        Refusal::Blocked => (
            "the device named in the certificate was deleted",
            "To allow the device again, run `rookery registry unblock` with its name, and issue a new certificate.",
        ),
        Refusal::CertificateDates => (
            "the certificate has expired or is not yet valid",
            "Issue a new certificate, or check the clocks of the server and the CA.",
        ),
        Refusal::CertificateName => (
            "the certificate yields no valid device name",
            "Set the CA's name_from (by default the common name) and name_pattern to select exactly one name of \
             at most 50 letters, digits and . _ : @ -",
        ),
        Refusal::CertificateSignature => (
            "the certificate's signature algorithm is not supported for provisioning",
            "Register the certificate manually, or sign it with SHA-256, SHA-384 or SHA-512. RSA-PSS with a \
             salt length other than the hash length cannot be verified.",
        ),
        Refusal::CertificateRevoked => (
            "the CA has revoked the certificate or put it on hold, or the CA is locked out",
            "Issue a new certificate. To end a hold, release it at the CA, and store the new CRL with `rookery \
             registry authority revoke`. To end a lock-out, add the CA again if it was removed, and run `rookery \
             registry authority lock-out --undo`.",
        ),
        Refusal::CertificateUsage => (
            "the CA is strict, and the certificate is not meant for a TLS client",
            "Issue a certificate with the usages clientAuth and digitalSignature, and without unknown critical \
             extensions. If you know who holds this one, register it with `rookery device certificate add`.",
        ),
        Refusal::AuthorityDates => (
            "the CA is strict, and its own certificate has expired or is not yet valid",
            "Replace the CA with its renewed certificate, or check the server's clock. Registered certificates keep \
             working.",
        ),
        Refusal::AuthorityRevoked => (
            "a stored revocation list revokes the CA itself, so the CA provisions no certificates",
            "Issue a certificate from another CA. If the CA's key was stolen, a global admin can also reject its \
             registered certificates with `rookery registry authority lock-out`.",
        ),
        Refusal::CrlOutdated => (
            "the CA's revocation list is outdated, so the CA provisions no certificates",
            "Store a current CRL with `rookery registry authority revoke`. The device should then retry \
             automatically. If the CA no longer publishes lists, a global admin can add --no-deadline.",
        ),
        Refusal::OtherMachine => (
            "a machine with a different serial number or SAN already has the name in the certificate",
            "Set the CA's name_from to a unique field, such as serial_number. If the hardware was replaced, add \
             this certificate to the device.",
        ),
        Refusal::OnboardingLimit => (
            "the CA's provisioning rate limit or a quota was reached",
            "The device should retry automatically. Otherwise raise the CA's per_minute, or the quota.",
        ),
        _ => return None,
    })
}
