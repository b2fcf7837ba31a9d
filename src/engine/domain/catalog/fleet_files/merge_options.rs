//! What a call says about one object of a fleet file, and the report of the parts that were not applied.

use std::fmt;
use std::sync::Arc;

use super::file_id::FileId;
use super::writer_table::{KnownFile, PartKind};
use crate::domain::timestamp::Timestamp;

/// The file of an object, and what the caller allows for it.
#[derive(Debug, Clone, Default)]
#[allow(clippy::struct_excessive_bools, reason = "each is an independent flag or key")]
pub struct MergeOptions {
    /// `None` if the caller has not named the file, or if the cluster does not record writers yet.
    pub file: Option<Arc<KnownFile>>,
    pub prunes: bool,
    /// An import repeats stored values, and states some settings only for a new registry. So it neither becomes a
    /// writer by agreeing, nor takes back what it omits.
    pub is_import: bool,
    /// For an export of this cluster, the revision of the latest outside change that it contains.
    pub seen: Option<u64>,
    pub overwrite: OverwriteScope,
    /// Deletions from this time on may be undone. Zero includes those whose time is unknown.
    pub restores_since: Option<Timestamp>,
    /// Whether pruned devices and credentials are skipped like deleted ones.
    pub no_revive: bool,
    /// Whether the caller vouches that the listed passwords have new values.
    pub new_passwords: bool,
    /// The IDs of the passwords that the caller generates.
    pub generated: Vec<String>,
    pub omits_passwords: bool,
    /// Whether the caller has said which labels the file does not own.
    pub states_kept_labels: bool,
    /// Whether a table states that the device is enabled. An inventory may not know why a device is disabled, so this
    /// lifts only what a file has disabled.
    pub enables: bool,
    /// Whether a listed certificate may be one that a CA has since renewed.
    pub has_outdated_certificate: bool,
    /// Whether a gateway's child may be renamed, although its reports may stop.
    pub renames_child: bool,
    /// When the caller began to apply the file.
    pub started_at: Timestamp,
    /// If set, all changes of the session expiry and the queue limits are skipped, for this reason.
    pub withheld_limits: Option<String>,
    /// The kinds of parts that a device keeps unchanged, because another device has what the file states.
    pub withheld_parts: Vec<PartKind>,
}

/// Whether outside changes of an object may be overwritten.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum OverwriteScope {
    #[default]
    Nothing,
    /// The caller has allowed it for all objects, which enables none.
    Values,
    /// The caller has named the object.
    ValuesAndStatus,
}

impl MergeOptions {
    pub fn file_id(&self) -> FileId {
        self.file.as_ref().map_or(FileId::NONE, |it| it.id)
    }

    /// Whether the file takes back what it has written and now omits.
    pub fn resets(&self) -> bool {
        self.prunes && !self.is_import && self.file.is_some()
    }

    /// Whether a deletion at this time may be undone.
    pub fn restores(&self, at: Option<Timestamp>) -> bool {
        self.restores_since.is_some_and(|since| at.unwrap_or_default() >= since)
    }

    /// Whether the file began without a key. Otherwise a file that omits it may be another one with the same name.
    pub(super) fn has_introduced(&self, key: &str) -> bool {
        self.file.as_ref().is_some_and(|it| !it.first_keys.contains(key))
    }
}

/// What makes `apply` carry out a skipped change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SkipRemedy {
    Overwrite,
    RestoreRevoked,
    /// `RestoreRevoked` for the same device, or new passwords for its replacement.
    RestoreOrNewPasswords,
    NewPasswords,
    Discard,
    GlobalAdmin,
    /// No flag: the reason says what is in the way.
    Other,
}

/// A part in which the cluster still differs from the file. Has no secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnappliedPart {
    /// Such as `label site`. Empty for the whole object.
    pub part: String,
    pub file_value: Option<String>,
    pub value: Option<String>,
    pub changed_at: Option<Timestamp>,
    /// `outside`, the name of a file, or empty if unknown.
    pub writer: String,
    /// Completes "because".
    pub reason: String,
    /// `None` if the part is left, which is no failure. Otherwise it is skipped.
    pub remedy: Option<SkipRemedy>,
}

impl UnappliedPart {
    pub fn left(part: impl Into<String>, reason: impl Into<String>) -> Self {
        let (part, reason, writer) = (part.into(), reason.into(), String::new());
        Self { part, file_value: None, value: None, changed_at: None, writer, reason, remedy: None }
    }

    pub fn skipped(part: impl Into<String>, reason: impl Into<String>, remedy: SkipRemedy) -> Self {
        Self { remedy: Some(remedy), ..Self::left(part, reason) }
    }

    #[must_use]
    pub fn with_values(self, value: Option<&str>, file_value: Option<&str>) -> Self {
        Self { value: value.map(str::to_owned), file_value: file_value.map(str::to_owned), ..self }
    }
}

impl fmt::Display for UnappliedPart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let part = if self.part.is_empty() { "it" } else { &self.part };
        write!(f, "{} {part}", if self.remedy.is_some() { "skipping" } else { "leaving" })?;
        if self.value.is_some() || self.file_value.is_some() {
            let [value, file_value] = [&self.value, &self.file_value]
                .map(|it| it.as_ref().map_or_else(|| "nothing".to_owned(), |text| format!("{text:?}")));
            write!(f, " (cluster: {value}, file: {file_value})")?;
        }
        write!(f, ", because {}", self.reason)
    }
}
