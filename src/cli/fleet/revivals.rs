//! Reports what `apply` skips: deleted devices and credentials, and changes of labels that decide access. Also warns
//! about removed ones that come back.

use std::collections::{HashMap, HashSet};

use rookery_engine::domain::plain_text::one_line;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_proto::rookery::fleet::v1 as pb;
use rookery_proto::rookery::fleet::v1::fleet_object::Object as Message;

use super::read::{FileErrors, Object};
use crate::error::CliError;
use crate::output::value::Value;
use crate::output::{counted, grouped, note};

/// Up to this many findings get a line each. Any more get one summary, which names this many objects.
const LISTED_MAX: usize = 10;

/// A finding about one object.
#[derive(Debug)]
pub(super) struct ObjectRevival {
    /// Index of the object.
    pub(super) object: usize,
    pub(super) title: String,
    pub(super) revival: pb::Revival,
}

/// The labels of one device that were not changed.
#[derive(Debug)]
pub(super) struct SkippedLabels {
    /// Index of the object.
    pub(super) object: usize,
    pub(super) title: String,
    pub(super) keys: Vec<String>,
}

/// The findings of a call, in file order.
#[derive(Debug, Default)]
pub(super) struct Findings {
    pub(super) revivals: Vec<ObjectRevival>,
    pub(super) labels: Vec<SkippedLabels>,
}

impl ObjectRevival {
    fn to_value(&self) -> Value {
        let mut fields = vec![
            text("resource", &self.title),
            text("kind", &self.revival.kind),
            text("credential", &self.revival.credential),
            text("result", if self.revival.is_skipped { "skipped" } else { "revived" }),
        ];
        fields.extend(self.deleted_at().map(|at| text("deleted_at", &at.rfc3339())));
        fields.extend(self.revival.is_pruned.then(|| ("pruned".to_owned(), Value::Bool(true))));
        Value::Object(fields)
    }

    /// The time of the deletion, rounded down to whole seconds.
    fn deleted_at(&self) -> Option<Timestamp> {
        let seconds = u64::try_from(self.revival.deleted_at.as_ref()?.seconds).ok()?;
        Some(Timestamp::default().plus_seconds(seconds))
    }
}

fn text(key: &str, text: &str) -> (String, Value) {
    (key.to_owned(), Value::Text(text.to_owned()))
}

impl Findings {
    /// Records the findings in the response for an object. Returns whether to print its warnings, of which an outdated
    /// file can cause one for each device.
    pub(super) fn add(&mut self, object: usize, title: &str, answer: &pb::ApplyResponse) -> bool {
        let revivals = answer.revivals.iter().cloned();
        self.revivals.extend(revivals.map(|revival| ObjectRevival {
            object,
            title: title.to_owned(),
            revival,
        }));
        if answer.skipped_labels.is_empty() {
            return true;
        }
        self.labels.push(SkippedLabels {
            object,
            title: title.to_owned(),
            keys: answer.skipped_labels.clone(),
        });
        self.labels.len() <= LISTED_MAX
    }

    pub(super) fn sort(&mut self) {
        self.revivals.sort_by_key(|it| it.object);
        self.labels.sort_by_key(|it| it.object);
    }

    /// The number of objects that are deleted devices.
    pub(super) fn skipped_devices(&self) -> usize {
        self.revivals.iter().filter(|it| it.revival.is_skipped && it.revival.kind == "device").count()
    }

    /// Adds what the real run has skipped although the dry run did not, because of a concurrent change.
    pub(super) fn merge(&mut self, mut made: Self, objects: &[Object], errors: &FileErrors) {
        let skipped = self.revivals.iter().filter(|it| it.revival.is_skipped);
        let known: HashSet<_> = skipped.map(|it| (it.object, it.revival.credential.clone())).collect();
        made.revivals.retain(|it| {
            it.revival.is_skipped && !known.contains(&(it.object, it.revival.credential.clone()))
        });
        let known: HashSet<usize> = self.labels.iter().map(|it| it.object).collect();
        made.labels.retain(|it| !known.contains(&it.object));
        made.warn(objects, errors);
        self.revivals.append(&mut made.revivals);
        self.labels.append(&mut made.labels);
        self.sort();
    }

    /// Prints the deleted devices and credentials to standard error.
    pub(super) fn warn(&self, objects: &[Object], errors: &FileErrors) {
        let (skipped, revived): (Vec<&ObjectRevival>, Vec<&ObjectRevival>) =
            self.revivals.iter().partition(|it| it.revival.is_skipped);
        for (found, verb) in [(revived, "the file brings back"), (skipped, "skipping")] {
            if found.len() > LISTED_MAX {
                let mut titles: Vec<&str> =
                    found.iter().take(LISTED_MAX).map(|it| it.title.as_str()).collect();
                titles.dedup();
                note(&one_line(&format!(
                    "warning: {verb} {} devices and credentials that were deleted ({}, …); --dry-run --format json \
                     lists all of them",
                    grouped(found.len()),
                    titles.join(", ")
                )));
                continue;
            }
            for it in found {
                let place = errors.show(objects[it.object].location);
                note(&one_line(&format!("{place}: warning: {}", it.revival.text)));
            }
        }
    }

    /// The fields of JSON and YAML output.
    pub(super) fn to_fields(&self) -> impl Iterator<Item = (String, Value)> {
        let labels = self.labels.iter().flat_map(|it| {
            it.keys.iter().map(|key| Value::Object(vec![text("resource", &it.title), text("label", key)]))
        });
        let lists: [(&str, Vec<Value>); 2] = [
            ("revivals", self.revivals.iter().map(ObjectRevival::to_value).collect()),
            ("skipped_labels", labels.collect()),
        ];
        lists
            .into_iter()
            .filter(|(_, list)| !list.is_empty())
            .map(|(key, list)| (key.to_owned(), Value::List(list)))
    }

    /// What is skipped, and how to resolve that; `None` if nothing is.
    pub(super) fn skipped(&self) -> Option<String> {
        let mut parts = Vec::new();
        let deleted = self.revivals.iter().filter(|it| it.revival.is_skipped).count();
        if deleted > 0 {
            let what = if deleted == 1 { "device or credential" } else { "devices or credentials" };
            parts.push(format!(
                "{} deleted {what}: remove what must stay deleted from the file, and bring back the rest with \
                 --restore-revoked=NAME",
                grouped(deleted)
            ));
        }
        let mut keys: Vec<&str> = self.labels.iter().flat_map(|it| &it.keys).map(String::as_str).collect();
        keys.sort_unstable();
        keys.dedup();
        if !keys.is_empty() {
            parts.push(format!(
                "labels of {} that decide access: add `kept_labels: [{}]` to the registry to leave them to your \
                 backend, or `kept_labels: []` to let the file set them",
                counted(self.labels.len() as u64, "device"),
                keys.join(", ")
            ));
        }
        (!parts.is_empty()).then(|| parts.join("; and "))
    }

    /// Fails if anything was skipped.
    pub(super) fn check(&self) -> Result<(), CliError> {
        self.skipped().map_or(Ok(()), |what| Err(CliError::NotDone(format!("skipped {what}"))))
    }
}

/// Marks the objects that `--restore-revoked` names.
///
/// # Errors
/// If a name does not identify exactly one object, because a namesake may be a stolen device.
pub(super) fn select_restored(objects: &mut [Object], names: &[String]) -> Result<(), CliError> {
    let mut counts: HashMap<&str, usize> = names.iter().map(|name| (name.as_str(), 0)).collect();
    for object in objects.iter_mut().filter(|_| !names.is_empty()) {
        let (id, name) = match object.message.unpack() {
            Message::Registry(it) => (it.id, it.name),
            Message::Device(it) => (it.id, it.name),
            Message::Broker(it) => (it.id, it.name),
            _ => continue,
        };
        let path = object.title.split_once(' ').map_or("", |(_, path)| path);
        for word in HashSet::from([id.as_str(), name.as_str(), path]) {
            if let Some(count) = counts.get_mut(word) {
                *count += 1;
                object.restores_revoked = true;
            }
        }
    }
    let Some(name) = names.iter().find(|name| counts[name.as_str()] != 1) else { return Ok(()) };
    let rule = match counts[name.as_str()] {
        0 => "must name a registry, device or broker of the file",
        _ => "matches several objects of the file; use an ID or REGISTRY/NAME",
    };
    Err(CliError::Argument { flag: "--restore-revoked", rule: rule.to_owned(), value: name.clone() })
}
