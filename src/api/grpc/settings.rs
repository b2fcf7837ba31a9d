//! `rookery.fleet.v1.SettingsService`.

use rookery_engine::domain::catalog::{
    AttributesPatch, Change, SpaceSetting, SpaceSettingsPatch, UpdateBroker, UpdateRegistry,
};
use rookery_engine::domain::principal::SpaceId;
use rookery_proto::rookery::fleet::v1::{self as pb, settings_service_server::SettingsService};
use tonic::{Request, Response, Status};

use super::request::{Backend, accept};
use crate::api::convert::settings::{
    limits_to_pb, mailbox, recent_messages, refused_publish, refused_publish_to_pb, sessions_patch,
    silent_after, support_commands,
};
use crate::api::discarding;
use crate::api::error::ApiError;
use crate::api::validate::FieldViolation;

pub struct SettingsApi {
    backend: Backend,
}

impl SettingsApi {
    pub fn new(backend: Backend) -> Self {
        Self { backend }
    }

    fn find(&self, id: &str) -> Result<(SpaceId, pb::Settings), Status> {
        let found = self.backend.catalog.read(|catalog| {
            let space = catalog.principal(id).filter(|found| found.device().is_none())?.space();
            let sessions = catalog.session_settings(&space)?;
            let is_registry = matches!(space, SpaceId::Registry(_));
            let settings = pb::Settings {
                space_id: id.to_owned(),
                refused_publish: refused_publish_to_pb(catalog.refused_publish(&space)?),
                session_expiry_s: Some(sessions.expiry_s),
                device_queue: Some(limits_to_pb(sessions.device_queue)),
                backend_queue: Some(limits_to_pb(sessions.backend_queue)),
                discard: false,
                mailbox_s: is_registry.then_some(sessions.mailbox_s),
                support_commands: is_registry
                    .then(|| pb::SubtopicFilters { filters: sessions.support_commands.to_vec() }),
                reject_expired_certificates: is_registry.then_some(sessions.reject_expired_certificates),
                disconnect_expired_certificates: is_registry
                    .then_some(sessions.disconnect_expired_certificates),
                private_monitoring: is_registry.then_some(sessions.topics.private_monitoring),
                strict_topics: is_registry.then_some(sessions.topics.strict_topics),
                silent_after: is_registry.then(|| sessions.silent_after.to_string()),
                sessions_per_device: is_registry.then_some(sessions.sessions_per_device),
                recent_messages: is_registry.then(|| sessions.recent_messages.kept.as_str().to_owned()),
            };
            Some((space, settings))
        });
        found.ok_or_else(|| Status::not_found(format!("registry or broker {id:?} not found")))
    }
}

/// Rejects a request for a broker that turns on a setting of registries.
fn check_broker_settings(patch: &SpaceSettingsPatch) -> Result<(), FieldViolation> {
    match patch.non_default_settings().into_iter().find(|setting| !setting.applies_to_brokers()) {
        Some(SpaceSetting::Mailbox) => {
            Err(FieldViolation::new("mailbox_s", "applies only to registries: a broker has no devices"))
        }
        Some(setting) => Err(FieldViolation::new(setting.key(), "applies only to registries")),
        None => Ok(()),
    }
}

impl SettingsService for SettingsApi {
    async fn get_settings(
        &self,
        request: Request<pb::GetSettingsRequest>,
    ) -> Result<Response<pb::Settings>, Status> {
        let (_, pb::GetSettingsRequest { space_id }) = accept(request)?;
        Ok(Response::new(self.find(&space_id)?.1))
    }

    async fn update_settings(
        &self,
        request: Request<pb::Settings>,
    ) -> Result<Response<pb::Settings>, Status> {
        let (call, request) = accept(request)?;
        let wanted = refused_publish(request.refused_publish).map_err(ApiError::from)?;
        let sessions = sessions_patch(request.session_expiry_s, request.device_queue, request.backend_queue)
            .map_err(ApiError::from)?;
        let sessions = SpaceSettingsPatch {
            mailbox_s: mailbox(request.mailbox_s).map_err(ApiError::from)?,
            support_commands: support_commands(request.support_commands.as_ref()).map_err(ApiError::from)?,
            reject_expired_certificates: request.reject_expired_certificates,
            disconnect_expired_certificates: request.disconnect_expired_certificates,
            private_monitoring: request.private_monitoring,
            strict_topics: request.strict_topics,
            silent_after: silent_after(request.silent_after.as_deref()).map_err(ApiError::from)?,
            sessions_per_device: request.sessions_per_device,
            recent_messages: recent_messages(request.recent_messages.as_deref()).map_err(ApiError::from)?,
            ..sessions
        }
        .with_dependent_settings();
        if self.find(&request.space_id).is_err() {
            // Another node may have just created the registry or broker.
            self.backend.catalog.catch_up(None).await.map_err(ApiError::from)?;
        }
        let (Backend { catalog, queues, .. }, space) = (&self.backend, self.find(&request.space_id)?.0);
        if !request.discard {
            discarding::check_settings(queues, catalog.view(), space.clone(), &sessions).await?;
        }
        let attributes = AttributesPatch { refused_publish: wanted, sessions, ..AttributesPatch::default() };
        let change = match space {
            SpaceId::Registry(id) => {
                Change::UpdateRegistry(UpdateRegistry { id, attributes, log_options: None })
            }
            SpaceId::Broker(id) => {
                check_broker_settings(&attributes.sessions).map_err(ApiError::from)?;
                Change::UpdateBroker(UpdateBroker { id, attributes, log_options: None, retained: None })
            }
        };
        self.backend.mutate(call, change).await?;
        Ok(Response::new(self.find(&request.space_id)?.1))
    }
}
