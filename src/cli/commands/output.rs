//! `rookery output`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::DynamicMessage;
use rookery_engine::domain::plain_text::one_line;
use rookery_engine::input::file;
use rookery_proto::rookery::outputs::v1 as pb;
use serde_json::{Value as Json, json};

use super::CommandContext;
use super::alarm_preview;
use super::listing::Listing;
use super::message::row;
use super::queue::note_silent_partitions;
use crate::arguments::Format;
use crate::arguments::output::{
    DeadLetterCommand, NamedOutput, OutputCommand, OutputOwner, PreviewArguments, SomeDeadLetters,
};
use crate::arguments::target::Reference;
use crate::entity::SPACES;
use crate::error::CliError;
use crate::mqtt::properties::object;
use crate::output::extent::{enumeration, known};
use crate::output::table::{Column, ID, NAME};
use crate::output::value::{Spelling, Value};
use crate::output::{counted, note, print_facts, print_object, remark, write};
use crate::resource::{BROKER, Pages, REGISTRY, entries, id_in, typed};

const OUTPUTS: &str = "rookery.outputs.v1.OutputService";

const COLUMNS: &[Column] = &[
    NAME,
    Column::new("OWNER", "space_name").place(1),
    Column::new("STATE", "state"),
    Column::new("WAITING", "waiting"),
    Column::new("OLDEST", "oldest"),
    Column::new("DEAD", "dead"),
    Column::new("PROBLEM", "problem"),
];

const TEST_COLUMNS: &[Column] = &[
    Column::new("NODE", "node"),
    Column::new("OK", "ok"),
    Column::new("STEP", "step"),
    Column::new("PROBLEM", "problem"),
];

const DEAD_COLUMNS: &[Column] = &[
    ID,
    Column::new("TOPIC", "topic").place(2),
    Column::new("PAYLOAD", "payload"),
    Column::new("ERROR", "error"),
    Column::new("FAILED AT", "since").place(1),
];

const PAUSED_ALARM_RULE: &str = "note: until this rule resumes, messages and timers change no alarm. Its backlog will \
    then be replayed, and can raise and clear alarms. To mute some devices instead, use `rookery alarm mute`";

/// The findings about outputs that `rookery status` shows.
#[derive(Debug, Default)]
pub(super) struct OutputFindings {
    pub problems: Vec<String>,
    pub unserved_exports: Vec<String>,
}

fn warn_of_topics(output: &pb::Output) {
    for warning in output.status.iter().flat_map(|status| &status.topic_warnings) {
        note(&one_line(&format!("warning: output {}: {warning}", output.name)));
    }
}

pub(super) fn is_alarm_rule(output: &pb::Output) -> bool {
    matches!(output.target, Some(pb::output::Target::Alarm(_)))
}

fn preview_line(record: &str, child: Option<&pb::PreviewChild>, topic: Option<&String>) -> String {
    match child {
        None => {
            topic.map_or_else(|| format!("{record}\n"), |topic| format!("{}: {record}\n", one_line(topic)))
        }
        Some(child) if child.ignored.is_empty() => format!("{}: {record}\n", one_line(&child.name)),
        Some(child) => format!("ignored {:?}: {}\n", child.name, one_line(&child.ignored)),
    }
}

impl CommandContext {
    pub async fn output(&mut self, command: &OutputCommand) -> Result<(), CliError> {
        match command {
            OutputCommand::Create { output, topics, http } => self.create_output(output, topics, http).await,
            OutputCommand::List(owner) => self.list_outputs(owner).await,
            OutputCommand::Get(output) => self.show_output("Get", output).await,
            OutputCommand::Pause(output) => self.show_output("Pause", output).await,
            OutputCommand::Resume { name: Some(name), owner, .. } => {
                self.show_output("Resume", &NamedOutput { name: name.clone(), owner: owner.clone() }).await
            }
            OutputCommand::Resume { name: None, owner, .. } => self.resume_restored(owner).await,
            OutputCommand::Preview(arguments) => {
                let request = self.name_output(&arguments.output).await?;
                self.preview(request, arguments).await
            }
            OutputCommand::Test(output) => self.test_output(output).await,
            OutputCommand::Skip(output) => {
                let request = self.name_output(output).await?;
                print_facts(self.format, &self.client.call(OUTPUTS, "Skip", request).await?)
            }
            OutputCommand::Dead(DeadLetterCommand::List { letters, limit }) => {
                self.list_dead_letters(letters, limit.limit).await
            }
            OutputCommand::Dead(DeadLetterCommand::Retry(letters)) => {
                let request = self.name_output(&letters.output).await?;
                self.change_dead_letters("RetryDeadLetters", request, &letters.ids).await
            }
            OutputCommand::Dead(DeadLetterCommand::Delete { letters, confirmed }) => {
                let which = if letters.ids.is_empty() { "all" } else { "these" };
                let request = self.name_output(&letters.output).await?;
                let target = self.describe_output(&request).await?;
                match letters.ids.len() as u64 {
                    0 => self.approve_for_output("delete all dead letters of", &request, &target).await?,
                    1 => {}
                    count => {
                        self.approve(&format!("delete {} of {target}", counted(count, "dead letter"))).await?
                    }
                }
                self.confirm(*confirmed, &format!("Delete {which} dead letters of {target}?")).await?;
                self.change_dead_letters("DeleteDeadLetters", request, &letters.ids).await
            }
            OutputCommand::Delete { output, discard, confirmed } => {
                let mut request = self.name_output(output).await?;
                let target = self.describe_output(&request).await?;
                self.approve_for_output("delete", &request, &target).await?;
                if *discard {
                    self.confirm(*confirmed, &format!("Delete {target}, and all its queued messages?"))
                        .await?;
                }
                request["discard"] = json!(discard);
                self.client.call(OUTPUTS, "Delete", request).await?;
                remark(&format!("deleted {target}"));
                Ok(())
            }
        }
    }

    /// Shows the output's backlog in a protected context.
    async fn approve_for_output(
        &mut self,
        action: &str,
        request: &Json,
        target: &str,
    ) -> Result<(), CliError> {
        if !self.needs_approval() {
            return Ok(());
        }
        let status = self.fetch::<pb::Output>(OUTPUTS, "Get", request.clone()).await.and_then(|it| it.status);
        let status = status.filter(|status| status.silent_partitions.is_empty());
        let queued = known(status.as_ref().map(|it| it.waiting), "queued message");
        let dead = known(status.map(|it| it.dead), "dead letter");
        self.approve(&format!("{action} {target}, which has {queued} and {dead}")).await
    }

    /// Describes a result of [`Self::name_output`].
    async fn describe_output(&mut self, request: &Json) -> Result<String, CliError> {
        let owner = self.client.describe(SPACES, request["space_id"].as_str().unwrap_or_default()).await?;
        Ok(format!("output {} of {owner}", request["name"]))
    }

    /// The ID of the registry or broker, if one is given.
    pub(crate) async fn output_owner(&mut self, owner: &OutputOwner) -> Result<Option<String>, CliError> {
        let given = [
            (&REGISTRY, owner.registry_id.clone().map(Reference::Id)),
            (&REGISTRY, owner.registry_name.clone().map(Reference::Name)),
            (&BROKER, owner.broker_id.clone().map(Reference::Id)),
            (&BROKER, owner.broker_name.clone().map(Reference::Name)),
        ];
        match given.into_iter().find_map(|(kind, reference)| Some((kind, reference?))) {
            Some((kind, reference)) => kind.id_allowing_stale(&mut self.client, &reference).await.map(Some),
            None => Ok(None),
        }
    }

    pub(super) async fn outputs_named(
        &mut self,
        space_id: &str,
        name: &str,
    ) -> Result<Vec<pb::Output>, CliError> {
        let answer = self.client.call(OUTPUTS, "List", json!({ "space_id": space_id, "name": name })).await?;
        Ok(typed::<pb::ListOutputsResponse>(&answer)?.outputs)
    }

    /// Resolves an output to the `space_id` and `name` fields of a request.
    async fn name_output(&mut self, NamedOutput { name, owner }: &NamedOutput) -> Result<Json, CliError> {
        if let Some(space_id) = self.output_owner(owner).await? {
            return Ok(json!({ "space_id": space_id, "name": name }));
        }
        let outputs = self.outputs_named("", name).await?;
        if outputs.is_empty() {
            return Err(CliError::NotDone(format!("there is no output {name:?}; see `rookery output list`")));
        }
        let output = self.only_output(outputs, "--registry-name or --broker-name").await?;
        Ok(json!({ "space_id": output.space_id, "name": name }))
    }

    /// Chooses among one or more outputs with the same name. `flags` are those that would name the owner.
    pub(super) async fn only_output(
        &mut self,
        mut outputs: Vec<pb::Output>,
        flags: &str,
    ) -> Result<pb::Output, CliError> {
        if outputs.len() > 1 && self.client.has_explicit_folder() {
            // Another folder's output must not make the name ambiguous.
            let folder = self.client.folder_id().await?;
            let mut spaces = self.ids_in_folder(&REGISTRY, &folder).await?;
            spaces.extend(self.ids_in_folder(&BROKER, &folder).await?);
            if outputs.iter().any(|output| spaces.contains(&output.space_id)) {
                outputs.retain(|output| spaces.contains(&output.space_id));
            }
        }
        if let [first, _, ..] = &outputs[..] {
            let owners = outputs.iter().map(owner_word).collect::<Vec<_>>().join(", ");
            return Err(CliError::NotDone(format!(
                "{owners} each have an output {:?}: add {flags}",
                first.name
            )));
        }
        let only = outputs.pop().expect("the caller has found an output");
        if self.client.guards_folder() {
            self.client.check_folder_of(SPACES, &only.space_id).await?;
        }
        Ok(only)
    }

    /// The registry or broker of the folder, if there is just one.
    async fn only_space(&mut self) -> Result<String, CliError> {
        let mut spaces = Vec::new();
        for (kind, field) in [(&REGISTRY, "registries"), (&BROKER, "brokers")] {
            let request = json!({ "folder_id": self.client.folder_id().await?, "page_size": 2 });
            spaces.extend(entries(&self.client.call(kind.service, "List", request).await?, field));
        }
        match &spaces[..] {
            [only] => id_in(only),
            _ => Err(CliError::NotDone(
                "specify the output's owner with --registry-name or --broker-name".to_owned(),
            )),
        }
    }

    async fn create_output(
        &mut self,
        output: &NamedOutput,
        topics: &[String],
        url: &str,
    ) -> Result<(), CliError> {
        let space_id = match self.output_owner(&output.owner).await? {
            Some(id) => id,
            None => self.only_space().await?,
        };
        // `Put` would replace all settings of an existing output.
        if !output.name.is_empty() && !self.outputs_named(&space_id, &output.name).await?.is_empty() {
            let text = format!("output {:?} already exists; use `rookery apply` to change it", output.name);
            return Err(CliError::NotDone(text));
        }
        let request =
            json!({ "space_id": space_id, "name": output.name, "topics": topics, "http": { "url": url } });
        let answer = self.client.call(OUTPUTS, "Put", request).await?;
        warn_of_topics(&typed(&answer)?);
        print_object(self.format, &shown(&answer, self.format.spelling())?)
    }

    async fn show_output(&mut self, method: &str, output: &NamedOutput) -> Result<(), CliError> {
        let request = self.name_output(output).await?;
        let answer = self.client.call(OUTPUTS, method, request).await?;
        let output: pb::Output = typed(&answer)?;
        note_silence(&output);
        if method == "Pause" && is_alarm_rule(&output) {
            note(PAUSED_ALARM_RULE);
        }
        print_object(self.format, &shown(&answer, self.format.spelling())?)
    }

    /// Resumes the outputs that a restore has paused. Those that an operator has paused stay so.
    async fn resume_restored(&mut self, owner: &OutputOwner) -> Result<(), CliError> {
        let space_id = self.output_owner(owner).await?.unwrap_or_default();
        let mut outputs = Vec::new();
        for output in self.outputs_named(&space_id, "").await? {
            if output.status.as_ref().is_none_or(|status| status.pause_reason != "restored") {
                continue;
            }
            if self.client.guards_folder() {
                match self.client.check_folder_of(SPACES, &output.space_id).await {
                    Err(CliError::OutsideFolder { .. }) => continue,
                    outcome => outcome?,
                }
            }
            outputs.push(output);
        }
        let names: Vec<_> = outputs.iter().map(|it| format!("{}/{}", owner_word(it), it.name)).collect();
        match names.len() {
            0 => note("note: no output is paused because of a restore; resume any other by its name"),
            count => {
                self.approve(&format!("start delivery to {}", enumeration("output", &names, count))).await?
            }
        }
        for output in &outputs {
            self.client
                .call(OUTPUTS, "Resume", json!({ "space_id": output.space_id, "name": output.name }))
                .await?;
        }
        let resumed = Value::List(names.into_iter().map(Value::Text).collect());
        print_object(self.format, &Value::Object(vec![("resumed".to_owned(), resumed)]))
    }

    async fn list_outputs(&mut self, owner: &OutputOwner) -> Result<(), CliError> {
        let space_id = self.output_owner(owner).await?.unwrap_or_default();
        let answer = self.client.call(OUTPUTS, "List", json!({ "space_id": space_id })).await?;
        let list: pb::ListOutputsResponse = typed(&answer)?;
        list.outputs.iter().for_each(warn_of_topics);
        list.outputs.first().into_iter().for_each(note_silence);
        let rows = match self.format {
            Format::Text => Ok(list.outputs.iter().map(list_row).collect()),
            format => entries(&answer, "outputs").iter().map(|it| shown(it, format.spelling())).collect(),
        };
        self.print_with_folders(COLUMNS, rows?, "space_id").await?;
        unserved(&list).for_each(|text| note(&format!("note: {}", one_line(&text))));
        Ok(())
    }

    /// Prints the records that a message would produce. `request` names an output or contains its settings.
    pub(crate) async fn preview(
        &mut self,
        mut request: Json,
        message: &PreviewArguments,
    ) -> Result<(), CliError> {
        let properties =
            message.user_properties.iter().map(|(name, value)| json!({ "name": name, "value": value }));
        request["user_properties"] = properties.collect();
        request["topic"] = json!(message.topic);
        request["publisher"] = json!(message.publisher.as_deref().unwrap_or_default());
        request["client_id"] = json!(message.client_id.as_deref().unwrap_or_default());
        request["payload"] = json!(match &message.message_file {
            Some(path) => {
                let payload = std::fs::File::open(path).and_then(file::read);
                STANDARD.encode(&*payload.map_err(CliError::reading(path))?)
            }
            None => STANDARD.encode(message.message.as_deref().unwrap_or_default()),
        });
        if let Some(path) = &message.sequence {
            request["sequence"] = alarm_preview::read_sequence(path, message.text.encoding)?;
        }
        let answer = self.client.call(OUTPUTS, "Preview", request).await?;
        let preview: pb::PreviewResponse = typed(&answer)?;
        if self.format == Format::Text {
            for (index, record) in preview.records.iter().enumerate() {
                let (child, topic) = (preview.children.get(index), preview.topics.get(index));
                write(&preview_line(record.trim_end(), child, topic))?;
            }
            preview.changes.iter().try_for_each(|change| write(&alarm_preview::change_line(change)))?;
            for warning in &preview.setting_warnings {
                note(&format!("warning: {}", one_line(warning)));
            }
            if !preview.skipped.is_empty() {
                write(&format!("no record: {}\n", one_line(&preview.skipped)))?;
            } else if preview.records.is_empty() && preview.changes.is_empty() && preview.error.is_empty() {
                // Any other target either has a record, or gives a reason.
                write("no alarm\n")?;
            }
            preview
                .missing_keys
                .iter()
                .for_each(|key| note(&format!("note: missing key in {}", one_line(key))));
        } else {
            print_object(self.format, &alarm_preview::with_parsed_fields(&answer, self.format.spelling())?)?;
        }
        match preview.error.as_str() {
            "" => Ok(()),
            error => Err(CliError::NotDone(format!("it would become a dead letter: {error}"))),
        }
    }

    async fn test_output(&mut self, output: &NamedOutput) -> Result<(), CliError> {
        let request = self.name_output(output).await?;
        let answer = self.client.call(OUTPUTS, "Test", request).await?;
        self.print_flattened(TEST_COLUMNS, &entries(&answer, "nodes")).await?;
        let pb::TestResponse { nodes, advice } = typed(&answer)?;
        for text in advice {
            note(&format!("note: {text}"));
        }
        match nodes.into_iter().find(|node| !node.ok) {
            Some(pb::NodeTest { node, step, problem, .. }) => {
                Err(CliError::NotDone(format!("{node} fails at the step {step}: {problem}")))
            }
            None => Ok(()),
        }
    }

    async fn list_dead_letters(
        &mut self,
        letters: &SomeDeadLetters,
        limit: Option<u32>,
    ) -> Result<(), CliError> {
        let mut request = self.name_output(&letters.output).await?;
        request["ids"] = json!(letters.ids);
        let pages = Pages::of_service(OUTPUTS, "ListDeadLetters", "dead_letters", request);
        let format = self.format;
        Listing::new(format, DEAD_COLUMNS, limit)
            .print(self, pages, |letter| dead_letter(letter, format))
            .await
    }

    async fn change_dead_letters(
        &mut self,
        method: &str,
        mut request: Json,
        ids: &[String],
    ) -> Result<(), CliError> {
        request["ids"] = json!(ids);
        let answer = self.client.call(OUTPUTS, method, request).await?;
        print_facts(self.format, &answer)?;
        // Do not loop on `more`: dead letters that fail again would be retried forever.
        match typed(&answer)? {
            pb::MessageCount { more: false, .. } => Ok(()),
            pb::MessageCount { messages, .. } => {
                let done = counted(messages, "dead letter");
                Err(CliError::NotDone(format!("timed out after {done}; run the command again for the rest")))
            }
        }
    }

    /// Collects unhealthy outputs, and data stream exports that no output serves.
    pub(super) async fn output_findings(&mut self) -> Result<OutputFindings, CliError> {
        let list: pb::ListOutputsResponse = match self.client.call(OUTPUTS, "List", json!({})).await {
            Ok(answer) => typed(&answer)?,
            // A token without a role for outputs still gets the rest of the status.
            Err(CliError::Refused { code: tonic::Code::PermissionDenied, .. }) => {
                return Ok(OutputFindings::default());
            }
            Err(error) => return Err(error),
        };
        let problems = list.outputs.iter().filter_map(|output| {
            let status = output.status.as_ref().filter(|status| !status.complaints.is_empty())?;
            let (complaints, colon) =
                (status.complaints.join(", "), if status.problem.is_empty() { "" } else { ": " });
            Some(format!(
                "output {}/{} {complaints}{colon}{}",
                owner_word(output),
                output.name,
                status.problem
            ))
        });
        Ok(OutputFindings { problems: problems.collect(), unserved_exports: unserved(&list).collect() })
    }
}

fn owner_word(output: &pb::Output) -> &str {
    if output.space_name.is_empty() { &output.space_id } else { &output.space_name }
}

fn unserved(list: &pb::ListOutputsResponse) -> impl Iterator<Item = String> {
    list.unserved_exports.iter().map(|export| {
        let registry =
            if export.registry_name.is_empty() { &export.registry_id } else { &export.registry_name };
        format!("no output serves the export of {registry} to the stream {}", export.stream)
    })
}

fn note_silence(output: &pb::Output) {
    let Some(status) = &output.status else { return };
    note_silent_partitions(status.silent_partitions.clone());
    for node in &status.silent_nodes {
        note(&format!("note: no response from {node}: its sent count and retry status are not shown"));
    }
}

fn part(message: &DynamicMessage, field: &str) -> Option<DynamicMessage> {
    message.get_field_by_name(field)?.as_message().cloned()
}

/// Formats an output with only the settings that are set, but with all status fields, including zeros.
fn shown(output: &DynamicMessage, spelling: Spelling) -> Result<Value, CliError> {
    let mut value = Value::from_message(output, spelling)?;
    if let Some(status) = part(output, "status") {
        value.replace("status", Value::facts(&status, spelling)?);
    }
    Ok(value)
}

fn list_row(output: &pb::Output) -> Value {
    let status = output.status.clone().unwrap_or_default();
    let oldest = match status.oldest_age_s {
        _ if status.waiting == 0 => "-".to_owned(),
        seconds @ 0..120 => format!("{seconds}s"),
        seconds @ 120..7200 => format!("{}m", seconds / 60),
        seconds => format!("{}h", seconds / 3600),
    };
    let cells = [
        ("name", output.name.clone()),
        ("space_id", output.space_id.clone()),
        ("space_name", owner_word(output).to_owned()),
        ("state", status.state),
        ("waiting", status.waiting.to_string()),
        ("oldest", oldest),
        ("dead", status.dead.to_string()),
        ("problem", status.problem),
    ];
    Value::Object(cells.map(|(name, text)| (name.to_owned(), Value::Text(text))).into())
}

fn dead_letter(letter: &DynamicMessage, format: Format) -> Result<Value, CliError> {
    let mut value = Value::from_message(letter, format.spelling())?;
    let Some(message) = part(letter, "message") else { return Ok(value) };
    if format != Format::Text {
        value.replace("message", object(&message, format.spelling())?);
        return Ok(value);
    }
    let mut cells = row(&message)?;
    for (cell, field) in [("id", "id"), ("error", "error"), ("since", "time")] {
        cells.push_text(cell, value.text(field));
    }
    Ok(cells)
}
