//! Plans the labels of a device that a fleet file shares with other writers: kept labels, and copies of claims.

use std::borrow::Cow;

use smol_str::SmolStr;

use crate::domain::catalog::entity::Device;
use crate::domain::catalog::resources::put_command::PutAttributes;
use crate::domain::catalog::resources::put_result::Difference;
use crate::domain::catalog::state::Catalog;
use crate::domain::labels::{LabelError, Labels};

impl PutAttributes {
    /// These attributes with the kept labels taken from `current`, which is `None` for a new device. The state machine
    /// does this, so that a label that changes while a file is being applied is kept too.
    pub(super) fn with_kept_labels(&self, current: Option<&Labels>) -> Result<Cow<'_, Self>, LabelError> {
        match (&self.labels, current) {
            (Some(wanted), Some(current)) if !self.kept_labels.is_empty() => {
                let kept =
                    self.kept_labels.iter().map(|key| (key.clone(), current.get(key).map(SmolStr::new)));
                Ok(Cow::Owned(Self { labels: Some(wanted.edited(&kept.collect())?), ..self.clone() }))
            }
            _ => Ok(Cow::Borrowed(self)),
        }
    }
}

impl Catalog {
    /// The copies of claims that end. A copy that becomes the operator's label is a difference despite its equal value.
    /// The file does not write a `kept` label, so a kept copy stays a copy.
    pub(super) fn plan_copies(
        &self,
        device: &Device,
        labels: &Labels,
        kept: &[SmolStr],
        found: &mut Vec<Difference>,
    ) -> Vec<SmolStr> {
        let ending = self.ending_copies(device, labels, |key| kept.iter().all(|it| it != key));
        for key in &ending {
            if let Some(value) = labels.get(key).filter(|value| self.is_copied_label(device, key, value)) {
                let (before, after) = (format!("{value} (from a claim)").into(), value.into());
                found.push(Difference::Entry {
                    word: "label",
                    key: key.clone(),
                    before: Some(before),
                    after: Some(after),
                });
            }
        }
        ending
    }
}
