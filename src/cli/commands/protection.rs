//! Measures the extent of far-reaching changes, for the question that a protected context asks.
//!
//! Outside a protected context, and with `--yes`, nothing here calls the server. A number that cannot be fetched is
//! reported as unknown, because these commands are needed most when a cluster is unhealthy.

use rookery_engine::domain::amount::time_text;
use rookery_engine::domain::recent_messages::KeptMessages;
use rookery_proto::rookery::admin::v1 as admin;
use rookery_proto::rookery::fleet::v1 as fleet;
use serde_json::{Value as Json, json};

use super::CommandContext;
use super::presence::STATUS;
use super::session::{PAGE_MAX, SESSIONS};
use super::space::SETTINGS;
use crate::entity::{ENTITIES, SPACES};
use crate::error::CliError;
use crate::output::counted;
use crate::output::extent::{NAMED_MAX, enumeration, known};
use crate::registry_settings::RegistrySettings;
use crate::resource::{DEVICE, typed};
use crate::session_settings::GivenSessionSettings;

impl CommandContext {
    /// For a change that affects the clients of a registry or broker. `action` precedes the name, as in `disable`.
    pub(super) async fn approve_for_space(&mut self, action: &str, id: &str) -> Result<(), CliError> {
        self.approve_for_spaces(action, &[id.to_owned()]).await
    }

    pub(super) async fn approve_for_spaces(&mut self, action: &str, ids: &[String]) -> Result<(), CliError> {
        if !self.needs_approval() {
            return Ok(());
        }
        let mut extents = Vec::new();
        for id in ids {
            extents.push(Box::pin(self.space_extent(id)).await?);
        }
        self.approve(&format!("{action} {}", extents.join("; and "))).await
    }

    /// For a change of several devices. A change of one device needs no approval.
    pub(super) async fn approve_for_devices(&mut self, action: &str, ids: &[String]) -> Result<(), CliError> {
        if !self.needs_approval() || ids.len() < 2 {
            return Ok(());
        }
        let mut names = Vec::new();
        for id in ids.iter().take(NAMED_MAX) {
            names.push(self.client.describe(&[&DEVICE], id).await?);
        }
        self.approve(&format!("{action} {}", enumeration("device", &names, ids.len()))).await
    }

    /// For the deletion of a password or certificate that many clients may share.
    pub(super) async fn approve_revocation(&mut self, credential: &str, owner: &str) -> Result<(), CliError> {
        if !self.needs_approval() {
            return Ok(());
        }
        let clients = self.session_count(json!({ "entity_id": owner }), "connection").await.0;
        let owner = self.client.describe(ENTITIES, owner).await?;
        let extent =
            format!("delete a {credential} of {owner}, and close those of its {clients} that use it");
        self.approve(&extent).await
    }

    /// For the deletion of the messages that are queued for sessions or shared subscriptions.
    pub(super) async fn approve_for_queues(&mut self, action: &str, ids: &[String]) -> Result<(), CliError> {
        if !self.needs_approval() {
            return Ok(());
        }
        let mut extents = Vec::new();
        for id in ids.iter().take(NAMED_MAX) {
            let (title, messages) = (self.affected_session(id).await?, self.queued_messages(id).await);
            extents.push(format!("{title}, with {}", known(messages, "queued message")));
        }
        self.approve(&format!("{action} {}", enumeration("session", &extents, ids.len()))).await
    }

    /// For a change of nodes. An empty name stands for the endpoint's node.
    pub(super) async fn approve_for_nodes(&mut self, action: &str, nodes: &[String]) -> Result<(), CliError> {
        if !self.needs_approval() {
            return Ok(());
        }
        let status = self.typed_cluster_status().await.unwrap_or_default();
        let mut extents = Vec::new();
        for node in nodes {
            let name = self.resolved_name(node).await;
            let found = status.nodes.iter().find(|it| it.name == name && it.state != "unreachable");
            extents.push(format!("{name}, which serves {}", known(found.map(|it| it.sessions), "client")));
        }
        self.approve(&format!("{action} {}", extents.join("; and "))).await
    }

    /// For new settings of a registry or broker. Only settings that take something away need approval.
    pub(super) async fn approve_settings(
        &mut self,
        id: &str,
        sessions: GivenSessionSettings,
        registry: &RegistrySettings,
        retained: Option<bool>,
    ) -> Result<(), CliError> {
        if !self.needs_approval() {
            return Ok(());
        }
        let present = self.client.call(SETTINGS, "GetSettings", json!({ "space_id": id })).await?;
        let mut losses = restrictions(&typed(&present)?, sessions, registry);
        losses.extend((retained == Some(false)).then(|| "delete all retained messages".to_owned()));
        match losses.is_empty() {
            true => Ok(()),
            false => self.approve_for_space(&format!("{} in", losses.join(" and ")), id).await,
        }
    }

    async fn space_extent(&mut self, id: &str) -> Result<String, CliError> {
        let (title, mut parts) = (self.client.describe(SPACES, id).await?, Vec::new());
        if self.client.resolve_id(SPACES, id).await?.is_none_or(|found| found.kind == "registry") {
            let request = json!({ "registry_id": id, "page_size": 1 });
            let found =
                self.fetch::<fleet::ListDeviceSummariesResponse>(STATUS, "ListDevices", request).await;
            parts.push(known(found.map(|it| it.total), "device"));
        }
        parts.push(self.session_count(json!({ "space_id": id }), "connected client").await.0);
        let (offline, messages) =
            self.session_count(json!({ "space_id": id, "offline": true }), "offline session").await;
        Ok(format!("{title}, which has {} and {offline} with {messages}", parts.join(", ")))
    }

    /// The number of sessions and of their queued messages, from the first page.
    async fn session_count(&mut self, mut request: Json, noun: &str) -> (String, String) {
        request["page_size"] = PAGE_MAX.into();
        let Some(page) = self.fetch::<admin::ListSessionsResponse>(SESSIONS, "List", request).await else {
            return (known(None, noun), known(None, "queued message"));
        };
        let bound = if page.next_page_token.is_empty() { "" } else { "at least " };
        let queues = page.sessions.iter().map(|it| Some(it.persistence.as_ref()?.queue.as_ref()?.messages));
        let messages = match queues.sum() {
            Some(messages) => format!("{bound}{}", counted(messages, "queued message")),
            None => known(None, "queued message"),
        };
        (format!("{bound}{}", counted(page.sessions.len() as u64, noun)), messages)
    }

    async fn queued_messages(&mut self, id: &str) -> Option<u64> {
        let queue = match self
            .fetch::<admin::SessionDetails>(SESSIONS, "Get", json!({ "session_id": id }))
            .await
        {
            Some(details) => details.session?.persistence?.queue,
            None => {
                let request = json!({ "group_id": id });
                self.fetch::<admin::GroupDetails>(super::group::GROUPS, "Get", request).await?.group?.queue
            }
        };
        Some(queue?.messages)
    }

    /// A response that only a question needs.
    pub(super) async fn fetch<M: prost::Message + Default>(
        &mut self,
        service: &str,
        method: &str,
        request: Json,
    ) -> Option<M> {
        typed(&Box::pin(self.client.call(service, method, request)).await.ok()?).ok()
    }
}

/// The new settings that can end sessions, drop messages or lock devices out.
fn restrictions(
    present: &fleet::Settings,
    sessions: GivenSessionSettings,
    registry: &RegistrySettings,
) -> Vec<String> {
    let mut found = Vec::new();
    if let (Some(old), Some(new)) = (present.session_expiry_s, sessions.expiry_s)
        && new < old
    {
        found.push(format!("lower the session expiry from {} to {}", time_text(old), time_text(new)));
    }
    let queues = [
        ("device", present.device_queue, sessions.device_queue),
        ("backend", present.backend_queue, sessions.backend_queue),
    ];
    for (owner, old, new) in queues {
        let (old, new) = (limits(old.unwrap_or_default()), limits(new.unwrap_or_default()));
        if new.into_iter().zip(old).any(|(new, old)| new.is_some_and(|new| new < old.unwrap_or(u64::MAX))) {
            found.push(format!("lower the {owner} queue limits"));
        }
    }
    let turns_on = |old: Option<bool>, new: Option<bool>| new == Some(true) && old != new;
    let kept = |text: &Option<String>| text.as_deref()?.parse::<KeptMessages>().ok();
    let switches = [
        (
            "reject expired certificates",
            turns_on(present.reject_expired_certificates, registry.reject_expired_certificates),
        ),
        (
            "disconnect clients with expired certificates",
            turns_on(present.disconnect_expired_certificates, registry.disconnect_expired_certificates),
        ),
        (
            "erase the devices' recent messages",
            kept(&registry.recent_messages).is_some_and(|new| Some(new) < kept(&present.recent_messages)),
        ),
        ("make monitoring private", turns_on(present.private_monitoring, registry.private_monitoring)),
        (
            "change which topics are built in",
            registry.strict_topics.is_some_and(|new| new != present.strict_topics.unwrap_or_default()),
        ),
    ];
    found.extend(switches.into_iter().filter(|(_, applies)| *applies).map(|(text, _)| text.to_owned()));
    found
}

/// The limits in a form in which a lower number is stricter. In the API, 0 messages means no limit.
fn limits(queue: fleet::QueueLimits) -> [Option<u64>; 3] {
    let messages = queue.messages.map(|count| if count == 0 { u64::MAX } else { count });
    [messages, queue.bytes, queue.age_s.map(u64::from)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_stricter_settings_are_restrictions() {
        let queue = |messages| Some(fleet::QueueLimits { messages: Some(messages), ..Default::default() });
        let present = fleet::Settings {
            session_expiry_s: Some(3600),
            device_queue: queue(100),
            backend_queue: queue(0),
            ..Default::default()
        };
        let found = |expiry_s, device_queue, backend_queue| {
            let sessions = GivenSessionSettings { expiry_s, device_queue, backend_queue };
            restrictions(&present, sessions, &RegistrySettings::default())
        };
        assert!(found(Some(3600), queue(0), queue(0)).is_empty());
        assert!(found(Some(7200), queue(100), None).is_empty());
        assert_eq!(found(Some(0), None, None), ["lower the session expiry from 1h to 0"]);
        assert_eq!(found(None, queue(99), queue(5)).len(), 2);
    }
}
