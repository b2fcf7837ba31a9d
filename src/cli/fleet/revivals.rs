//! Warns about the deleted devices and credentials that a fleet file brings back, and about revoked certificates.

use std::collections::HashSet;

use rookery_engine::domain::plain_text::one_line;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_proto::rookery::fleet::v1 as pb;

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

impl ObjectRevival {
    /// The entry of `revivals` in JSON and YAML output.
    pub(super) fn to_value(&self) -> Value {
        let text = |key: &str, text: &str| (key.to_owned(), Value::Text(text.to_owned()));
        let mut fields = vec![
            text("resource", &self.title),
            text("kind", &self.revival.kind),
            text("credential", &self.revival.credential),
            text("result", if self.revival.is_skipped { "skipped" } else { "revived" }),
        ];
        fields.extend(self.deleted_at().map(|at| text("deleted_at", &at.rfc3339())));
        let flags =
            [("pruned", self.revival.is_pruned), ("leaves_no_credential", self.revival.leaves_no_credential)];
        fields.extend(
            flags
                .into_iter()
                .filter(|(_, is_set)| *is_set)
                .map(|(key, _)| (key.to_owned(), Value::Bool(true))),
        );
        Value::Object(fields)
    }

    /// Whether this is a skipped certificate that is not known to have been pruned.
    fn is_explicitly_revoked(&self) -> bool {
        self.revival.is_skipped && !self.revival.is_pruned
    }

    /// The time of the deletion, rounded down to whole seconds.
    fn deleted_at(&self) -> Option<Timestamp> {
        let seconds = u64::try_from(self.revival.deleted_at.as_ref()?.seconds).ok()?;
        Some(Timestamp::default().plus_seconds(seconds))
    }
}

/// Prints the findings to standard error.
pub(super) fn warn(all: &[ObjectRevival], objects: &[Object], errors: &FileErrors) {
    let (skipped, revived): (Vec<&ObjectRevival>, Vec<&ObjectRevival>) =
        all.iter().partition(|it| it.revival.is_skipped);
    for found in [revived, skipped] {
        if found.len() > LISTED_MAX {
            note(&one_line(&summary(&found)));
            continue;
        }
        for it in found {
            let place = errors.show(objects[it.object].location);
            let flag = if it.revival.is_skipped { "" } else { " (--no-revive makes this an error)" };
            note(&one_line(&format!("{place}: warning: {}{flag}", it.revival.text)));
        }
    }
    // These are never summarized, because any of them may belong to a stolen device.
    if all.iter().any(|it| it.revival.leaves_no_credential) {
        for it in all.iter().filter(|it| it.is_explicitly_revoked()) {
            note(&one_line(&format!(
                "{}: warning: --restore-revoked would also restore certificate {} of {}, which was deleted \
                 explicitly or has no history left: to keep it revoked, remove it from the file first",
                errors.show(objects[it.object].location),
                it.revival.credential,
                it.title
            )));
        }
    }
}

/// Adds the findings of the real run about objects for which the dry run predicted no failure.
pub(super) fn merge(mut planned: Vec<ObjectRevival>, made: Vec<ObjectRevival>) -> Vec<ObjectRevival> {
    let known: HashSet<usize> =
        planned.iter().filter(|it| it.revival.leaves_no_credential).map(|it| it.object).collect();
    planned.extend(made.into_iter().filter(|it| !known.contains(&it.object)));
    planned.sort_by_key(|it| it.object);
    planned
}

/// Fails if skipping pruned certificates leaves a device with none of the file's credentials.
pub(super) fn check_credentials(all: &[ObjectRevival]) -> Result<(), CliError> {
    let mut devices: Vec<&ObjectRevival> = all.iter().filter(|it| it.revival.leaves_no_credential).collect();
    devices.dedup_by_key(|it| it.object);
    if devices.is_empty() {
        return Ok(());
    }
    let titles: Vec<&str> = devices.iter().take(LISTED_MAX).map(|it| it.title.as_str()).collect();
    let caution = match all.iter().filter(|it| it.is_explicitly_revoked()).count() {
        0 => String::new(),
        count => {
            format!(", which also restores the {} named above", counted(count as u64, "deleted certificate"))
        }
    };
    Err(CliError::NotDone(format!(
        "the file has only revoked certificates for {} ({}{}), whose current credentials are kept; to undo the \
         earlier --prune, apply the file with --restore-revoked{caution}",
        counted(devices.len() as u64, "device"),
        titles.join(", "),
        if devices.len() > LISTED_MAX { ", …" } else { "" },
    )))
}

/// One line for findings that are either all skipped or all revived.
fn summary(found: &[&ObjectRevival]) -> String {
    let mut titles: Vec<&str> = found.iter().take(LISTED_MAX).map(|it| it.title.as_str()).collect();
    titles.dedup();
    let (count, titles) = (grouped(found.len()), titles.join(", "));
    let times = || found.iter().filter_map(|it| it.deleted_at());
    let text = match times().min().zip(times().max()) {
        Some((first, last)) => format!(
            "the file brings back {count} devices and credentials that were deleted between {} and {} ({titles}, …): \
             to keep them out, remove them from the file or use --no-revive",
            first.rfc3339(),
            last.rfc3339()
        ),
        None => format!(
            "skipping {count} certificates, because they were revoked ({titles}, …): remove them from the file, or \
             restore them with --restore-revoked"
        ),
    };
    format!("warning: {text}; --dry-run --format json lists all of them")
}
