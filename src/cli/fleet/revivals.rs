//! Warns about the deleted devices and credentials that a fleet file brings back, and about revoked certificates.

use rookery_engine::domain::plain_text::one_line;
use rookery_engine::domain::timestamp::Timestamp;
use rookery_proto::rookery::fleet::v1 as pb;

use super::read::{FileErrors, Object};
use crate::output::value::Value;
use crate::output::{grouped, note};

/// Up to this many findings get a line each. Any more get one summary, which names this many objects.
const LISTED_MAX: usize = 10;

/// A finding of the dry run.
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
        Value::Object(fields)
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
