//! Findings in English.

use rookery_engine::domain::connection_event::{End, MessageFault, Refusal};
use rookery_engine::domain::timestamp::Timestamp;

use super::message::RefusedMessage;
use super::sessions::{CommandObstacle, KeptSession, WaitingCommands};
use super::words::{Words, minute, short};
use super::{Finding, Permission, Resemblance, Rival};

fn time(at: Timestamp) -> String {
    let (date, time) = minute(at);
    format!("{date} {time} UTC")
}

pub(super) fn say(finding: &Finding) -> Words {
    match finding {
        Finding::RegistryDisabled { registry } => Words::new(
            format!("The registry {registry} is disabled, so none of its devices can connect."),
            "Enable the registry.",
        ),
        Finding::NoMajority { since, silent_nodes } => Words::new(
            format!(
                "It is not known how the device is: since {} this server has no contact with a majority of its \
                 cluster, and serves nobody.",
                time(*since)
            ),
            match silent_nodes.join(", ").as_str() {
                "" => "Run `rookery status`, which says why.".to_owned(),
                nodes => {
                    format!("Start the servers that do not answer, or repair the network to them: {nodes}.")
                }
            },
        ),
        Finding::SubscriptionRefused { since, filter } => Words::new(
            format!(
                "The device has been online since {}, but gets nothing on {}: that subscription was refused.",
                time(*since),
                short(filter)
            ),
            "Have it subscribe to its own topics, such as $me/device/commands/#, or add a topic rule that lets it read \
             this one. Then it must subscribe again.",
        ),
        Finding::DeviceDisabled => Words::new(
            "The device is disabled, so it cannot connect.",
            "Enable it with `rookery device enable`.",
        ),
        Finding::NoCredential => Words::new(
            "The device has neither a password nor a certificate, so it cannot log in.",
            "Add one of them, and set it in the device too.",
        ),
        Finding::Online { since, rival } => online(&time(*since), rival.as_ref()),
        Finding::Refused { at, refusal, subject, who } => refused(&time(*at), *refusal, subject, who),
        Finding::Ended { at, end, subject, node, permission } => {
            Words::new(ended(&time(*at), *end, &short(subject), node), advice(*end, *permission))
        }
        Finding::Unexplained { at, silent_nodes } => unexplained(&time(*at), &silent_nodes.join(", ")),
        Finding::NeverSeen { silent_nodes } if silent_nodes.is_empty() => Words::new(
            "The device has never connected.",
            "Check that it is switched on, has a network, and knows the address and port of the server.",
        ),
        Finding::NeverSeen { silent_nodes } => Words::new(
            format!(
                "No server that answers has seen the device; no answer from {}.",
                silent_nodes.join(", ")
            ),
            "Look after the server first, then ask again.",
        ),
    }
}

pub(super) fn kept_session(session: &KeptSession) -> Words {
    let state = match (session.is_offline, session.expires_at) {
        (true, Some(end)) => format!("is kept until {}", time(end)),
        (true, None) => "is kept until it returns".to_owned(),
        (false, _) => "is connected".to_owned(),
    };
    let its = format!("Its session \"{}\" {state}", short(&session.client_id));
    let Some(queue) = session.queue else {
        return Words::new(
            format!("{its}, but the partition with its queue does not answer."),
            "Run `rookery partition list`, which names the nodes that the queue needs.",
        );
    };
    let waiting = match queue.waiting {
        0 => "no message waits".to_owned(),
        1 => "1 message waits".to_owned(),
        count => format!("{count} messages wait"),
    };
    let Some((dropped, at)) = queue.dropped else {
        return Words::new(format!("{its}, and {waiting} in it."), "");
    };
    let verb = if dropped == 1 { "was" } else { "were" };
    Words::new(
        format!("{its}, and {waiting} in it; {dropped} {verb} dropped, the last at {}.", time(at)),
        "If more should wait for it, raise device_queue of its registry.",
    )
}

pub(super) fn waiting_commands(WaitingCommands { count, obstacle }: &WaitingCommands) -> Words {
    let waiting = if *count == 1 { "1 command waits".to_owned() } else { format!("{count} commands wait") };
    match obstacle {
        CommandObstacle::Offline => Words::new(format!("{waiting} for it."), ""),
        CommandObstacle::TooLarge(bytes) => Words::new(
            format!("{waiting}: its client takes no packet with a payload of {bytes} bytes."),
            "Raise the Maximum Packet Size in its CONNECT, or cancel that command.",
        ),
        CommandObstacle::Unsubscribed(topic) => Words::new(
            format!("{waiting} because it has no subscription to {}.", short(topic)),
            "Have it subscribe to $me/device/commands/# with QoS 1.",
        ),
    }
}

pub(super) fn more_sessions(count: usize) -> Words {
    Words::new(format!("Further such sessions: {count}."), "")
}

fn unexplained(at: &str, silent_nodes: &str) -> Words {
    match silent_nodes {
        "" => Words::new(
            format!("The device has been offline since {at}, and no record says why."),
            "Check its power and network. The log options of its registry may leave out the reason.",
        ),
        nodes => Words::new(
            format!(
                "The device was last heard at {at}; the reason may be known to {nodes}, which does not answer."
            ),
            "Look after the server first. The device should connect again by itself, also to another server.",
        ),
    }
}

fn online(since: &str, rival: Option<&Rival>) -> Words {
    let is_online = format!("The device has been online since {since}.");
    match rival {
        None => Words::new(is_online, ""),
        Some(Rival::TakesOver) => Words::new(
            "The device is online, but two clients with its login and client identifier keep ending each other's \
             connection.",
            "Give each of them a login of its own.",
        ),
        Some(Rival::Refused { refusal: why, address }) => {
            let problem = refusal(*why).map_or_else(String::new, |(problem, _)| format!(": {problem}"));
            let advice = format!(
                "Another client with its login, at {address}, is refused{problem}. If it is another device, give it a \
                 login of its own."
            );
            Words::new(is_online, advice)
        }
    }
}

fn refused(at: &str, why: Refusal, subject: &str, who: &Resemblance) -> Words {
    let (problem, remedy) = match refusal(why) {
        Some((problem, remedy)) => (problem.to_owned(), remedy),
        None => (short(subject), ""),
    };
    let client = match who {
        Resemblance::Identity => "The device".to_owned(),
        Resemblance::Name(name) => format!("A client that calls itself {name}"),
        Resemblance::Address => format!("A client at the device's last address, {subject},"),
    };
    Words::new(format!("{client} tried to connect at {at} and was refused: {problem}."), remedy)
}

pub(super) fn refused_message(message: &RefusedMessage) -> Words {
    let RefusedMessage { at, fault, topic, permission } = message;
    let (why, remedy) = match (fault, permission) {
        (MessageFault::NotAllowed, Permission::Given) => {
            ("the topic was not allowed", "It is allowed by now.")
        }
        (MessageFault::NotAllowed, _) => {
            ("the topic is not allowed", advice(End::PublishNotAllowed, *permission))
        }
        (MessageFault::BadTopic, _) => (
            "the topic has a control character or non-character",
            "Remove it from the topic: often it is the line end of a name that was read from a file.",
        ),
        (MessageFault::BadProperty, _) => (
            "a property has a control character or non-character",
            "Remove it from the property, or move that text into the payload.",
        ),
        (MessageFault::OverQuota, _) => {
            ("it is over a quota or limit", "The log of the device names which. Raise it, or send less.")
        }
    };
    Words::new(format!("Its message to {} was refused at {}: {why}.", short(topic), time(*at)), remedy)
}

/// What has happened to a session.
fn ended(at: &str, end: End, subject: &str, node: &str) -> String {
    let cut_off = |why: &str| format!("The device was cut off at {at} because {why}.");
    match end {
        End::Disconnected => {
            format!("The device ended its connection itself at {at} and has not come back since.")
        }
        End::StreamEnded => {
            format!("The device closed its connection at {at} without a goodbye and has not come back since.")
        }
        End::ConnectionLost => format!("The network connection to the device broke at {at}."),
        End::KeepAliveTimeout => {
            format!(
                "The device has not been heard since {at}: its battery may be empty, or its network down."
            )
        }
        End::PublishNotAllowed => cut_off(&format!("it sent a message to {subject}, which it may not")),
        End::MessageTooLarge => cut_off("a message was too large"),
        End::ProtocolViolation => cut_off(&format!("it broke the rules of MQTT: {subject}")),
        End::TakenOver => format!(
            "Another client with the device's login and client identifier took its place at {at}, and is gone too."
        ),
        End::AccessWithdrawn => {
            cut_off("its password or certificate was removed, or its registry disabled for a time")
        }
        End::SlowSubscriber => cut_off("it did not take the messages that waited for it"),
        End::NotStored => cut_off(&format!("a message of it could not be stored: {subject}")),
        End::NodeStopped => format!(
            "The server {node} sent the device away at {at}, as it does before it stops, and the device has not \
             connected again since."
        ),
        End::NodeLost => format!(
            "The server {node} failed while the device was connected to it, and nobody has heard it since {at}."
        ),
        End::Kicked => {
            format!("An administrator ended the device's connection at {at}, and it has not come back since.")
        }
        End::ServerFailed => {
            format!("The server ended the device's connection at {at} by a failure of its own.")
        }
        End::Unnamed => format!("The device's connection ended at {at}, and the server noted: {subject}."),
    }
}

/// What to do when a session has ended in this way.
fn advice(end: End, permission: Permission) -> &'static str {
    match end {
        End::Disconnected => {
            "Devices do so before they sleep or are switched off. If it should be online, check that its program runs."
        }
        End::StreamEnded => "Check that it has power and that its program runs.",
        End::ConnectionLost | End::KeepAliveTimeout => "Check its power and network.",
        End::PublishNotAllowed => match permission {
            Permission::Never => {
                "No rule can allow this topic to a device. Use one that every device may, such as $me/device/events."
            }
            Permission::ByRule => {
                "Allow the topic by a rule, or use one that every device may, such as $me/device/events."
            }
            Permission::Given => {
                "The topic is allowed by now. Restart the device if it does not come back by itself."
            }
        },
        End::MessageTooLarge => "Send less at once, or raise limits.payload_bytes_max.",
        End::ProtocolViolation => "Update its MQTT library, or tell the makers of the device.",
        End::TakenOver => "Give each client a login of its own.",
        End::AccessWithdrawn => "Set a valid password or certificate in the device.",
        End::SlowSubscriber => "Check its network and whether it acknowledges messages, or send it fewer.",
        End::NotStored => "Look at the condition of the server: its disk may be full, or a quota reached.",
        End::NodeStopped | End::NodeLost | End::Kicked => {
            "Check that the device tries again by itself, and that its address for the server leads to one that runs."
        }
        End::ServerFailed => "The log of the server says more. The device should connect again by itself.",
        End::Unnamed => "Check that the device has power and a network, and tries again by itself.",
    }
}

pub(super) fn refusal(refusal: Refusal) -> Option<(&'static str, &'static str)> {
    Some(match refusal {
        Refusal::WrongPassword => {
            ("its password is wrong", "Set the right password in the device, or give it a new one.")
        }
        Refusal::UnknownLogin => (
            "nobody has the login that it uses",
            "The login is the id of the device, not its name: set it in the device.",
        ),
        Refusal::UnknownCertificate => (
            "its certificate is not registered",
            "Add this certificate to the device, or set the registered one in it.",
        ),
        Refusal::NothingShown => (
            "it showed neither a password nor a certificate",
            "Set the id of the device as its login, and a password; or a certificate with its key.",
        ),
        Refusal::CredentialRemoved => {
            ("its password or certificate was removed", "Set a valid one in the device.")
        }
        Refusal::RegistryDisabled => (
            "its registry was disabled",
            "Enable the registry. If it is enabled by now, the device should come back by itself.",
        ),
        Refusal::ForeignPage => (
            "it is a web page, and those need a password",
            "Use a password, or name the origin of the page in listen.websocket_origins.",
        ),
        Refusal::TakeoversTooOften => (
            "two clients with one login and client identifier keep ending each other's connection",
            "Give each of them a login of its own.",
        ),
        Refusal::ServerUnavailable => (
            "the server had no room for it, or was out of service",
            "It should try again by itself. Look at the condition of the server.",
        ),
        Refusal::OtherVersion => (
            "it speaks a version of MQTT that the server does not",
            "Set its protocol version to 5 or 3.1.1, which some clients call 4.",
        ),
        Refusal::BadClientId => (
            "its client identifier is too long, or empty without a clean session",
            "Set one of 1 to 256 bytes.",
        ),
        Refusal::NotEncrypted => (
            "it does not encrypt, and this port is for TLS",
            "Switch TLS on in the device, or open a port without it (listen.mqtt).",
        ),
        Refusal::EncryptedOnPlainPort => (
            "it encrypts, and this port is for connections without TLS",
            "Set the port for TLS in the device (listen.mqtts, usually 8883).",
        ),
        Refusal::UntrustedAuthority => (
            "it does not trust the server's certificate",
            "Set the authority's certificate in the device: pki/ca.pem in the data directory, unless tls_cert is set.",
        ),
        Refusal::BadServerCertificate => (
            "it does not accept the server's certificate",
            "Check the clock of the device, and that the certificate has the name or address that it connects to \
             (security.tls_names).",
        ),
        Refusal::BadWebSocket => (
            "it does not speak MQTT over WebSocket as it must",
            "Connect with the sub-protocol mqtt, and send binary frames.",
        ),
        Refusal::ProxyHeader => (
            "the server and its load balancer disagree about the PROXY header",
            "Compare listen.proxies with the settings of the load balancer.",
        ),
        _ => return refused_onboarding(refusal),
    })
}

fn refused_onboarding(refusal: Refusal) -> Option<(&'static str, &'static str)> {
    Some(match refusal {
        Refusal::DeviceDisabled => {
            ("the device was disabled", "Enable it. If it is enabled by now, it should come back by itself.")
        }
        Refusal::NotListed => (
            "its CA admits only listed devices, and none has the name in its certificate",
            "Create a device of that name without a credential, or let the authority admit any.",
        ),
        Refusal::NameTaken => (
            "the device with the name in its certificate has or had another credential",
            "Give it a certificate that begins later than its last one. Add this one only if you know who has it.",
        ),
        Refusal::Blocked => (
            "a device with the name in its certificate was deleted",
            "If it may come back, run `rookery registry unblock` with that name, and give it a new certificate.",
        ),
        Refusal::CertificateDates => (
            "its certificate has ended, or not begun",
            "Give it a new certificate, or check the clocks of the server and the CA.",
        ),
        Refusal::CertificateName => (
            "its certificate has no common name that a device can have",
            "Give it one with a common name of at most 50 letters, digits and . _ : @ -",
        ),
        Refusal::OnboardingLimit => (
            "its authority onboards too many devices at once, or a quota is reached",
            "It should try again by itself. Otherwise raise per_minute of the authority, or the quota.",
        ),
        _ => return None,
    })
}
