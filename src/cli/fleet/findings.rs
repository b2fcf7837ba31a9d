//! Reports what `apply` skips or leaves, and the removed devices and credentials that come back.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use pb::unapplied_part::Remedy;
use rookery_engine::domain::plain_text::one_line;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_proto::rookery::fleet::v1 as pb;

use super::names;
use super::read::{FileErrors, Object};
use crate::error::CliError;
use crate::output::value::Value;
use crate::output::{counted, grouped, note};

/// Up to this many findings of a kind get a line each, and a remedy names up to this many objects.
const LISTED_MAX: usize = 10;

/// One part of an object that was skipped or left, or a removed item that comes back.
#[derive(Debug)]
struct Finding {
    /// Index of the object; `None` if the file does not list it.
    object: Option<usize>,
    title: String,
    part: pb::UnappliedPart,
    /// Set for a removed device or credential.
    revival: Option<Box<pb::Revival>>,
}

/// The findings of a call, in file order.
#[derive(Debug, Default)]
pub(super) struct Findings(Vec<Finding>);

fn text(key: &str, text: &str) -> (String, Value) {
    (key.to_owned(), Value::Text(text.to_owned()))
}

impl Finding {
    fn is_skipped(&self) -> bool {
        self.part.remedy() != Remedy::Unspecified
    }

    fn is_left(&self) -> bool {
        !self.is_skipped() && self.revival.is_none()
    }

    /// The time of the change or deletion, rounded down to a multiple of `unit_s`.
    fn time(&self, unit_s: u64) -> Option<String> {
        let seconds = u64::try_from(self.part.changed_at.as_ref()?.seconds).ok()?;
        Some(Timestamp::default().plus_seconds(seconds - seconds % unit_s).rfc3339())
    }

    fn to_value(&self) -> Value {
        let pb::UnappliedPart { part, file_value, value, writer, .. } = &self.part;
        let mut fields = vec![text("resource", &self.title), text("part", part)];
        let optional =
            [("file_value", file_value.clone()), ("value", value.clone()), ("changed_at", self.time(1))];
        fields.extend(optional.iter().filter_map(|(key, value)| Some(text(key, value.as_deref()?))));
        fields.extend((!writer.is_empty()).then(|| text("writer", writer)));
        Value::Object(fields)
    }

    fn to_revival(&self) -> Option<Value> {
        let revival = self.revival.as_ref()?;
        let mut fields = vec![
            text("resource", &self.title),
            text("kind", &revival.kind),
            text("credential", &revival.credential),
            text("result", if revival.is_skipped { "skipped" } else { "revived" }),
        ];
        fields.extend(self.time(1).map(|at| text("deleted_at", &at)));
        fields.extend(revival.is_pruned.then(|| ("pruned".to_owned(), Value::Bool(true))));
        Some(Value::Object(fields))
    }

    fn print(&self, objects: &[Object], errors: &FileErrors) {
        let place =
            self.object.map(|it| format!("{}: ", errors.show(objects[it].location))).unwrap_or_default();
        let level = if self.is_left() { "note" } else { "warning" };
        let title = if self.revival.is_some() { String::new() } else { format!("{}: ", self.title) };
        note(&one_line(&format!("{place}{level}: {title}{}", self.part.text)));
    }
}

/// A removed device or credential, as a part of its object.
fn part_of(revival: &pb::Revival) -> pb::UnappliedPart {
    let remedy = match (revival.is_skipped, revival.is_pruned) {
        (false, _) => Remedy::Unspecified,
        (true, false) => Remedy::RestoreRevoked,
        (true, true) => Remedy::Other,
    };
    pb::UnappliedPart {
        part: if revival.credential.is_empty() {
            String::new()
        } else {
            format!("{} {}", revival.kind, revival.credential)
        },
        changed_at: revival.deleted_at,
        writer: if revival.is_pruned { String::new() } else { "outside".to_owned() },
        remedy: remedy.into(),
        text: revival.text.clone(),
        ..pb::UnappliedPart::default()
    }
}

impl Findings {
    /// Records the findings in a response.
    pub(super) fn add(
        &mut self,
        object: Option<usize>,
        title: impl Fn() -> String,
        answer: &pb::ApplyResponse,
    ) {
        let revivals = answer.revivals.iter().map(|it| (part_of(it), Some(Box::new(it.clone()))));
        let parts = answer.unapplied.iter().map(|it| (it.clone(), None));
        // The previous release reports only the keys.
        let labels = answer.skipped_labels.iter().filter(|_| answer.unapplied.is_empty()).map(|key| {
            let (part, text) =
                (format!("label {key}"), format!("skipping label {key}, unless `kept_labels` is stated"));
            (pb::UnappliedPart { part, text, remedy: Remedy::Other.into(), ..Default::default() }, None)
        });
        let all = revivals.chain(parts).chain(labels);
        self.0.extend(all.map(|(part, revival)| Finding { object, title: title(), part, revival }));
    }

    pub(super) fn sort(&mut self) {
        self.0.sort_by(|one, other| {
            (one.object.is_none(), one.object, &one.title).cmp(&(
                other.object.is_none(),
                other.object,
                &other.title,
            ))
        });
    }

    fn skips(&self) -> impl Iterator<Item = &Finding> {
        self.0.iter().filter(|it| it.is_skipped())
    }

    /// The numbers of skipped and of left parts.
    pub(super) fn counts(&self) -> [usize; 2] {
        [self.skips().count(), self.0.iter().filter(|it| it.is_left()).count()]
    }

    /// The objects of the file with a skipped part.
    pub(super) fn skipped_objects(&self) -> impl Iterator<Item = usize> {
        self.skips().filter_map(|it| it.object)
    }

    /// Whether an output stays although the file prunes it.
    pub(super) fn skips_a_removal(&self) -> bool {
        self.skips().any(|it| it.object.is_none())
    }

    /// Adds and prints what only the real run has skipped. For unlisted objects, only the real run counts.
    pub(super) fn merge(&mut self, mut made: Self, objects: &[Object], errors: &FileErrors) {
        let key = |it: &Finding| (it.title.clone(), it.part.part.clone());
        let known: HashSet<_> = self.skips().map(key).collect();
        let new = made.skips().filter(|it| !known.contains(&key(it)));
        new.take(LISTED_MAX).for_each(|it| it.print(objects, errors));
        made.0.retain(|it| it.object.is_none() || it.is_skipped() && !known.contains(&key(it)));
        self.0.retain(|it| it.object.is_some());
        self.0.append(&mut made.0);
        self.sort();
    }

    /// Prints the findings to standard error.
    pub(super) fn warn(&self, objects: &[Object], errors: &FileErrors) {
        const ALL: &str = "--dry-run --format json lists all of them";
        let removed = |is_skipped| {
            self.0.iter().filter(move |it| it.revival.is_some() && it.is_skipped() == is_skipped)
        };
        for (found, verb) in [(removed(false), "the file brings back"), (removed(true), "skipping")] {
            let count = found.clone().count();
            if count <= LISTED_MAX {
                found.for_each(|it| it.print(objects, errors));
                continue;
            }
            let mut titles: Vec<&str> = found.clone().take(LISTED_MAX).map(|it| it.title.as_str()).collect();
            titles.dedup();
            let (count, titles) = (grouped(count), titles.join(", "));
            note(&one_line(&format!(
                "warning: {verb} {count} devices and credentials that were deleted ({titles}, …); {ALL}"
            )));
            print_deletions(found.filter(|it| it.is_skipped()));
        }
        let parts = |is_left| self.0.iter().filter(move |it| it.revival.is_none() && it.is_left() == is_left);
        for (found, verb) in [(parts(true), "note: leaving"), (parts(false), "warning: skipping")] {
            found.clone().take(LISTED_MAX).for_each(|it| it.print(objects, errors));
            let more = found.skip(LISTED_MAX).count();
            if more > 0 {
                note(&format!("{verb} {} more; {ALL}", grouped(more)));
            }
        }
    }

    /// The fields of JSON and YAML output.
    pub(super) fn to_fields(&self) -> impl Iterator<Item = (String, Value)> {
        let label = |it: &Finding| {
            Some(Value::Object(vec![
                text("resource", &it.title),
                text("label", it.part.part.strip_prefix("label ")?),
            ]))
        };
        let lists: [(&str, Vec<Value>); 4] = [
            ("skipped", self.skips().map(Finding::to_value).collect()),
            ("left", self.0.iter().filter(|it| it.is_left()).map(Finding::to_value).collect()),
            ("revivals", self.0.iter().filter_map(Finding::to_revival).collect()),
            ("skipped_labels", self.skips().filter_map(label).collect()),
        ];
        lists
            .into_iter()
            .filter(|(_, list)| !list.is_empty())
            .map(|(key, list)| (key.to_owned(), Value::List(list)))
    }

    /// What is skipped, and how to resolve that; `None` if nothing is. No recommended flag covers another object.
    pub(super) fn skipped(&self, objects: &[Object]) -> Option<String> {
        use Remedy::{Discard, NewPasswords, Overwrite, RestoreRevoked, RestoreRevokedOrNewPasswords};
        let count = Some(self.skips().count()).filter(|count| *count > 0)?;
        let advice: [(&[Remedy], &str, &str); 4] = [
            (&[Overwrite], "--overwrite", "to undo the outside changes"),
            (
                &[RestoreRevoked, RestoreRevokedOrNewPasswords],
                "--restore-revoked",
                "to bring back what was removed",
            ),
            (&[NewPasswords, RestoreRevokedOrNewPasswords], "--new-passwords", "for new passwords"),
            (&[Discard], "--discard", "to lose the messages or alarms"),
        ];
        let advice = advice.into_iter().filter_map(|(remedies, flag, purpose)| {
            let mut titles: Vec<&str> = self
                .skips()
                .filter(|it| remedies.contains(&it.part.remedy()))
                .map(|it| it.title.as_str())
                .collect();
            titles.dedup();
            let value = match titles.len() {
                0 => return None,
                1..=LISTED_MAX if flag == "--discard" => {
                    titles.iter().map(|it| names::path_of(it)).collect::<Vec<_>>().join(",")
                }
                1..=LISTED_MAX => names::flag_value(objects, &titles),
                _ if flag == "--restore-revoked" => {
                    "NAME,... (or, for recent deletions only, --restore-revoked --deleted-within DURATION)"
                        .to_owned()
                }
                _ => "NAME,...".to_owned(),
            };
            Some(format!("; {purpose}, add {flag}={value}"))
        });
        Some(format!(
            "{}: make the file match the cluster{}",
            counted(count as u64, "change"),
            advice.collect::<String>()
        ))
    }

    /// Fails if anything was skipped.
    pub(super) fn check(&self, objects: &[Object]) -> Result<(), CliError> {
        self.skipped(objects).map_or(Ok(()), |what| Err(CliError::NotDone(format!("skipped {what}"))))
    }
}

/// Prints the latest deletions by minute and author, so that a mistake stands out from last month's stolen device.
fn print_deletions<'a>(deleted: impl Iterator<Item = &'a Finding>) {
    let mut groups = BTreeMap::<Option<String>, (usize, BTreeSet<&str>)>::new();
    for finding in deleted {
        let (count, authors) = groups.entry(finding.time(60)).or_default();
        *count += 1;
        authors.extend(finding.revival.as_ref().map(|it| it.deleted_by.as_str()).filter(|it| !it.is_empty()));
    }
    for (minute, (count, authors)) in groups.iter().rev().take(LISTED_MAX) {
        let time = minute
            .as_ref()
            .map_or_else(|| "at an unknown time".to_owned(), |it| format!("in the minute from {it}"));
        let authors: String = authors
            .iter()
            .enumerate()
            .map(|(it, name)| format!("{} {name}", if it == 0 { " by" } else { "," }))
            .collect();
        note(&one_line(&format!("  {} deleted {time}{authors}", grouped(*count))));
    }
    if groups.len() > LISTED_MAX {
        note("  and others earlier");
    }
}
