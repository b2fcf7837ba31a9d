//! `rookery.fleet.v1.RuleService`.

use rookery_engine::domain::catalog::{Change, Rejection, SetRules};
use rookery_engine::domain::id::RegistryId;
use rookery_engine::domain::names::Names as _;
use rookery_engine::domain::rule::check_rules;
use rookery_proto::rookery::fleet::v1::{self as pb, rule_service_server::RuleService};
use tonic::{Request, Response, Status};

use super::permission_check;
use super::request::{Backend, accept};
use crate::api::convert::rule::{rule, rules_of_request, warnings};
use crate::api::error::ApiError;
use crate::api::validate::FieldViolation;

pub struct RuleApi {
    backend: Backend,
}

impl RuleApi {
    pub fn new(backend: Backend) -> Self {
        Self { backend }
    }
}

impl RuleService for RuleApi {
    async fn get_rules(&self, request: Request<pb::GetRulesRequest>) -> Result<Response<pb::Rules>, Status> {
        let (_, request) = accept(request)?;
        let rules = self.backend.catalog.read(|catalog| {
            let registry = catalog.require_registry(&request.registry_id)?;
            let known = catalog.rules(&registry.id).cloned();
            Ok::<_, Rejection>((known.unwrap_or_default(), catalog.clone()))
        });
        let (rules, catalog) = rules.map_err(ApiError::from)?;
        let warnings = warnings(&catalog, &RegistryId::new(&request.registry_id), rules.rules.list());
        Ok(Response::new(pb::Rules {
            registry_id: request.registry_id,
            rules: rules.rules.list().iter().map(rule).collect(),
            revision: rules.revision,
            warnings,
        }))
    }

    async fn set_rules(&self, request: Request<pb::Rules>) -> Result<Response<pb::Rules>, Status> {
        let (call, request) = accept(request)?;
        let rules = rules_of_request(&request.rules);
        let registry_id = RegistryId::new(&request.registry_id);
        let settings = self.backend.catalog.read(|catalog| catalog.topic_settings(&registry_id));
        let errors = check_rules(&rules, settings).into_iter();
        let violations: Vec<_> =
            errors.map(|found| FieldViolation::new(found.position, found.error)).collect();
        if !violations.is_empty() {
            return Err(ApiError::from(violations).into());
        }
        let warnings = warnings(&self.backend.catalog.view(), &registry_id, &rules);
        let change = Change::SetRules(SetRules { registry_id, rules, revision: request.revision });
        self.backend.mutate(call, change).await?;
        // Return the submitted rules, because a concurrent change may already have replaced the stored ones.
        Ok(Response::new(pb::Rules { revision: request.revision + 1, warnings, ..request }))
    }

    async fn get_rights(
        &self,
        request: Request<pb::GetRightsRequest>,
    ) -> Result<Response<pb::Rights>, Status> {
        let (_, request) = accept(request)?;
        let catalog = self.backend.catalog.view();
        let device = catalog.require_device(&request.device_id).map_err(ApiError::from)?;
        let rights =
            permission_check::answer(&catalog, device, &request, self.backend.operators.topic_options());
        Ok(Response::new(rights.map_err(ApiError::from)?))
    }
}
