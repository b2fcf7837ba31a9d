//! `rookery.outputs.v1.OutputService`.

use std::sync::Arc;

use rookery_engine::domain::catalog::{Catalog, Command, OutputChange};
use rookery_engine::domain::id::RegistryId;
use rookery_engine::domain::output::Output;
use rookery_engine::domain::principal::SpaceId;
use rookery_engine::domain::token::{ApiAction, ApiToken};
use rookery_engine::message_properties;
use rookery_outputs::advice;
use rookery_outputs::dead_letters::DeadLetterAction;
use rookery_outputs::definition::SOME_REGISTRY;
use rookery_outputs::plan::{OutputPlan, WantedOutput};
use rookery_outputs::preview::PreviewInput;
use rookery_proto::rookery::messages::v1::Message;
use rookery_proto::rookery::node::v1::{answer, question};
use rookery_proto::rookery::outputs::v1::list_outputs_response::UnservedExport;
use rookery_proto::rookery::outputs::v1::{self as pb, output_service_server::OutputService};
use tonic::{Request, Response, Status};

use super::request::{Backend, Call, accept, limit, space_of};
use crate::api::convert::output::{
    alarm_rule_problem, dead_letter, keys_of, keys_to_pb, keys_without_header_values,
};
use crate::api::convert::timestamp;
use crate::api::discarding;
use crate::api::error::ApiError;
use crate::api::names;
use crate::api::operators::ask_all;
use crate::api::output_reports::{NodeOutputReports, OutputStatuses};
use crate::api::validate::FieldViolation;

pub struct OutputApi {
    backend: Backend,
}

fn allows(token: &ApiToken, action: ApiAction, space: &SpaceId, catalog: &Catalog) -> bool {
    token.allows(action) || catalog.folder_of(&space.owner()).is_some_and(|it| token.allows_in(it, action))
}

impl OutputApi {
    pub fn new(backend: Backend) -> Self {
        Self { backend }
    }

    fn find(&self, space_id: &str, name: &str) -> Result<Arc<Output>, Status> {
        self.backend.catalog.read(|catalog| {
            let output = catalog.require_output(&space_of(catalog, space_id)?, name);
            Ok(Arc::clone(output.map_err(ApiError::from)?))
        })
    }

    async fn with_status(
        &self,
        call: &Call,
        outputs: &[Arc<Output>],
        ignored_names_of: Option<&Output>,
    ) -> Vec<pb::Output> {
        if outputs.is_empty() {
            return Vec::new();
        }
        let statuses =
            OutputStatuses::of(&self.backend.outputs, &*self.backend.operators, outputs, ignored_names_of)
                .await;
        let catalog = self.backend.catalog.view();
        let shown = |output: &Arc<Output>| {
            let is_editor = allows(&call.caller.token, ApiAction::Change, &output.space, &catalog);
            let keys = if is_editor { keys_to_pb(output) } else { keys_without_header_values(output) };
            let topic_warnings = names::filter_warnings(&catalog, &output.space, &keys.topics);
            let active_alarms = output.alarm.is_some().then(|| catalog.active_alarms(output) as u64);
            let measured = statuses.measurement(output).problems();
            let problems = self.backend.outputs.alarm_problems_with(&catalog, output, measured);
            let status = statuses.get(output, is_editor);
            // A target's error response may quote a payload, and a header may hold a key.
            let shows_more = || !status.problem.is_empty() || keys != keys_without_header_values(output);
            if !status.ignored_names.is_empty() || (is_editor && shows_more()) {
                call.audit.read_payloads_of(output.space.as_str());
            }
            pb::Output {
                space_id: output.space.as_str().to_owned(),
                id: output.id.to_string(),
                space_name: catalog.name_of(&output.space.owner()).to_owned(),
                created_at: Some(timestamp(output.created_at)),
                status: Some(pb::OutputStatus {
                    topic_warnings,
                    active_alarms,
                    problems: problems.into_iter().map(alarm_rule_problem).collect(),
                    ..status
                }),
                ..keys
            }
        };
        outputs.iter().map(shown).collect()
    }

    async fn show(&self, call: &Call, space_id: &str, name: &str) -> Result<Response<pb::Output>, Status> {
        let output = self.find(space_id, name)?;
        let is_reader =
            |catalog: &Catalog| allows(&call.caller.token, ApiAction::ReadMessages, &output.space, catalog);
        let ignored_names_of = self.backend.catalog.read(is_reader).then_some(&*output);
        let mut shown = self
            .with_status(call, std::slice::from_ref(&output), ignored_names_of)
            .await
            .pop()
            .unwrap_or_default();
        let warnings = self.backend.outputs.setting_warnings(output).await;
        shown.status.get_or_insert_default().setting_warnings.extend(warnings);
        Ok(Response::new(shown))
    }

    async fn plan(&self, call: &Call, mut request: pb::Output) -> Result<OutputPlan, Status> {
        let catalog = self.backend.catalog.view();
        let space = space_of(&catalog, &request.space_id)?;
        names::resolve_filters(&catalog, &space.owner(), &mut request.topics);
        let wanted = WantedOutput {
            space,
            name: request.name.clone(),
            keys: keys_of(request).map_err(ApiError::from)?,
            is_administrator: call.caller.token.allows(ApiAction::Administer),
        };
        Ok(self.backend.outputs.plan(catalog, wanted).await.map_err(ApiError::from)?)
    }

    async fn change(&self, change: OutputChange) -> Result<(), ApiError> {
        Ok(self.backend.outputs.change(&Command::ChangeOutput(change)).await?)
    }

    async fn set_paused(
        &self,
        request: Request<pb::OutputName>,
        is_paused: bool,
    ) -> Result<Response<pb::Output>, Status> {
        let (call, pb::OutputName { space_id, name }) = accept(request)?;
        self.change(OutputChange::Pause(self.find(&space_id, &name)?.id, is_paused)).await?;
        self.show(&call, &space_id, &name).await
    }

    async fn change_dead(
        &self,
        request: Request<pb::DeadLetterSelection>,
        action: DeadLetterAction,
    ) -> Result<Response<pb::MessageCount>, Status> {
        let (_, pb::DeadLetterSelection { space_id, name, ids }) = accept(request)?;
        let output = self.find(&space_id, &name)?;
        let (messages, more) =
            self.backend.outputs.change_dead(&output, ids, action).await.map_err(ApiError::from)?;
        Ok(Response::new(pb::MessageCount { messages, more }))
    }
}

impl OutputService for OutputApi {
    async fn put(&self, request: Request<pb::Output>) -> Result<Response<pb::Output>, Status> {
        let (call, request) = accept(request)?;
        let discards = request.discard;
        let plan = self.plan(&call, request).await?;
        let outputs = &self.backend.outputs;
        if plan.changes() {
            if !discards {
                discarding::check_output(outputs, &self.backend.catalog.view(), &plan.output).await?;
            }
            let command = outputs.command(&plan, true).await.map_err(ApiError::from)?;
            outputs.change(&command).await.map_err(ApiError::from)?;
        }
        self.show(&call, plan.output.space.as_str(), &plan.output.name).await
    }

    async fn get(&self, request: Request<pb::OutputName>) -> Result<Response<pb::Output>, Status> {
        let (call, pb::OutputName { space_id, name }) = accept(request)?;
        self.show(&call, &space_id, &name).await
    }

    async fn list(
        &self,
        request: Request<pb::ListOutputsRequest>,
    ) -> Result<Response<pb::ListOutputsResponse>, Status> {
        let (call, pb::ListOutputsRequest { space_id, name }) = accept(request)?;
        let catalog = self.backend.catalog.view();
        let only = (!space_id.is_empty()).then(|| space_of(&catalog, &space_id)).transpose()?;
        let is_selected = |space: &SpaceId| {
            only.as_ref().is_none_or(|only| only == space)
                && allows(&call.caller.token, ApiAction::Read, space, &catalog)
        };
        let outputs =
            catalog.outputs().filter(|it| is_selected(&it.space) && (name.is_empty() || it.name == name));
        let outputs: Vec<_> = outputs.cloned().collect();
        let unserved = catalog.unserved_exports().filter_map(|export| {
            let space = SpaceId::Registry(export.registry_id.clone());
            (name.is_empty() && is_selected(&space)).then(|| UnservedExport {
                registry_id: export.registry_id.to_string(),
                registry_name: catalog.name_of(&space.owner()).to_owned(),
                stream: export.stream.to_string(),
            })
        });
        let unserved_exports = unserved.collect();
        let outputs = self.with_status(&call, &outputs, None).await;
        Ok(Response::new(pb::ListOutputsResponse { outputs, unserved_exports }))
    }

    async fn delete(&self, request: Request<pb::DeleteOutputRequest>) -> Result<Response<()>, Status> {
        let (_, pb::DeleteOutputRequest { space_id, name, discard }) = accept(request)?;
        let output = self.find(&space_id, &name)?;
        if !discard {
            self.backend.outputs.check_empty(&output).await.map_err(ApiError::from)?;
        }
        self.change(OutputChange::Delete(output.id)).await?;
        Ok(Response::new(()))
    }

    async fn preview(
        &self,
        request: Request<pb::PreviewRequest>,
    ) -> Result<Response<pb::PreviewResponse>, Status> {
        let (
            _,
            pb::PreviewRequest {
                space_id,
                name,
                topic,
                payload,
                user_properties,
                output,
                client_id,
                content_type,
                retained,
                publisher,
                sequence,
            },
        ) = accept(request)?;
        let space = match (space_id.as_str(), &output) {
            ("", Some(_)) => SpaceId::Registry(RegistryId::new(SOME_REGISTRY)),
            (id, _) => self.backend.catalog.read(|catalog| space_of(catalog, id))?,
        };
        let output = match output {
            Some(mut output) => {
                names::resolve_filters(&self.backend.catalog.view(), &space.owner(), &mut output.topics);
                output
            }
            None => keys_to_pb(&*self.find(&space_id, &name)?),
        };
        let properties =
            message_properties::encode(&Message { user_properties, content_type, ..Message::default() })
                .map_err(|error| ApiError::from(FieldViolation::new(error.field, error.rule)))?;
        let keys = keys_of(output).map_err(ApiError::from)?;
        let question = PreviewInput {
            space,
            keys,
            topic,
            properties,
            payload,
            sequence,
            publisher,
            client_id,
            retained,
        };
        Ok(Response::new(self.backend.outputs.preview(question).await.map_err(ApiError::from)?))
    }

    async fn test(&self, request: Request<pb::OutputName>) -> Result<Response<pb::TestResponse>, Status> {
        let (_, pb::OutputName { space_id, name }) = accept(request)?;
        let output = self.find(&space_id, &name)?;
        let advice = advice::for_output(&output);
        let question = question::Question::TestOutput(output.id.0);
        let take = |answer| if let answer::Answer::TestOutput(test) = answer { Some(test) } else { None };
        let answers = ask_all(&*self.backend.operators, &question, take).await;
        let responses = answers.responses.into_iter().map(|(node, test)| pb::NodeTest { node, ..test });
        let silent = answers.silent_nodes.into_iter().map(|node| pb::NodeTest {
            node,
            ok: false,
            step: "node".to_owned(),
            problem: "the node is not responding".to_owned(),
        });
        Ok(Response::new(pb::TestResponse { nodes: responses.chain(silent).collect(), advice }))
    }

    async fn test_draft(&self, request: Request<pb::Output>) -> Result<Response<pb::TestResponse>, Status> {
        let (call, request) = accept(request)?;
        let plan = self.plan(&call, request).await?;
        let advice = advice::for_output(&plan.output);
        let test = self.backend.outputs.test_draft(plan).await;
        let overview = self.backend.operators.overview();
        let own = overview.members.into_iter().find(|member| member.node_id == overview.own_id);
        let node = own.map(|member| member.name).unwrap_or_default();
        Ok(Response::new(pb::TestResponse { nodes: vec![pb::NodeTest { node, ..test }], advice }))
    }

    async fn pause(&self, request: Request<pb::OutputName>) -> Result<Response<pb::Output>, Status> {
        self.set_paused(request, true).await
    }

    async fn resume(&self, request: Request<pb::OutputName>) -> Result<Response<pb::Output>, Status> {
        self.set_paused(request, false).await
    }

    async fn skip(&self, request: Request<pb::OutputName>) -> Result<Response<pb::MessageCount>, Status> {
        let (_, pb::OutputName { space_id, name }) = accept(request)?;
        let output = self.find(&space_id, &name)?;
        let parts =
            NodeOutputReports::ask(&*self.backend.operators, &question::Question::SkipOutput(output.id.0))
                .await;
        let messages = parts.of(&output).map(|it| it.failing).sum();
        Ok(Response::new(pb::MessageCount { messages, more: false }))
    }

    async fn list_dead_letters(
        &self,
        request: Request<pb::ListDeadLettersRequest>,
    ) -> Result<Response<pb::ListDeadLettersResponse>, Status> {
        let (_, pb::ListDeadLettersRequest { space_id, name, ids, page_size, page_token }) = accept(request)?;
        let output = self.find(&space_id, &name)?;
        let page = self.backend.outputs.list_dead(&output, ids, limit(page_size), &page_token).await;
        let page = page.map_err(ApiError::from)?;
        Ok(Response::new(pb::ListDeadLettersResponse {
            dead_letters: page.letters.iter().map(|letter| dead_letter(letter)).collect(),
            next_page_token: page.next_token,
        }))
    }

    async fn retry_dead_letters(
        &self,
        request: Request<pb::DeadLetterSelection>,
    ) -> Result<Response<pb::MessageCount>, Status> {
        self.change_dead(request, DeadLetterAction::Retry).await
    }

    async fn delete_dead_letters(
        &self,
        request: Request<pb::DeadLetterSelection>,
    ) -> Result<Response<pb::MessageCount>, Status> {
        self.change_dead(request, DeadLetterAction::Delete).await
    }
}
