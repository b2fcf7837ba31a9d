//! Streams a fleet file's objects to `FleetService.Apply` and collects the results.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use futures::stream;
use pb::apply_response::Change;
use pb::fleet_object::Object as Message;
use rookery_engine::domain::plain_text::one_line;
use rookery_proto::rookery::fleet::v1 as pb;

use super::findings::Findings;
use super::read::{FleetFile, Object, PasswordLocation, Path};
use crate::client::Client;
use crate::error::CliError;
use crate::output::note;
use crate::output::progress::ProgressLine;

/// The result for an object in the file, or for a pruned resource.
#[derive(Debug, Clone)]
pub(super) struct ObjectResult {
    /// Index of the object; `None` for a resource that is not in the file.
    pub(super) object: Option<usize>,
    pub(super) change: Change,
    pub(super) details: Vec<String>,
    pub(super) id: String,
    pub(super) name: String,
    pub(super) new_passwords: Vec<String>,
    /// The kind of a resource that is not in the file, such as `device`.
    pub(super) kind: String,
}

/// The results of one `Apply` call.
#[derive(Debug, Default)]
pub(super) struct ApplyResults {
    /// The created, updated and deleted resources, in file order.
    pub(super) changes: Vec<ObjectResult>,
    /// The number of objects that already match the file.
    pub(super) unchanged: usize,
    pub(super) findings: Findings,
    /// The unchanged objects that change what the cluster knows about the file.
    pub(super) recording: Vec<usize>,
    /// Why the server ended the call early.
    pub(super) ended: Option<CliError>,
}

/// Pairs of password ID and hash, by object index.
pub(super) type Hashes = HashMap<usize, Vec<(String, String)>>;

/// Data that is sent along with an object.
#[derive(Debug, Default)]
pub(super) struct Supplement {
    pub(super) hashes: Hashes,
    /// The IDs that the dry run assigned to new objects, by object index.
    pub(super) new_ids: HashMap<usize, String>,
}

impl ApplyResults {
    /// The number of objects that differ from the file, and in which nothing changes.
    pub(super) fn skipped_without_change(&self) -> usize {
        let mut skipped: HashSet<usize> = self.findings.skipped_objects().collect();
        for object in self.changes.iter().filter_map(|it| it.object) {
            skipped.remove(&object);
        }
        skipped.len()
    }

    pub(super) fn count(&self, change: Change) -> usize {
        self.changes.iter().filter(|answer| answer.change == change).count()
    }
}

/// Sends the objects at the indexes in `order` and collects the results. Records rejections as errors in `fleet`.
pub(super) async fn call(
    client: &mut Client,
    fleet: &mut FleetFile,
    objects: &Arc<Vec<Object>>,
    order: Vec<usize>,
    options: pb::ApplyOptions,
    supplement: Supplement,
) -> Result<ApplyResults, CliError> {
    let is_dry_run = options.dry_run;
    let what = if is_dry_run { "compared" } else { "done" };
    let (count, order) = (order.len(), Arc::new(order));
    let first = pb::ApplyRequest { options: Some(options), ..pb::ApplyRequest::default() };
    let (sent, numbers) = (Arc::clone(objects), Arc::clone(&order));
    let rest = (0..count).flat_map(move |number| {
        let parts = sent[numbers[number]].revocations.iter().cloned().map(Message::Revocations);
        let parts = parts.map(|part| Some(pb::FleetObject { object: Some(part) }));
        let mut requests: Vec<_> =
            parts.map(|object| pb::ApplyRequest { object, ..Default::default() }).collect();
        requests.push(request(&sent, numbers[number], &supplement));
        requests
    });
    let requests = stream::iter(std::iter::once(first).chain(rest));
    let mut answered = client.apply(requests).await?;
    let (mut answers, mut refusals, progress) = (ApplyResults::default(), Vec::new(), ProgressLine::new());
    let mut done = 0;
    loop {
        let answer = match answered.message().await {
            Ok(Some(answer)) => answer,
            Ok(None) => break,
            Err(status) => {
                answers.ended = Some(client.failed(status));
                break;
            }
        };
        let number = usize::try_from(answer.number).unwrap_or_default();
        let object = number.checked_sub(1).and_then(|number| order.get(number)).copied();
        if object.is_some() {
            done += 1;
            progress.show(what, done, count);
        }
        let kind = match answer.removed_kind.as_str() {
            "" if answer.is_output => "output",
            "" => "device",
            kind => kind,
        };
        let kind = if object.is_none() { kind.to_owned() } else { String::new() };
        answers.findings.add(
            object,
            || object.map_or_else(|| format!("{kind} {}", answer.name), |it| objects[it].title.clone()),
            &answer,
        );
        answers
            .recording
            .extend(object.filter(|_| answer.records_writers && answer.change() == Change::None));
        if let Some(object) = object.filter(|_| is_dry_run) {
            warn_of_topics(fleet, &objects[object], &answer.topic_warnings);
            warn_of_expressions(fleet, &objects[object], &answer);
            warn_of_superseded(fleet, &objects[object], &answer.superseded_certificates);
            warn_of_permissions(fleet, &objects[object], &answer.permission_warnings);
        }
        if object.is_none() && answer.change() == Change::None {
            for warning in answer.permission_warnings.iter().filter(|_| is_dry_run) {
                note(&one_line(&format!("warning: registry {}: {warning}", answer.name)));
            }
            continue;
        }
        match (answer.change(), answer.error) {
            (_, Some(error)) => refusals.push(RejectedObject {
                object,
                field: answer.field,
                message: error.message,
                conflicting_id: answer.conflicting_id,
            }),
            (Change::None, None) => answers.unchanged += 1,
            (change, None) => answers.changes.push(ObjectResult {
                object,
                change,
                details: answer.details,
                id: answer.id,
                name: answer.name,
                new_passwords: answer.new_passwords,
                kind,
            }),
        }
    }
    answers
        .changes
        .sort_by_cached_key(|answer| (answer.object.is_none(), answer.object, answer.name.clone()));
    answers.findings.sort();
    answers.unchanged = answers.unchanged.saturating_sub(answers.skipped_without_change());
    if is_dry_run {
        answers.findings.warn(objects, &fleet.errors);
    }
    note_refusals(fleet, objects, &answers, refusals);
    Ok(answers)
}

fn request(objects: &[Object], index: usize, supplement: &Supplement) -> pb::ApplyRequest {
    let mut object = pb::FleetObject { object: Some(objects[index].message.unpack()) };
    let passwords = match &mut object.object {
        Some(Message::Registry(registry)) => &mut registry.passwords,
        Some(Message::Device(device)) => &mut device.passwords,
        Some(Message::Broker(broker)) => &mut broker.passwords,
        _ => &mut Vec::new(),
    };
    for (id, hash) in supplement.hashes.get(&index).into_iter().flatten() {
        for password in passwords.iter_mut().filter(|password| password.id == *id) {
            password.hash.clone_from(hash);
        }
    }
    let flags = objects[index].flags;
    let new_id = supplement.new_ids.get(&index).cloned().unwrap_or_default();
    let generated = objects[index].passwords.iter().filter(|it| it.source == PasswordLocation::Generate);
    let generated_passwords = generated.map(|it| it.id.clone()).collect();
    pb::ApplyRequest {
        object: Some(object),
        new_id,
        generated_passwords,
        prune_scope: Some(objects[index].prune_scope),
        restore_revoked: flags.restore_revoked,
        overwrite: flags.overwrite,
        new_passwords: flags.new_passwords,
        enables: flags.enables,
        source: objects[index].source.as_deref().map(str::to_owned),
        options: None,
    }
}

fn warn_of_topics(fleet: &FleetFile, output: &Object, warnings: &[String]) {
    for warning in warnings {
        let place = fleet.errors.show(output.location_of("topics"));
        note(&one_line(&format!("{place}: warning: {warning}")));
    }
}

fn warn_of_expressions(fleet: &FleetFile, output: &Object, answer: &pb::ApplyResponse) {
    for (key, warning) in &answer.expression_warnings {
        let place = fleet.errors.show(output.location_of(key));
        note(&one_line(&format!("{place}: warning: {key}: {warning}")));
    }
}

fn warn_of_permissions(fleet: &FleetFile, object: &Object, warnings: &[String]) {
    for warning in warnings {
        note(&one_line(&format!(
            "{}: warning: {}: {warning}",
            fleet.errors.show(object.location),
            object.title
        )));
    }
}

fn warn_of_superseded(fleet: &FleetFile, device: &Object, fingerprints: &[String]) {
    for fingerprint in fingerprints {
        let place = fleet.errors.show(device.location_of("certificates"));
        note(&one_line(&format!(
            "{place}: warning: skipping certificate {fingerprint}: the device has renewed it"
        )));
    }
}

/// An object that the server rejected.
struct RejectedObject {
    object: Option<usize>,
    field: String,
    message: String,
    conflicting_id: String,
}

/// Records each rejection at its position in the file, followed by the position of the object that it conflicts with.
fn note_refusals(
    fleet: &mut FleetFile,
    objects: &[Object],
    answers: &ApplyResults,
    mut refusals: Vec<RejectedObject>,
) {
    // If a registry is rejected, all its devices fail too. Report only the registry's error.
    let lacks_registry = |field: &str| field == "registry_id";
    if refusals.iter().any(|refusal| !lacks_registry(&refusal.field)) {
        refusals.retain(|refusal| !lacks_registry(&refusal.field));
    }
    if refusals.is_empty() {
        return;
    }
    let created = answers.changes.iter().filter(|answer| answer.change == Change::Create);
    let created: HashMap<&str, &Object> =
        created.filter_map(|answer| Some((answer.id.as_str(), &objects[answer.object?]))).collect();
    for RejectedObject { object, field, mut message, conflicting_id } in refusals {
        let Some(object) = object.map(|object| &objects[object]) else { continue };
        if let Some(other) = created.get(conflicting_id.as_str()) {
            message += &format!(" ({})", fleet.errors.show(other.location));
        }
        // Strip the field name from the server's message, so that it is not printed twice.
        let rule = message.trim_prefix(&format!("{field}: ")).to_owned();
        let path = Path::Key(&Path::Root, &field);
        let path = if field.is_empty() { &Path::Root } else { &path };
        fleet.errors.add(object.location_of(&field), path, rule);
    }
}
