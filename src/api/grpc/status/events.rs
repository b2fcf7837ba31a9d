//! The connection events of one registry, device or broker, gathered from all nodes.

use std::cmp::Reverse;

use rookery_engine::domain::catalog::Catalog;
use rookery_engine::domain::connection_event::{ConnectionEvent, End, Refusal};
use rookery_engine::domain::principal::Principal;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_proto::rookery::fleet::v1 as pb;
use rookery_proto::rookery::fleet::v1::device_status::Reason;
use rookery_proto::rookery::node::v1::{self as node, answer, question};

use crate::api::operators::{ClusterAnswers, Operators, ask_all};
use crate::api::{convert, names};
use crate::diagnosis::language::{self, Language};
use crate::diagnosis::message::RefusedMessage;
use crate::diagnosis::{ClientMatch, Finding, Happening};

/// Maximum number of events returned as evidence.
const EVIDENCE_MAX: usize = 20;

/// The tolerance for duplicates: the connection log and the in-memory list timestamp a rejection separately.
const SAME_TIME_S: u64 = 2;

/// An event with its text.
struct DescribedEvent {
    happening: Happening,
    text: String,
}

/// The time from which the connection logs of all nodes are complete, if any node has discarded older records.
pub(super) fn log_begins_at(histories: &[(String, node::DeviceHistory)]) -> Option<Timestamp> {
    let begins = histories.iter().filter_map(|(_, history)| history.log_begins_at.as_ref());
    begins.map(convert::nanoseconds).max().map(Timestamp::from_nanoseconds)
}

/// When any node last admitted a client anonymously that sent the device's name as its username.
pub(super) fn anonymous_login_at(histories: &[(String, node::DeviceHistory)]) -> Option<Timestamp> {
    let times = histories.iter().filter_map(|(_, history)| history.anonymous_login_at.as_ref());
    times.map(convert::nanoseconds).max().map(Timestamp::from_nanoseconds)
}

/// The identity to diagnose.
pub(super) struct DiagnosedIdentity<'a> {
    pub catalog: &'a Catalog,
    pub principal: &'a Principal,
}

impl DiagnosedIdentity<'_> {
    /// Asks every node for its events.
    pub async fn ask(&self, operators: &dyn Operators) -> ClusterAnswers<node::DeviceHistory> {
        let address = self.principal.device().and_then(|id| self.catalog.monitoring(id)?.last_auth_ip);
        let question = question::Question::Device(node::AskDevice {
            id: self.principal.id().to_owned(),
            name: self.catalog.name_of(self.principal).to_owned(),
            folder_id: self.catalog.folder_of(self.principal).map(ToString::to_string).unwrap_or_default(),
            address: address.map(|address| address.to_string()).unwrap_or_default(),
        });
        let answers = ask_all(operators, &question, |answer| match answer {
            answer::Answer::Device(history) => Some(history),
            _ => None,
        });
        answers.await
    }

    /// The events of all nodes, newest first, and the newest ones as evidence.
    pub fn merge(
        &self,
        histories: Vec<(String, node::DeviceHistory)>,
    ) -> (Vec<Happening>, Vec<pb::Evidence>) {
        let mut events: Vec<DescribedEvent> =
            histories.into_iter().flat_map(|(node, history)| self.events_of_node(&node, history)).collect();
        events.sort_by_key(|it| Reverse(it.happening.at));
        let evidence = events.iter().take(EVIDENCE_MAX).map(|it| pb::Evidence {
            at: Some(convert::timestamp(it.happening.at)),
            text: it.text.clone(),
            node: it.happening.node.clone(),
        });
        let evidence = evidence.collect();
        (events.into_iter().map(|it| it.happening).collect(), evidence)
    }

    /// Adds the ID to the advice if the client used a name as its username or in a topic.
    pub fn advice_with_id(
        &self,
        advice: String,
        finding: &Finding,
        refused: Option<&RefusedMessage>,
        language: Language,
    ) -> String {
        let id = self.principal.id();
        let hint = match (finding, refused) {
            (Finding::Refused { refusal: Refusal::UnknownLogin, who: ClientMatch::Name(name), .. }, _)
                if name != id =>
            {
                Some((name.clone(), id.to_owned()))
            }
            (Finding::SubscriptionRefused { filter: topic, .. }, _)
            | (Finding::Ended { end: End::PublishNotAllowed, subject: topic, .. }, _)
            | (_, Some(RefusedMessage { topic, .. })) => {
                names::topic_hint(self.catalog, &self.principal.space(), topic)
            }
            _ => None,
        };
        match hint {
            Some((name, id)) => format!("{} {advice}", language::name_is_not_id(&name, &id, language)),
            None => advice,
        }
    }

    /// Merges one node's connection log with its in-memory rejections, without duplicates.
    fn events_of_node(&self, node: &str, history: node::DeviceHistory) -> Vec<DescribedEvent> {
        let mut events: Vec<DescribedEvent> =
            history.happenings.into_iter().map(|it| event_from_log(node, it)).collect();
        let in_log = events.len();
        for refused in history.refused {
            let Some(found) = self.event_from_rejection(node, refused) else { continue };
            let is_same = |known: &DescribedEvent| {
                let (known, found) = (&known.happening, &found.happening);
                (known.event, &known.subject) == (found.event, &found.subject)
                    && known.at <= found.at.plus_seconds(SAME_TIME_S)
                    && found.at <= known.at.plus_seconds(SAME_TIME_S)
            };
            if !events[..in_log].iter().any(is_same) {
                events.push(found);
            }
        }
        events
    }

    /// Converts a rejected connection to an event, if the client may be this identity.
    fn event_from_rejection(&self, node: &str, refused: node::RefusedClient) -> Option<DescribedEvent> {
        let client = refused.client?;
        let who = self.resemblance(&client)?;
        let login =
            if client.login.is_empty() { String::new() } else { format!(", login: {:?}", client.login) };
        let text = format!("client refused: {}{login}, address: {:?}", client.problem, client.address);
        let happening = Happening {
            at: moment(client.at),
            event: ConnectionEvent::parse(&refused.code),
            subject: client.address,
            node: node.to_owned(),
            who,
        };
        Some(DescribedEvent { happening, text: repeated(text, client.attempts, moment(client.first_at)) })
    }

    /// How a rejected client matches this identity: by ID, name or address. `None` if it does not match.
    fn resemblance(&self, client: &pb::RefusedClient) -> Option<ClientMatch> {
        let id = self.principal.id();
        let name = self.catalog.name_of(self.principal);
        if client.entity_id == id || client.login == id {
            return Some(ClientMatch::Identity);
        }
        if !client.entity_id.is_empty() || self.catalog.principal(&client.login).is_some() {
            return None;
        }
        let called = if client.login.is_empty() { &client.client_id } else { &client.login };
        if !called.is_empty() {
            return (called == id || called == name).then(|| ClientMatch::Name(called.clone()));
        }
        let device = self.principal.device()?;
        let address = self.catalog.monitoring(device)?.last_auth_ip?;
        let is_there = client.address == address.to_string();
        (is_there && self.catalog.is_alone_at(device, address)).then_some(ClientMatch::Address)
    }
}

fn event_from_log(node: &str, it: node::Happening) -> DescribedEvent {
    let happening = Happening {
        at: moment(it.at),
        event: ConnectionEvent::parse(&it.code),
        subject: it.subject,
        node: node.to_owned(),
        who: ClientMatch::Identity,
    };
    DescribedEvent { happening, text: repeated(it.text, it.times, moment(it.first_at)) }
}

fn repeated(text: String, times: u64, first_at: Timestamp) -> String {
    match times {
        0 | 1 => text,
        _ => format!("{text} ({times} times since {})", first_at.rfc3339()),
    }
}

fn moment(at: Option<prost_types::Timestamp>) -> Timestamp {
    Timestamp::from_nanoseconds(at.as_ref().map_or(0, convert::nanoseconds))
}

/// The finding as the API reports it.
pub(super) fn reason(finding: &Finding) -> Reason {
    match finding {
        Finding::RegistryDisabled { .. } => Reason::RegistryDisabled,
        Finding::DeviceDisabled => Reason::DeviceDisabled,
        Finding::ViaGateway => Reason::ViaGateway,
        Finding::NoCredential => Reason::NoCredential,
        Finding::NoMajority { .. } => Reason::NoMajority,
        Finding::Online { .. } | Finding::SubscriptionRefused { .. } => Reason::Online,
        Finding::Refused { .. } => Reason::Refused,
        Finding::Ended { .. } | Finding::Unexplained { .. } | Finding::BeforeLog { .. } => {
            Reason::Disconnected
        }
        Finding::NeverSeen { .. } => Reason::NeverSeen,
    }
}
