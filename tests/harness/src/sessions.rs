//! Test helpers for the management API of persistent sessions.

use rookery_proto::rookery::{
    admin::v1::{
        self as admin, queue_service_client::QueueServiceClient, session_service_client::SessionServiceClient,
    },
    fleet::v1::{GetSettingsRequest, Settings, settings_service_client::SettingsServiceClient},
};

use crate::{
    api::{Api, Authorized, Entity},
    runtime::eventually,
};

impl Api {
    /// The session service.
    pub fn session_service(&self) -> SessionServiceClient<Authorized> {
        let (channel, bearer) = self.parts();
        SessionServiceClient::with_interceptor(channel, bearer)
    }

    /// The queue service.
    pub fn queue_service(&self) -> QueueServiceClient<Authorized> {
        let (channel, bearer) = self.parts();
        QueueServiceClient::with_interceptor(channel, bearer)
    }

    fn settings_service(&self) -> SettingsServiceClient<Authorized> {
        let (channel, bearer) = self.parts();
        SettingsServiceClient::with_interceptor(channel, bearer)
    }

    /// The settings of a registry or broker.
    pub async fn settings(&self, space: &Entity) -> Settings {
        let request = GetSettingsRequest { space_id: space.id().into() };
        self.settings_service().get_settings(request).await.expect("the settings are read").into_inner()
    }

    /// Updates the fields that are set in `settings`, even if that deletes queued messages.
    pub async fn change_settings(&self, space: &Entity, settings: Settings) {
        let request = Settings { space_id: space.id().into(), discard: true, ..settings };
        self.settings_service().update_settings(request).await.expect("the settings are changed");
    }

    /// Gives a registry the settings that `import yandex` states.
    pub async fn behave_as_yandex(&self, registry: &Entity) {
        let settings = Settings {
            reject_expired_certificates: Some(false),
            private_monitoring: Some(false),
            strict_topics: Some(false),
            ..Default::default()
        };
        self.change_settings(registry, settings).await;
    }

    /// Changes `session_expiry`; with 0 a registry or broker keeps no sessions.
    pub async fn set_session_expiry(&self, space: &Entity, seconds: u32) {
        self.change_settings(space, Settings { session_expiry_s: Some(seconds), ..Default::default() }).await;
    }

    /// The offline persistent sessions of an identity.
    pub async fn offline_sessions(&self, login: &Entity) -> Vec<admin::Session> {
        let request = admin::ListSessionsRequest {
            entity_id: login.id().into(),
            offline: true,
            page_size: 1000,
            ..Default::default()
        };
        self.session_service().list(request).await.expect("the sessions are listed").into_inner().sessions
    }

    /// Waits until an identity has exactly `count` offline sessions.
    pub async fn until_offline(&self, login: &Entity, count: usize) -> Vec<admin::Session> {
        let look = async || Some(self.offline_sessions(login).await).filter(|found| found.len() == count);
        eventually(&format!("{count} sessions are offline"), look).await
    }

    /// Waits until an identity has one offline session, with exactly `messages` in its queue.
    pub async fn until_queued(&self, login: &Entity, messages: u64) -> admin::QueueState {
        let look = async || {
            let queue = self.until_offline(login, 1).await.remove(0).persistence?.queue?;
            (queue.messages == messages).then_some(queue)
        };
        eventually(&format!("{messages} messages are queued"), look).await
    }
}
