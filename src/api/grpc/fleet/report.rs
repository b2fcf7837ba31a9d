//! Converts the decisions of a merge for the response.

use pb::unapplied_part::Remedy;
use rookery_engine::domain::catalog::{MergeReport, SkipRemedy, UnappliedPart};
use rookery_proto::rookery::fleet::v1 as pb;

use crate::api::convert::timestamp;

/// The response for an object in which nothing else changes.
pub(super) fn answer(report: &MergeReport) -> pb::ApplyResponse {
    let skipped = report.unapplied.iter().filter(|it| it.remedy.is_some());
    let reused = report.reused_passwords.iter().map(|id| {
        format!("password {id} gets back the value that it had when it was pruned; --new-passwords=NAME generates another")
    });
    let replaced = report.replaced_passwords.iter().map(|id| {
        format!(
            "password {id} was pruned, and gets a new value; --restore-revoked=NAME brings back the old one"
        )
    });
    pb::ApplyResponse {
        change: pb::apply_response::Change::None.into(),
        skipped_labels: skipped.filter_map(|it| it.part.strip_prefix("label ")).map(str::to_owned).collect(),
        unapplied: report.unapplied.iter().map(unapplied_to_pb).collect(),
        records_writers: report.write.records_anything(),
        permission_warnings: reused.chain(replaced).collect(),
        ..pb::ApplyResponse::default()
    }
}

/// The response for an object that only has this finding.
pub(super) fn answer_of(part: &UnappliedPart) -> pb::ApplyResponse {
    pb::ApplyResponse { unapplied: vec![unapplied_to_pb(part)], ..answer(&MergeReport::default()) }
}

fn unapplied_to_pb(part: &UnappliedPart) -> pb::UnappliedPart {
    let remedy = part.remedy.map_or(Remedy::Unspecified, |remedy| match remedy {
        SkipRemedy::Overwrite => Remedy::Overwrite,
        SkipRemedy::RestoreRevoked => Remedy::RestoreRevoked,
        SkipRemedy::RestoreOrNewPasswords => Remedy::RestoreRevokedOrNewPasswords,
        SkipRemedy::NewPasswords => Remedy::NewPasswords,
        SkipRemedy::Discard => Remedy::Discard,
        SkipRemedy::GlobalAdmin => Remedy::GlobalAdmin,
        SkipRemedy::Other => Remedy::Other,
    });
    pb::UnappliedPart {
        part: part.part.clone(),
        file_value: part.file_value.clone(),
        value: part.value.clone(),
        changed_at: part.changed_at.map(timestamp),
        writer: part.writer.clone(),
        remedy: remedy.into(),
        text: part.to_string(),
    }
}

/// The response for an object that is skipped as a whole.
pub(super) fn skipped(reason: &impl ToString) -> pb::ApplyResponse {
    skipped_part("", reason)
}

/// The same for one key of an object.
pub(super) fn skipped_part(key: &str, reason: &impl ToString) -> pb::ApplyResponse {
    answer_of(&UnappliedPart::skipped(key, reason.to_string(), SkipRemedy::Other))
}
